package consumer

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
	"github.com/karstlog/karst/internal/util/uuid"
)

// start creates a fixture with broker settings and a topic "a" of four partitions.
func start(t testing.TB, settings ...string) (*fixture, uuid.UUID) {
	static := map[string]string{"group.consumer.assignment.interval.ms": "0"}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		static[name] = value
		if value == "" {
			delete(static, name)
		}
	}
	r := newFixture(t, config.ParseGroup(config.Layers{Static: static}))
	return r, r.grow("a", 4)
}

func (r *fixture) call(q group.Request, want error) (resp group.Response) {
	r.t.Helper()
	got := errors.New("no answer")
	r.send(q, func(a group.Response, err error) { resp, got = a, err })
	r.drain()
	if !errors.Is(got, want) {
		r.t.Fatalf("%T: got %v, want %v", q, got, want)
	}
	return resp
}

func joining(id string, topics ...string) *HeartbeatRequest {
	return &HeartbeatRequest{MemberID: id, RebalanceTimeout: time.Minute, Topics: topics, Owned: membership.Partitions{}}
}

// heartbeat sends h, and updates it like a member that applies its assignment immediately.
func (r *fixture) heartbeat(h *HeartbeatRequest) *HeartbeatResponse {
	r.t.Helper()
	a := r.call(r.request(h), nil).(*HeartbeatResponse)
	h.Epoch = a.Epoch
	if a.Assignment != nil {
		h.Owned = a.Assignment
	}
	return a
}

func (r *fixture) settle(members ...*HeartbeatRequest) {
	r.t.Helper()
	for range 4 {
		for _, h := range members {
			r.heartbeat(h)
		}
	}
	r.equal(r.g.State(), "Stable")
}

func (r *fixture) equal(got any, want string) {
	r.t.Helper()
	if set, ok := got.(membership.Partitions); ok {
		got = r.named(set)
	}
	if fmt.Sprint(got) != want {
		r.t.Fatalf("got %v, want %s", got, want)
	}
}

func (r *fixture) joinClassic(id string, owned membership.Partitions) *group.JoinRequest {
	return &group.JoinRequest{
		MemberID: id, ProtocolType: "consumer",
		Protocols: r.subscription([]string{"a"}, owned, 0), SessionTimeout: time.Minute,
	}
}

// classicGroup loads a classic group in generation 7 whose members c0, c1, ... have these assignments.
func (r *fixture) classicGroup(protocolType string, assignments ...[]byte) {
	m := &group.Metadata{ProtocolType: protocolType, Protocol: "sticky", Generation: 7, Leader: "c0"}
	for i, a := range assignments {
		m.Members = append(m.Members, group.MemberRecord{
			ID: fmt.Sprint("c", i), SessionTimeout: time.Minute, Subscription: r.joinClassic("", nil).Protocols[0].Metadata, Assignment: a,
		})
	}
	r.log = append(r.log, &group.MetadataRecord{Group: "g", Metadata: m})
	r.failOver()
}

func TestFencing(t *testing.T) {
	r, _ := start(t, "group.consumer.max.size=1")
	m, twin := joining("m", "a"), joining("twin", "a")
	m.InstanceID, twin.InstanceID = "i", "i"
	r.settle(m)
	r.call(r.request(joining("other", "a")), group.ErrMaxSizeReached)
	r.call(r.request(twin), group.ErrUnreleasedInstance)
	m.Epoch++
	r.call(r.request(m), group.ErrFencedEpoch)
	r.heartbeat(&HeartbeatRequest{MemberID: "m", Epoch: membership.StaticLeaveEpoch})
	r.failOver()
	r.equal(r.heartbeat(twin).Assignment, "[{a [0 1 2 3]}]")
	r.equal(twin.Epoch, "2")
	r.call(r.request(m), group.ErrFencedInstance)
}

func TestTimeoutsRemoveMembersAndAppearInRebalanceHistory(t *testing.T) {
	r, _ := start(t, "group.consumer.session.timeout.ms=50000")
	stuck, m := joining("stuck", "a"), joining("m", "a")
	r.settle(stuck)
	for range 2 {
		r.equal(r.heartbeat(m).Assignment, "[]")
		r.call(r.request(stuck), nil)
		r.advance(30 * time.Second)
	}
	r.call(r.request(stuck), group.ErrUnknownMember)
	r.equal(r.heartbeat(m).Assignment, "[{a [0 1 2 3]}]")
	r.advance(49 * time.Second)
	r.equal(r.g.State(), "Stable")
	r.advance(time.Second)
	r.equal(r.g.State(), "Empty")
	var history []string
	for _, h := range r.g.RebalanceHistory() {
		history = append(history, fmt.Sprintf("%s: %s, %v, %d removed [%s];", h.Cause, h.Member, h.Took, h.Removed, h.Late))
	}
	r.equal(history, "[member joined: stuck, 0s, 0 removed []; member joined: m, 1m0s, 1 removed [stuck]; "+
		"session timed out: m, 0s, 0 removed [];]")
}

func TestHeartbeatIntervalIsShortOnlyAroundChanges(t *testing.T) {
	r, _ := start(t, "group.consumer.heartbeat.interval.ms=7000")
	m := joining("m", "a")
	r.equal(r.heartbeat(m).Interval, "100ms")
	r.advance(7 * time.Second)
	written := len(r.log)
	r.equal(r.heartbeat(m).Interval, "7s")
	r.failOver()
	r.equal(r.heartbeat(m).Interval, "7s")
	r.equal(len(r.log)-written, "0")
	r.equal(r.heartbeat(joining("new", "a")).Interval, "100ms")
}

func TestAssignmentInterval(t *testing.T) {
	for value, wait := range map[string]time.Duration{"": 100 * time.Millisecond, "1000": time.Second} {
		r, _ := start(t, "group.consumer.assignment.interval.ms="+value)
		m := joining("m2", "a")
		r.heartbeat(joining("m1", "a"))
		r.advance(wait - time.Millisecond)
		r.equal(r.heartbeat(m).Epoch, "2")
		r.advance(time.Millisecond)
		r.equal(r.heartbeat(m).Epoch, "3")
	}
}

func TestAssignmentIsResentOnANewConnection(t *testing.T) {
	r, _ := start(t)
	r.heartbeat(joining("m", "a"))
	h := &HeartbeatRequest{MemberID: "m", Epoch: 2, RebalanceTimeout: -1}
	r.equal(r.heartbeat(h).Assignment == nil, "true")
	h.Connection = "new"
	r.equal(r.heartbeat(h).Assignment, "[{a [0 1 2 3]}]")
}

func TestMembersVoteForTheAssignor(t *testing.T) {
	r, _ := start(t, "group.consumer.assignors=range,uniform")
	r.grow("p", 1)
	r.grow("q", 1)
	m1, m2 := joining("m1", "p", "q"), joining("m2", "p", "q")
	r.settle(m1, m2)
	r.equal(m2.Owned, "[]")
	m1.Assignor = new("uniform")
	r.settle(m1, m2)
	r.equal(m2.Owned, "[{q [0]}]")
}

func TestTopicChangesReachMembersAcrossAFailover(t *testing.T) {
	r, a := start(t)
	m := joining("m", "a")
	r.settle(m)
	r.apply(metadata.DeleteTopic{ID: a})
	r.grow("a", 2)
	r.failOver()
	r.settle(m)
	r.equal(m.Owned, "[{a [0 1]}]")
}

func TestMembersGetPartitionsWithAReplicaInTheirRack(t *testing.T) {
	r, _ := start(t)
	east, west := joining("e", "r"), joining("w", "r")
	east.RackID, west.RackID = "east", "west"
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Rack: "east", Incarnation: uuid.UUID{2}}})
	r.apply(metadata.CreateTopic{ID: uuid.UUID{9}, Name: "r", Partitions: [][]metadata.BrokerID{{1}, {2}, {1}, {2}}})
	r.settle(east, west)
	r.equal(east.Owned, "[{r [1 3]}]")
}

func TestRegexMatchesWhatEachMemberMayDescribe(t *testing.T) {
	r, _ := start(t)
	r.grow("ab", 2)
	r.grow("xab", 1)
	admin, guest, hidden := joining("admin"), joining("guest"), "ab"
	admin.Regex, guest.Regex = new("a|a."), new("a|a.")
	guest.Permissions = MemberTopicPermissions{CacheKey: "guest", MayDescribe: func(name string) bool { return name != hidden }}
	r.settle(guest)
	r.equal(r.g.Subscriptions(), "[a]")
	for range 2 {
		r.settle(admin, guest)
		r.equal(guest.Owned, "[{a [0 1 2]}]")
		r.equal(admin.Owned, "[{a [3]} {ab [0 1]}]")
		r.failOver()
	}
	r.settle(admin, guest)
	hidden = "a"
	r.grow("ac", 2)
	r.advance(time.Second)
	r.settle(admin, guest)
	r.equal(guest.Owned, "[{ab [0 1]} {ac [0 1]}]")
}

func TestUpgradeWithAPartitionAssignedTwice(t *testing.T) {
	r, a := start(t)
	r.classicGroup("consumer", r.assignment(membership.Partitions{a: {0, 1, 2}}), r.assignment(membership.Partitions{a: {2, 3}}))
	m := joining("m", "a")
	r.heartbeat(m)
	r.failOver()
	r.call(r.joinClassic("c0", membership.Partitions{a: {0, 1}}), nil)
	r.equal(r.heartbeat(m).Assignment, "[]") // c1 still reads partition 2
	r.call(&group.HeartbeatRequest{MemberID: "c1", Generation: 7}, group.ErrRebalanceInProgress)
	r.call(r.joinClassic("c1", membership.Partitions{a: {3}}), nil)
	r.equal(r.heartbeat(m).Assignment, "[{a [2]}]")
}

func TestUpgradeInTheMiddleOfACooperativeRebalance(t *testing.T) {
	r, a := start(t)
	j := r.call(r.joinClassic("", membership.Partitions{a: {0, 1, 2, 3}}), nil).(*group.JoinResponse)
	kept := membership.Partitions{a: {0, 1}}
	assignments := []group.Assignment{{MemberID: j.MemberID, Data: r.assignment(kept)}}
	r.call(&group.SyncRequest{MemberID: j.MemberID, Generation: j.Generation, Assignments: assignments}, nil)
	m := joining("m", "a")
	r.equal(r.heartbeat(m).Assignment, "[]")
	r.call(r.joinClassic(j.MemberID, kept), nil)
	r.equal(r.heartbeat(m).Assignment, "[{a [2 3]}]")
}

func TestRejectedUpgradeLeavesClassicGroupUnchanged(t *testing.T) {
	withUserData := []byte{0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 42}
	for _, c := range []struct {
		setting, protocolType string
		assignment            []byte
		want                  error
	}{
		{"", "connect", nil, group.ErrNotFound},
		{"", "consumer", []byte{1, 2, 3}, group.ErrNotFound},
		{"", "consumer", withUserData, group.ErrNotFound},
		{"group.consumer.migration.policy=downgrade", "consumer", nil, group.ErrNotFound},
		{"group.consumer.max.size=1", "consumer", nil, group.ErrMaxSizeReached},
	} {
		r, _ := start(t, c.setting)
		r.classicGroup(c.protocolType, c.assignment)
		r.drain()
		before := len(r.log)
		r.call(r.request(joining("m", "a")), c.want)
		r.call(&group.HeartbeatRequest{MemberID: "c0", Generation: 7}, nil)
		r.equal(fmt.Sprint(r.g.Type(), len(r.log)-before), "classic 0")
	}
}

func TestMigrationPolicy(t *testing.T) {
	for policy, want := range map[string]string{
		"disabled": "consumer Empty", "upgrade": "consumer Assigning", "downgrade": "classic PreparingRebalance",
	} {
		r, _ := start(t, "group.consumer.migration.policy="+policy)
		m := joining("m", "a")
		r.settle(m)
		r.call(r.joinClassic("c", nil), map[string]error{"disabled": group.ErrInconsistentProtocol}[policy])
		m.Epoch = membership.LeaveEpoch
		r.heartbeat(m)
		r.failOver()
		r.equal(fmt.Sprint(r.g.Type(), r.g.State()), want)
	}
}

func TestNewerClassicRecordOverridesConsumerGroup(t *testing.T) {
	r, _ := start(t)
	r.settle(joining("imported", "a"))
	r.classicGroup("consumer", nil)
	r.equal(r.g.Type(), "classic")
	r.heartbeat(joining("m", "a"))
	r.failOver()
	r.equal(r.g.MemberCount(), "2")
}

func TestOffsetsExpire(t *testing.T) {
	r, _ := start(t)
	m := joining("m", "a")
	r.settle(m)
	offsets := []group.OffsetToCommit{{Topic: "a"}, {Topic: "unsubscribed"}}
	r.call(&group.CommitRequest{MemberID: "m", Generation: m.Epoch, SupportsMemberEpoch: true, Retention: -1, Offsets: offsets}, nil)
	after := func(d time.Duration) string {
		r.now.Wall += d.Milliseconds()
		r.take(r.g.ExpireOffsets(r.now, 0, group.RetentionPolicy{CutoffMs: r.now.Wall - time.Hour.Milliseconds()}))
		r.drain()
		r.failOver()
		return fmt.Sprint(r.g.State(), len(r.g.Offsets()), r.g.IsRemovable())
	}
	r.equal(after(time.Hour), "Stable 1 false")
	m.Epoch = membership.LeaveEpoch
	r.heartbeat(m)
	r.equal(after(time.Hour-time.Second), "Empty 1 false")
	r.equal(after(time.Second), "Dead 0 true")
}

func largeGroup(t testing.TB) (r *fixture, members []*HeartbeatRequest) {
	r, _ = start(t, "group.consumer.assignment.interval.ms=")
	r.grow("a", 10_000-4)
	for i := range 1000 {
		members = append(members, joining(fmt.Sprint("m", i), "a"))
		r.heartbeat(members[i])
	}
	r.advance(time.Second)
	r.settle(members...)
	return r, members
}

func TestLargeGroupIsAssignedOncePerChange(t *testing.T) {
	r, members := largeGroup(t)
	r.equal(r.finished, "2")
	r.advance(time.Second)
	written, newcomer := len(r.log), joining("new", "a")
	r.send(r.request(newcomer), func(group.Response, error) {})
	for _, m := range members {
		r.send(r.request(m), func(group.Response, error) {})
	}
	r.equal(len(r.jobs), "1")
	r.drain()
	r.settle(append(members, newcomer)...)
	targets := 0
	for _, record := range r.log[written:] {
		if record.(*group.MembershipRecord).Type == typeTarget {
			targets++
		}
	}
	r.equal(fmt.Sprint(r.finished, targets), "3 10") // nine members give one partition each
}

func BenchmarkHeartbeatInALargeGroup(b *testing.B) {
	r, members := largeGroup(b)
	q := r.request(&HeartbeatRequest{HeartbeatSender: members[0].HeartbeatSender, RebalanceTimeout: -1})
	for b.Loop() {
		r.g.Decide(r.now, 1, q)
	}
}

// FuzzStoredGroup replaces one record of a mixed group, and sends the same bytes as a classic subscription.
func FuzzStoredGroup(f *testing.F) {
	build := func(t testing.TB) *fixture {
		r, _ := start(t)
		m := joining("m")
		m.Regex = new("a")
		r.heartbeat(m)
		r.call(r.joinClassic("c", nil), nil)
		r.heartbeat(m)
		return r
	}
	r := build(f)
	for i, record := range r.log {
		f.Add(uint(i), group.AppendValue(nil, record))
	}
	f.Add(uint(0), r.joinClassic("", nil).Protocols[0].Metadata)
	f.Fuzz(func(t *testing.T, i uint, value []byte) {
		r := build(t)
		r.log = append(r.log, &group.MembershipRecord{
			Group: "g", RecordKey: r.log[i%uint(len(r.log))].(*group.MembershipRecord).RecordKey, Value: value,
		})
		r.failOver()
		join := r.joinClassic("d", nil)
		join.Protocols[0].Metadata = value
		r.send(join, func(group.Response, error) {})
		r.drain()
		r.heartbeat(joining("new", "a"))
		r.advance(1000 * time.Hour)
		r.equal(r.g.State(), "Empty")
	})
}

// retryDuringSlowWrite sends h several times while the write of the first attempt is slow, like a
// client that retries on one connection.
func (r *fixture) retryDuringSlowWrite(h *HeartbeatRequest, attempts int) {
	for i := range attempts {
		r.send(r.request(h), func(_ group.Response, err error) { r.equal(err, errUnavailable.Error()) })
		if i == 0 || len(r.waiting) > 0 {
			r.take(r.g.OnWriteTimedOut(r.now, r.queue[len(r.queue)-1].Write, errUnavailable))
		}
	}
	r.drain()
}

// An assignment is sent again if a write timeout replaced its response with an error.
func TestAssignmentIsResentAfterAWriteTimeout(t *testing.T) {
	for attempts := 1; attempts <= 2; attempts++ {
		r, _ := start(t)
		old, m := joining("old", "a"), joining("m", "a")
		r.settle(old)
		r.heartbeat(m)
		r.heartbeat(old)
		r.heartbeat(old)
		short := &HeartbeatRequest{HeartbeatSender: m.HeartbeatSender, RebalanceTimeout: -1}
		r.retryDuringSlowWrite(short, attempts) // grants the partitions within the same epoch
		r.equal(r.heartbeat(short).Assignment, "[{a [2 3]}]")
		r.equal(r.heartbeat(short).Assignment == nil, "true")
	}
}

func TestRetriesDuringASlowWriteDoNotFence(t *testing.T) {
	r, _ := start(t)
	m := joining("m", "a")
	r.settle(joining("old", "a"))
	r.heartbeat(m)
	r.heartbeat(joining("new", "a"))
	r.retryDuringSlowWrite(m, 2) // raises its epoch while it still waits for partitions
	r.equal(r.heartbeat(m).Epoch, "4")
}

func TestRegexSizeIsBounded(t *testing.T) {
	for regex, want := range map[string]error{
		strings.Repeat(`team\.[a-z]{1,20}\.events|`, 1200): nil,
		strings.Repeat("a{1000}", 500):                     group.ErrInvalidRegex,
		strings.Repeat("((ab){30,}){30}", 500):             group.ErrInvalidRegex,
	} {
		if _, err := compile(regex); !errors.Is(err, want) {
			t.Errorf("%.30s...: got %v, want %v", regex, err, want)
		}
	}
}
