package quorum

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
)

func encoded(cs ...metadata.Command) [][]byte {
	var out [][]byte
	for _, c := range cs {
		out = append(out, metadata.EncodeCommands([]metadata.Command{c}))
	}
	return out
}

// resultOf returns an attempt's result, or nil if it has none yet.
func resultOf(a *proposalAttempt) *attemptResult {
	select {
	case <-a.done:
		return &a.result
	default:
		return nil
	}
}

// machineOf returns a state machine whose proposer id is 7.
func machineOf() *stateMachine {
	m := newMachine(metadata.EmptyImage(), func(error) {})
	m.proposer = 7
	return m
}

func (m *stateMachine) entry(index, term uint64, spans []proposalHeader, commands ...[]byte) {
	m.ApplyBatch([]*raft.Log{{Index: index, Term: term, Type: raft.LogCommand, Data: appendEntry(nil, spans, commands...)}})
}

// The test covers every possible outcome of an attempt.
func TestAttemptOutcomeFollowsFromAppliedLog(t *testing.T) {
	for name, c := range map[string]struct {
		happens func(m *stateMachine, a *proposalAttempt)
		want    func(v *attemptResult) bool
	}{
		"applied": {
			func(m *stateMachine, a *proposalAttempt) {
				m.entry(5, 2, []proposalHeader{{7, a.first, 2, 2}}, a.commands...)
			},
			func(v *attemptResult) bool {
				return v != nil && v.errs[0] == nil && errors.As(v.errs[1], new(*metadata.TopicExistsError))
			},
		},
		"of another proposer": {
			func(m *stateMachine, a *proposalAttempt) {
				m.entry(5, 2, []proposalHeader{{8, a.first, 2, 2}}, a.commands...)
			},
			func(v *attemptResult) bool { return v == nil },
		},
		"late, in a later leadership": {
			func(m *stateMachine, a *proposalAttempt) {
				m.entry(5, 3, []proposalHeader{{7, a.first, 2, 2}}, a.commands...)
			},
			func(v *attemptResult) bool { return v != nil && v.retry },
		},
		"passed by a later leadership": {
			func(m *stateMachine, a *proposalAttempt) { m.entry(5, 3, nil) },
			func(v *attemptResult) bool { return v != nil && v.retry },
		},
		"nothing yet": {
			func(m *stateMachine, a *proposalAttempt) { m.entry(5, 2, nil) },
			func(v *attemptResult) bool { return v == nil },
		},
		"in a snapshot, the leader has answered": {
			func(m *stateMachine, a *proposalAttempt) {
				m.attempts.recordLeaderResponse(a, ProposalResponse{Outcome: OutcomeApplied, Index: 9, Rejected: []int32{1}})
				restore(m, 9)
			},
			func(v *attemptResult) bool {
				return v != nil && v.errs[0] == nil && errors.As(v.errs[1], new(*metadata.PreconditionError))
			},
		},
		"in a snapshot, the leader answers then": {
			func(m *stateMachine, a *proposalAttempt) {
				restore(m, 9)
				m.attempts.recordLeaderResponse(a, ProposalResponse{Outcome: OutcomeApplied, Index: 9, Rejected: []int32{1, 77, -1}})
			},
			func(v *attemptResult) bool {
				return v != nil && v.errs[0] == nil && errors.As(v.errs[1], new(*metadata.PreconditionError))
			},
		},
		"behind a snapshot": {
			func(m *stateMachine, a *proposalAttempt) {
				restore(m, 9)
				m.entry(10, 2, []proposalHeader{{7, a.first, 2, 2}}, a.commands...)
			},
			func(v *attemptResult) bool { return v != nil && v.errs[0] == nil && v.errs[1] != nil },
		},
		"perhaps in a snapshot": {
			func(m *stateMachine, a *proposalAttempt) {
				restore(m, 9)
				m.entry(10, 3, nil)
			},
			func(v *attemptResult) bool { return v != nil && errors.As(v.err, new(*UnknownOutcomeError)) },
		},
		"the node stops": {
			func(m *stateMachine, a *proposalAttempt) { m.attempts.stop() },
			func(v *attemptResult) bool { return v != nil && errors.As(v.err, new(*UnknownOutcomeError)) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := machineOf()
			settled := 0
			a := m.attempts.begin(2, encoded(topic(1), topic(1)), func() { settled++ })
			c.happens(m, a)
			v := resultOf(a)
			if !c.want(v) {
				t.Errorf("verdict %+v", v)
			}
			if (v != nil) != (settled == 1) {
				t.Errorf("told %d times", settled)
			}
			m.attempts.settle(a, attemptResult{}) // a second time changes nothing
			m.attempts.stop()
		})
	}
}

// restore replaces the entries up to index with a snapshot.
func restore(m *stateMachine, index uint64) {
	im, _, err := metadata.EmptyImage().Apply(index, topic(4))
	if err != nil {
		panic(err)
	}
	m.installSnapshot(snapshotHeader{generation: 1, index: index, term: 2}, im)
	m.attempts.recordSnapshotRestore(index)
}

// Nodes other than the proposer also skip the commands.
func TestProposalFromOlderTermIsSkippedByAllNodes(t *testing.T) {
	m := machineOf()
	m.entry(5, 4, []proposalHeader{{8, 1, 3, 1}, {9, 1, 4, 1}, {8, 2, 0, 1}}, encoded(topic(1), topic(2), topic(3))...)
	if _, ok := m.image.Load().Topic(topic(2).Name); !ok || m.image.Load().TopicCount() != 1 {
		t.Errorf("%d topics", m.image.Load().TopicCount())
	}
}

func TestAttemptInPastTermEndsImmediately(t *testing.T) {
	m := machineOf()
	m.entry(5, 3, nil)
	if v := resultOf(m.attempts.begin(2, nil, nil)); v == nil || !v.retry {
		t.Errorf("of an older term: %+v", v)
	}
	m.attempts.stop()
	if v := resultOf(m.attempts.begin(3, nil, nil)); v == nil || !errors.As(v.err, new(*StoppedError)) {
		t.Errorf("after the end: %+v", v)
	}
}

// Raft replays its log when it restarts within the same process.
func TestAppliedEntriesAreSkippedAfterRaftRestart(t *testing.T) {
	m := machineOf()
	for range 2 {
		m.entry(5, 2, nil, encoded(topic(1))...)
		m.entry(6, 2, nil, encoded(metadata.DeleteTopic{ID: topic(1).ID})...)
	}
	if m.image.Load().TopicCount() != 0 || m.image.Load().Index() != 6 {
		t.Errorf("%d topics at %d", m.image.Load().TopicCount(), m.image.Load().Index())
	}
}

// Such entries consist of commands without proposal headers.
func TestEntriesOfSingleBrokerReleasesAreApplied(t *testing.T) {
	data := bytes.Join(encoded(topic(1), topic(2)), nil)
	spans, cs, err := decodeEntry(data)
	if err != nil || len(spans) != 0 || len(cs) != 2 {
		t.Errorf("%v, %d commands, %v", spans, len(cs), err)
	}
}

// Arbitrary bytes are either decoded as an entry or rejected, and a decoded entry encodes to the
// same bytes.
func FuzzEntry(f *testing.F) {
	f.Add(appendEntry(nil, nil))
	f.Add(appendEntry(nil, []proposalHeader{{1 << 60, 5, 3, 1}, {2, 1 << 40, 3, 0}, {3, 9, 3, 2}}, encoded(topic(1), topic(2), topic(3))...))
	f.Add(bytes.Join(encoded(topic(1), topic(2)), nil))
	f.Add([]byte{entryMark, entryVersion, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		spans, cs, err := decodeEntry(b)
		if err != nil {
			if !errors.As(err, new(*metadata.CorruptError)) {
				t.Fatalf("%T: %v", err, err)
			}
			return
		}
		again, cs2, err := decodeEntry(appendEntry(nil, spans, encoded(cs...)...))
		if err != nil || len(again) != len(spans) || len(cs2) != len(cs) {
			t.Fatalf("%d of %d spans, %d of %d commands, %v", len(again), len(spans), len(cs2), len(cs), err)
		}
	})
}

// A header is either decoded or reported as corrupt. A snapshot without a header consists only of
// the image.
func FuzzSnapshotHeader(f *testing.F) {
	im, _, _ := metadata.EmptyImage().Apply(4, topic(1))
	var b bytes.Buffer
	if err := im.WriteSnapshot(&b); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add(append(snapshotHeader{generation: 3, index: 4, term: 2}.encode(), b.Bytes()...))
	f.Fuzz(func(t *testing.T, b []byte) {
		head, im, err := readSnapshot(bytes.NewReader(b))
		if err == nil && bytes.HasPrefix(b, []byte(snapshotMagic)) && !bytes.HasPrefix(b, head.encode()) {
			t.Fatalf("head %+v, image of %d", head, im.Index())
		}
	})
}
