package quorum

import (
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
)

// stateMachine is Raft's state machine (FSM and BatchingFSM), whose state is the metadata image.
// Raft calls Apply, ApplyBatch, Restore and Snapshot from one goroutine. Any goroutine may read the
// image that they publish.
type stateMachine struct {
	image      atomic.Pointer[metadata.Image]
	members    atomic.Pointer[quorumMembers]
	position   atomic.Pointer[LogPosition] // see Quorum.AppliedPosition
	sums       checksums
	generation atomic.Uint64 // see Quorum.RecoveryGeneration; 0 before the first entry
	commands   atomic.Int64  // commands applied since the last snapshot
	index      uint64        // index of the last applied entry
	term       uint64        // term of the last applied entry

	failed   error                        // set if an entry could not be decoded; no later entry is applied
	fail     func(error)                  // called when failed is set
	applied  func(uint64)                 // called with the last index of each batch
	topics   func([]metadata.TopicChange) // see Options.OnTopics
	proposer uint64                       // identifies this process's proposals, whose outcomes go to attempts
	attempts *attemptTracker
	snapshot func() quorumMembers // returns the members in the newest snapshot

	deletion func(uint64, *metadata.Image, *metadata.Topic) // see Options.OnDeletion
	// change is Options.OnChange.
	change func(before, after *metadata.Image, c metadata.Command, topics []metadata.TopicChange)

	self    raft.ServerID
	member  bool   // this server is or was a member
	removed func() // called when this server is removed from the quorum
	last    uint64 // the index of the last snapshot that the leader sent
	stuck   func() // called when the same snapshot arrives twice without progress

	subs struct {
		sync.Mutex
		list []*Subscription
	}
}

// quorumMembers is a committed Raft configuration, which lists the servers of the quorum.
type quorumMembers struct {
	servers []raft.Server
	index   uint64
}

// entryResult is the result of one entry: one error for each command, or err when the entry was not
// applied.
type entryResult struct {
	void []bool // for each proposal, whether it was skipped for naming another term
	errs []error
	err  error
}

func newMachine(im *metadata.Image, fail func(error)) *stateMachine {
	m := &stateMachine{
		fail: fail, applied: func(uint64) {}, attempts: newAttemptTracker(), removed: func() {},
		stuck: func() {},
	}
	m.topics = func([]metadata.TopicChange) {}
	m.image.Store(im)
	m.position.Store(&LogPosition{})
	m.members.Store(&quorumMembers{})
	return m
}

// Apply implements raft.FSM; Raft calls ApplyBatch instead.
func (m *stateMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies entries and publishes one image and one delta for all of them.
func (m *stateMachine) ApplyBatch(logs []*raft.Log) []any {
	out := make([]any, len(logs))
	im := m.image.Load()
	var changes deltaMerger
	var outcomes []appliedProposal
	var last *raft.Log
	for i, l := range logs {
		if l.Index <= m.index {
			continue // applied by an earlier instance of Raft in this process
		}
		m.index, m.term = l.Index, l.Term
		switch l.Type {
		case raft.LogCommand:
			var r *entryResult
			im, r = m.applyEntry(im, l, &changes, &outcomes)
			out[i], last = r, l
		case raft.LogConfiguration:
			m.setMembers(quorumMembers{raft.DecodeConfiguration(l.Data).Servers, l.Index})
		}
	}
	if m.generation.Load() == 0 {
		m.generation.Store(1)
	}
	if last != nil && last.Index > m.position.Load().Index {
		m.position.Store(new(positionOf(m.generation.Load(), last)))
	}
	m.publish(im, changes.take())
	m.applied(logs[len(logs)-1].Index)
	m.attempts.settleApplied(outcomes, m.term)
	return out
}

// reportChange calls Options.OnTopics and Options.OnChange.
func (m *stateMachine) reportChange(before, after *metadata.Image, c metadata.Command, topics []metadata.TopicChange) {
	m.topics(topics)
	if m.change != nil {
		m.change(before, after, c, topics)
	}
}

func (m *stateMachine) reportDeletions(index uint64, before *metadata.Image, changes []metadata.TopicChange) {
	for _, c := range changes {
		if m.deletion != nil && c.Before != nil && c.After == nil {
			m.deletion(index, before, c.Before)
		}
	}
}

// applyEntry applies an entry's commands and collects the outcomes of this node's proposals.
func (m *stateMachine) applyEntry(
	im *metadata.Image, l *raft.Log, changes *deltaMerger, outcomes *[]appliedProposal,
) (*metadata.Image, *entryResult) {
	if m.failed != nil {
		return im, &entryResult{err: m.failed}
	}
	headers, cs, err := decodeEntry(l.Data)
	if err != nil {
		// Skipping the entry would make this node's image diverge.
		m.failed = fmt.Errorf("failed to apply entry %d of the metadata log: %w", l.Index, err)
		m.fail(m.failed)
		return im, &entryResult{err: m.failed}
	}
	m.commands.Add(int64(len(cs)))
	r := &entryResult{errs: make([]error, len(cs)), void: make([]bool, len(headers))}
	if len(headers) == 0 {
		headers = []proposalHeader{{term: l.Term, commands: len(cs)}}
		r.void = make([]bool, 1)
	}
	at := 0
	for n, header := range headers {
		r.void[n] = header.term != l.Term
		for i := at; i < at+header.commands && !r.void[n]; i++ {
			var d metadata.Delta
			before := im
			if im, d, r.errs[i] = im.Apply(l.Index, cs[i]); r.errs[i] == nil {
				changes.add(d)
				m.reportChange(before, im, cs[i], d.Topics)
				m.reportDeletions(l.Index, before, d.Topics)
			}
		}
		if header.proposer == m.proposer && header.proposer != 0 {
			o := appliedProposal{first: header.first, void: r.void[n], errs: r.errs[at : at+header.commands : at+header.commands]}
			if header.commands == 0 {
				o.errs = make([]error, 1)
			}
			*outcomes = append(*outcomes, o)
		}
		at += header.commands
	}
	if im.Index() == l.Index {
		m.sums.add(l.Index, im.Checksum())
	}
	return im, r
}

// deltaMerger merges the deltas of a batch of entries. It does no merging in the common case of a
// single delta.
type deltaMerger struct {
	first  metadata.Delta
	n      int
	merger metadata.DeltaMerger
}

func (c *deltaMerger) add(d metadata.Delta) {
	switch c.n++; c.n {
	case 1:
		c.first = d
	case 2:
		c.merger.Add(c.first)
		c.merger.Add(d)
	default:
		c.merger.Add(d)
	}
}

func (c *deltaMerger) take() metadata.Delta {
	if c.n < 2 {
		return c.first
	}
	return c.merger.Take()
}

// publish makes im the current image and notifies the subscribers. They are notified even if only
// the index has advanced, as after a rejected command, because callers may wait for a subscriber to
// reach that index.
func (m *stateMachine) publish(im *metadata.Image, d metadata.Delta) {
	m.subs.Lock()
	defer m.subs.Unlock()
	if old := m.image.Swap(im); old.Index() == im.Index() && d.IsEmpty() {
		return
	}
	for _, s := range m.subs.list {
		s.add(im, d)
	}
}

// Snapshot captures the current image. Raft writes it out while further entries are applied.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	if m.failed != nil {
		return nil, m.failed
	}
	m.commands.Store(0)
	return snapshot{snapshotHeader{generation: m.generation.Load(), index: m.index, term: m.term}, m.image.Load()}, nil
}

// Restore replaces the image by a snapshot that the leader has sent. An unreadable snapshot stops
// this node, because Raft has already stored it on disk.
func (m *stateMachine) Restore(r io.ReadCloser) error {
	defer r.Close()
	head, im, err := readSnapshot(r)
	if err != nil {
		m.failed = fmt.Errorf("cannot load the metadata snapshot received from the controller: %w", err)
		m.fail(m.failed)
		return m.failed
	}
	if m.last > 0 && m.index == m.last && max(head.index, im.Index()) == m.last {
		m.stuck()
	}
	m.installSnapshot(head, im)
	m.last = m.index
	if m.snapshot != nil {
		m.setMembers(m.snapshot())
	}
	m.attempts.recordSnapshotRestore(im.Index())
	return nil
}

// setMembers stores a committed configuration, and calls removed if it drops this server.
func (m *stateMachine) setMembers(c quorumMembers) {
	m.members.Store(&c)
	self := slices.ContainsFunc(c.servers, func(s raft.Server) bool { return s.ID == m.self })
	if m.member && !self {
		m.removed()
	}
	m.member = self
}

// installSnapshot replaces the machine's state with a snapshot.
func (m *stateMachine) installSnapshot(head snapshotHeader, im *metadata.Image) {
	m.generation.Store(max(1, head.generation))
	m.index, m.term = max(head.index, im.Index()), head.term
	m.sums.add(im.Index(), im.Checksum())
	d := metadata.Diff(m.image.Load(), im)
	m.reportChange(m.image.Load(), im, nil, d.Topics)
	m.publish(im, d)
}

// checksums remembers the checksums of recent metadata images, so that brokers at different log
// indexes can compare their metadata.
type checksums struct {
	mu struct {
		sync.Mutex
		ring [checksumsKept]struct{ index, sum uint64 }
		next int
	}
}

// checksumsKept is how many checksums are remembered, which covers a few seconds of the busiest
// log.
const checksumsKept = 8192

func (c *checksums) add(index, sum uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.ring[c.mu.next].index, c.mu.ring[c.mu.next].sum = index, sum
	c.mu.next = (c.mu.next + 1) % checksumsKept
}

func (c *checksums) at(index uint64) (uint64, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n := 1; n <= checksumsKept; n++ { // the newest first
		e := c.mu.ring[(c.mu.next-n+checksumsKept)%checksumsKept]
		if e.index <= index {
			return e.sum, e.index == index && index > 0
		}
	}
	return 0, false
}
