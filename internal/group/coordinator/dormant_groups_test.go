package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/consumer"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const day = 24 * time.Hour

// newDefaultFixture leaves offsets.retention.minutes unset.
func newDefaultFixture(t *testing.T) *fixture {
	return newFixture(t, fixtureOptions{static: map[string]string{}})
}

// commitIn commits an offset in partition 0 of a topic, on behalf of the caller in c.
func (r *fixture) commitIn(id, topic string, offset int64, c group.CommitRequest) {
	r.t.Helper()
	t, _ := r.im.Topic(topic)
	c.Retention, c.Offsets = -1, []group.OffsetToCommit{{Topic: topic, TopicID: t.ID, Offset: offset, LeaderEpoch: -1}}
	if c.MemberID == "" {
		c.Generation = -1
	}
	if a := r.callWhenLoaded(id, &c); a.err != nil {
		r.t.Fatal(a.err)
	}
}

// expireAfter runs the expiration check after an idle period, and returns the texts of its events.
func (r *fixture) expireAfter(idle time.Duration) (events []string) {
	r.wall.Add(idle.Milliseconds())
	r.waitActive()
	r.record = func(e kctlmsg.Event) { events = append(events, e.Name+": "+e.Text) }
	r.recordExpiries(r.t.Context(), (*r.shards.Load())[0].expireOffsets(r.t.Context()))
	return events
}

// trim raises the log start offset of t-0.
func (r *fixture) trim(offset int64) {
	r.t.Helper()
	p, err := r.set.Get("t", 0)
	if err == nil {
		_, err = p.DeleteRecords(offset)
	}
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *fixture) wantTopics(id string, want ...string) {
	r.t.Helper()
	var got []string
	err := r.WithGroup(id, func(g *group.Group) { got = slices.Sorted(g.CommittedTopics()) })
	if err != nil || !slices.Equal(got, want) {
		r.t.Errorf("group %s has offsets in %v, want %v: %v", id, got, want, err)
	}
}

func TestLongLivedGroupKeepsOffsetsWithinTheLog(t *testing.T) {
	r := newDefaultFixture(t)
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 2, Incarnation: newID(t)}})
	r.apply(metadata.CreateTopic{ID: newID(t), Name: "silent", Partitions: [][]metadata.BrokerID{{2}}})
	r.topic("quiet", 1, nil)
	r.produce(0, 1, 2, 3, 4, 5)
	r.commitIn("g", "quiet", 0, group.CommitRequest{})
	r.commitIn("g", "silent", 1, group.CommitRequest{})
	r.wall.Add((2 * day).Milliseconds())
	r.commitIn("g", "t", 2, group.CommitRequest{})
	r.commitIn("trial", "t", 2, group.CommitRequest{})
	r.register()

	r.expireAfter(30 * day)
	r.wantTopics("g", "quiet", "silent", "t")
	r.wantTopics("trial")
	r.trim(2)
	r.expireAfter(day)
	r.wantTopics("g", "quiet", "silent", "t")
	r.trim(3)
	if events := r.expireAfter(day); len(events) != 1 || !strings.Contains(events[0], "t-0 at 2") {
		t.Errorf("the events are %q", events)
	}
	r.register()
	r.expireAfter(day)
	r.wantTopics("g", "quiet", "silent")
}

func TestConfiguredRetentionAlsoAppliesToLongLivedGroups(t *testing.T) {
	r := newFixture(t, fixtureOptions{static: map[string]string{"offsets.retention.minutes": "10080"}})
	r.commitIn("g", "t", 0, group.CommitRequest{})
	r.wall.Add((2 * day).Milliseconds())
	r.commitIn("g", "t", 0, group.CommitRequest{})
	r.expireAfter(7 * day)
	r.wantTopics("g")
}

func TestGroupsWithMembersKeepTheirOffsets(t *testing.T) {
	subscription := []byte{0, 0, 0, 0, 0, 1, 0, 1, 't'}
	for name, begin := range map[string]func(*fixture) (member group.CommitRequest, leave group.Request){
		"classic": func(r *fixture) (group.CommitRequest, group.Request) {
			j := join("")
			j.Protocols[0].Metadata, j.SessionTimeout = subscription, time.Hour
			a := r.stable("g", j)
			return group.CommitRequest{MemberID: a.MemberID, Generation: a.Generation},
				&group.LeaveRequest{Members: []group.LeavingMember{{MemberID: a.MemberID}}}
		},
		"consumer": func(r *fixture) (group.CommitRequest, group.Request) {
			a := r.callWhenLoaded("g", consumerJoin("m", "t")).Response.(*consumer.HeartbeatResponse)
			return group.CommitRequest{MemberID: "m", Generation: a.Epoch, SupportsMemberEpoch: true},
				&group.MembershipRequest{Type: group.TypeConsumer, Body: &consumer.HeartbeatRequest{
					MemberID: "m", Epoch: -1,
				}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newDefaultFixture(t)
			r.topic("old", 1, nil)
			want := func(dormant bool, former ...string) {
				t.Helper()
				r.wantTopics("g", "old", "t")
				term, _ := r.RetentionPolicy()
				_ = r.WithGroup("g", func(g *group.Group) { // wantTopics has reported the error
					if g.IsDormant(term) != dormant || !slices.Equal(g.NoLongerConsumedTopics(term), former) {
						t.Errorf("dormant: %t, former topics: %v", g.IsDormant(term), g.NoLongerConsumedTopics(term))
					}
				})
			}
			member, leave := begin(r)
			r.commitIn("g", "old", 0, member)
			r.commitIn("g", "t", 0, member)
			r.wall.Add((2 * day).Milliseconds())
			r.commitIn("g", "t", 0, member)
			r.expireAfter(8 * day)
			want(false, "old")
			if a := r.callWhenLoaded("g", leave); a.err != nil {
				t.Fatal(a.err)
			}
			r.register()
			r.expireAfter(7*day - time.Minute)
			want(false)
			r.expireAfter(time.Minute)
			want(true)
		})
	}
}

func TestEvictionSparesOtherUsersAndIsReported(t *testing.T) {
	r := newDefaultFixture(t)
	r.produce(0, 1, 2, 3)
	for range 2 {
		r.commitIn("modest", "t", 1, group.CommitRequest{Committer: 1})
		for i := range maxDormantGroups + 1 {
			r.wall.Add(1)
			r.commitIn(fmt.Sprint("g", i), "t", 1, group.CommitRequest{Committer: 2})
		}
		r.wall.Add((2 * day).Milliseconds())
	}
	r.register()
	if events := r.expireAfter(0); len(events) > 0 {
		t.Errorf("before the retention has passed, the events are %q", events)
	}
	const want = "offsets-expired: offsets of group g0 expired: it had 2 records to read, in t-0 at 1; it was evicted"
	if events := r.expireAfter(7 * day); len(events) != 1 || !strings.HasPrefix(events[0], want) {
		t.Errorf("the events are %q", events)
	}
	r.wantTopics("g0")
	r.wantTopics("g1", "t")
	r.wantTopics("modest", "t")
}
