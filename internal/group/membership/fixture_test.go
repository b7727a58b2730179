package membership

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	sessionTimeout   = 45 * time.Second
	rebalanceTimeout = 10 * time.Second
	partitions       = 4
	maxSize          = 3
)

// Record types of the fake group. They are those of a consumer group.
const (
	typeGroup       = 3
	typeMember      = 5
	typeTargetEpoch = 6
	typeTarget      = 7
	typeCurrent     = 8
)

var topic = uuid.UUID{1}

type member = Member[uuid.UUID, struct{}]

// fakeGroup is a minimal group type. It has one topic, whose partitions are assigned round-robin.
type fakeGroup struct{ *Tracker[uuid.UUID, struct{}] }

func (*fakeGroup) Subscriptions() []string { return nil }
func (*fakeGroup) Subscribed(string) bool  { return false }

// Decide runs the test's function as the request.
func (*fakeGroup) Decide(s *group.MembershipStep, request any) error {
	return request.(func(*group.MembershipStep) error)(s)
}

func loadFakeGroup(shared bool, now group.ClockReading, rs group.CompactedRecords) *fakeGroup {
	g := &fakeGroup{}
	type part = Codec[uuid.UUID, struct{}]
	g.Tracker = LoadTracker(Schema[uuid.UUID, struct{}]{
		Shared: shared, TargetEpochType: typeTargetEpoch,
		SaveGroup: func(s *group.MembershipStep) { s.PutRecord(typeGroup, "", codec.NewValueWriter().Int32(g.Epoch)) },
		Session:   func(*member) time.Duration { return sessionTimeout },
		Member: part{
			typeMember,
			func(m *member) []byte { return codec.NewValueWriter().String(m.InstanceID).Millis(m.RebalanceTimeout) },
			func(m *member, r *codec.Reader) { m.InstanceID, m.RebalanceTimeout = r.String(), r.Millis() },
		},
		Target: part{
			typeTarget,
			func(m *member) []byte { return AppendPartitions(codec.NewValueWriter(), m.Target, nil) },
			func(m *member, r *codec.Reader) { m.Target = ReadPartitions(r, nil) },
		},
		Current: part{
			typeCurrent,
			func(m *member) []byte {
				w := codec.NewValueWriter().Int32(m.Epoch).Int32(m.PreviousEpoch).Int8(int8(m.State))
				return AppendPartitions(AppendPartitions(w, m.Assigned, &m.AssignedEpochs), m.Revoking, &m.AssignedEpochs)
			},
			func(m *member, r *codec.Reader) {
				m.Epoch, m.PreviousEpoch, m.State = r.Int32(), r.Int32(), MemberState(r.Int8())
				m.Assigned, m.Revoking = ReadPartitions(r, &m.AssignedEpochs), ReadPartitions(r, &m.AssignedEpochs)
			},
		},
	}, now, codec.NewValueReader(rs[group.RecordKey{Type: typeGroup}]).Int32(), rs)
	return g
}

func roundRobin(members []*member) func() []Partitions {
	return func() []Partitions {
		targets := make([]Partitions, len(members))
		for i := range targets {
			targets[i] = Partitions{}
		}
		for p := range partitions {
			targets[p%len(targets)].Add(topic, int32(p))
		}
		return targets
	}
}

// fixture is the coordinator of one fake group. Its writes are committed immediately.
type fixture struct {
	*fakeGroup
	t        *testing.T
	shared   bool
	interval time.Duration // between two assignments
	now      group.ClockReading
	g        *group.Group
	log      []group.Record
}

func newFixture(t *testing.T, shared bool) *fixture {
	r := &fixture{t: t, shared: shared, now: group.ClockReading{Wall: 1}}
	r.failOver()
	return r
}

func (r *fixture) failOver() {
	load := func(_ string, now group.ClockReading, rs group.CompactedRecords) group.Membership {
		r.fakeGroup = loadFakeGroup(r.shared, now, rs)
		return r.fakeGroup
	}
	r.g = group.New("g", &group.Config{Loaders: map[group.Type]group.MembershipLoader{group.TypeConsumer: load}})
	for _, record := range r.log {
		r.g.Apply(record)
	}
	r.g.ResumeAsCoordinator(r.now)
}

// run commits a decision and all that follow from it, and returns their replies.
func (r *fixture) run(d group.Decision) []group.Reply {
	for _, record := range d.Records {
		r.g.Apply(record)
	}
	r.log = append(r.log, d.Records...)
	if d.Write != 0 {
		d.Replies = append(d.Replies, r.run(r.g.OnWriteCommitted(r.now, d.Write))...)
	}
	if d.Job != nil {
		d.Job.Run()
		d.Replies = append(d.Replies, r.run(r.g.FinishJob(r.now, d.Job))...)
	}
	return d.Replies
}

func (r *fixture) advance(d time.Duration) {
	r.now = group.ClockReading{Mono: r.now.Mono + d, Wall: r.now.Wall + d.Milliseconds()}
	r.run(r.g.Tick(r.now))
}

// decide begins a heartbeat, in the steps that the package comment lists.
func (r *fixture) decide(c HeartbeatSender, owned Partitions) group.Decision {
	heartbeat := func(s *group.MembershipStep) error {
		if c.Epoch < 0 {
			err := r.Leave(s, c)
			if err == nil {
				s.Respond("left")
			}
			return err
		}
		m, added, err := r.FindOrAddMember(s, c, owned, maxSize)
		if err != nil {
			return err
		}
		m.RebalanceTimeout = rebalanceTimeout
		r.SaveMember(s, m)
		if added {
			r.BumpGroupEpoch(s)
		}
		return r.UpdateTargetAssignment(s, m, r.interval, roundRobin, func(s *group.MembershipStep) error {
			if r.Reconcile(s, m, owned, nil) {
				s.Respond(fmt.Sprint(m.Epoch, m.Assigned[topic]))
			} else {
				s.Respond(fmt.Sprint(m.Epoch))
			}
			return nil
		})
	}
	return r.g.Decide(r.now, 1, &group.MembershipRequest{Type: group.TypeConsumer, Create: true, Body: heartbeat})
}

// heartbeat sends a heartbeat. want is the member's epoch, and its assignment if the response has
// one.
func (r *fixture) heartbeat(c HeartbeatSender, owned Partitions, want string) {
	r.t.Helper()
	if got := r.run(r.decide(c, owned))[0]; got.Err != nil || got.Response != want {
		r.t.Fatalf("%+v: got %v, %v; want %s", c, got.Response, got.Err, want)
	}
}

func (r *fixture) wantRejected(c HeartbeatSender, owned Partitions, want error) {
	r.t.Helper()
	r.is(r.run(r.decide(c, owned))[0].Err, want)
}

func (r *fixture) is(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got error %v, want %v", err, want)
	}
}

func (r *fixture) wantGroup(state group.State, members int) {
	r.t.Helper()
	if r.State() != state || r.Len() != members {
		r.t.Fatalf("the group is %v with %d members, want %v with %d", r.State(), r.Len(), state, members)
	}
}

func at(id string, epoch int32) HeartbeatSender { return HeartbeatSender{MemberID: id, Epoch: epoch} }

func owns(ps ...int32) Partitions {
	s := Partitions{}
	s.Add(topic, ps...)
	return s
}
