package consumer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/membership"
)

// app is one static consumer of the topic t, which begins with two partitions.
type app struct {
	*fixture
	way, member string
	epoch       int32
}

func newApp(t *testing.T, way string) *app {
	a := &app{way: way, epoch: -1, fixture: newFixture(t, config.GroupConfig{Consumer: config.ConsumerGroup{
		Assignors: []string{"uniform"}, Membership: config.Membership{MaxSize: 10, SessionTimeout: time.Hour},
	}})}
	a.grow("t", 2)
	return a
}

func eachSubscriber(t *testing.T, test func(*testing.T, *app)) {
	for _, way := range []string{"classic", "consumer", "regex"} {
		t.Run(way, func(t *testing.T) {
			a := newApp(t, way)
			a.join()
			test(t, a)
		})
	}
}

func (a *app) settle() {
	for a.drain(); len(a.queue) > 0; {
		a.drain()
	}
}

func (a *app) expect(want error, q group.Request) (resp group.Response) {
	a.t.Helper()
	got := errors.New("no answer")
	a.send(q, func(r group.Response, err error) { resp, got = r, err })
	a.settle()
	if !errors.Is(got, want) {
		a.t.Fatalf("%+v: %v, want %v", q, got, want)
	}
	return resp
}

func (a *app) join() {
	if a.way == "classic" {
		j := a.expect(nil, &group.JoinRequest{
			MemberIDSuffix: fmt.Sprint(a.tickets), InstanceID: "i", ClientID: "app", SessionTimeout: 30 * time.Minute,
			ProtocolType: "consumer", Protocols: a.subscription([]string{"t"}, nil, -1),
		}).(*group.JoinResponse)
		a.member, a.epoch = j.MemberID, j.Generation
		a.expect(nil, &group.SyncRequest{MemberID: a.member, Generation: a.epoch})
		return
	}
	h := &HeartbeatRequest{
		MemberID: "m", InstanceID: "i", ClientID: "app", Topics: []string{"t"},
		Owned: membership.Partitions{},
	}
	if a.way == "regex" {
		h.Topics, h.Regex = nil, new("t.*")
	}
	a.member, a.epoch = "m", a.expect(nil, a.request(h)).(*HeartbeatResponse).Epoch
}

// reload gives the group a new coordinator, which reads the bytes of the log.
func (a *app) reload() {
	for i, r := range a.log {
		var err error
		if a.log[i], err = group.DecodeRecord(group.AppendKey(nil, r), group.AppendValue(nil, r)); err != nil {
			a.t.Fatal(err)
		}
	}
	a.failOver()
	a.settle()
}

// addPartition notifies the group of a new partition, and leaves the resulting write in the queue.
func (a *app) addPartition() {
	before, _ := a.im.Topic("t")
	a.grow("t", 1)
	a.g.NotePartitionsAdded(before)
	a.take(group.Decision{})
}

func (a *app) at(offset int64) []group.OffsetToCommit {
	t, _ := a.im.Topic("t")
	return []group.OffsetToCommit{{Topic: "t", TopicID: t.ID, Offset: offset}}
}

func (a *app) commit(offset int64) *group.CommitRequest {
	return &group.CommitRequest{
		MemberID: a.member, InstanceID: "i", Generation: a.epoch, SupportsMemberEpoch: true, Retention: -1, Offsets: a.at(offset),
	}
}

func (a *app) inTxn(producer, offset int64) *group.TxnCommitRequest {
	return &group.TxnCommitRequest{
		Producer: group.Producer{ID: producer}, MemberID: a.member, Generation: a.epoch, Offsets: a.at(offset),
	}
}

func (a *app) has(want string) {
	a.t.Helper()
	a.settle()
	var got []string
	for _, o := range a.g.Offsets() {
		got = append(got, fmt.Sprint(o.Partition, "@", o.Offset.Offset))
	}
	if strings.Join(got, " ") != want {
		a.t.Fatalf("the offsets are %v, want %s", got, want)
	}
}

func TestRunningGroupGetsInitialOffsetsForNewPartitions(t *testing.T) {
	eachSubscriber(t, func(_ *testing.T, a *app) {
		a.expect(nil, a.commit(7))
		a.grow("t", 1) // the coordinator is down
		a.reload()
		a.has("0@7 2@0")
		a.addPartition()
		a.reload() // the write is lost
		a.has("0@7 2@0 3@0")
		a.addPartition()
		a.rejectWrite()
		a.has("0@7 2@0 3@0")
		a.advance(time.Minute)
		a.has("0@7 2@0 3@0 4@0")
	})
}

func TestPartitionAddedBeforeTheFirstCommitGetsNoOffset(t *testing.T) {
	eachSubscriber(t, func(_ *testing.T, a *app) {
		a.addPartition()
		a.has("")
		a.grow("t", 1) // the coordinator is down
		a.reload()
		a.has("")
		a.expect(nil, a.commit(7))
		a.addPartition()
		a.has("0@7 4@0")
	})
}

func TestInitialOffsetOfNewPartitionDoesNotCountAsCommit(t *testing.T) {
	eachSubscriber(t, func(_ *testing.T, a *app) {
		a.expect(nil, a.commit(7))
		a.addPartition()
		a.has("0@7 2@0")
		// Without the commit, the log is what release 0.6.0 stored for a group that only
		// subscribes.
		a.log = slices.DeleteFunc(a.log, func(r group.Record) bool {
			o, ok := r.(*group.OffsetRecord)
			return ok && o.Partition == 0
		})
		a.grow("t", 1)
		a.reload()
		a.addPartition()
		a.has("2@0")
	})
}

func TestStoppedGroupGetsInitialOffsetsForNewPartitionsOnce(t *testing.T) {
	a := newApp(t, "")
	image := a.conf.Image
	a.conf.Image = nil // as with an older release
	a.expect(nil, a.commit(7))
	committed := a.now.Wall
	a.grow("t", 1)
	a.conf.Image = image
	a.reload()
	a.has("0@7")

	a.advance(time.Hour)
	a.grow("t", 2)
	a.reload()
	a.has("0@7 3@0 4@0")
	a.expect(nil, &group.DeleteOffsetsRequest{Partitions: []group.TopicPartition{{Topic: "t", Partition: 4}}})
	a.reload()
	a.has("0@7 3@0")

	a.take(a.g.ExpireOffsets(a.now, 0, group.RetentionPolicy{CutoffMs: committed}))
	a.addPartition()
	a.has("")
	a.reload()
	if !a.g.IsRemovable() {
		t.Error("something is left of an expired group")
	}
}

func TestInitialOffsetDoesNotOverwriteCommitInFlight(t *testing.T) {
	a := newApp(t, "")
	a.expect(nil, a.commit(7))
	early := a.commit(5)
	early.Offsets[0].Partition = 2
	a.send(early, func(group.Response, error) {})
	a.addPartition()
	a.has("0@7 2@5")
}

func TestRecreatedTopicGetsNoInitialOffsets(t *testing.T) {
	a := newApp(t, "")
	a.expect(nil, a.commit(7))
	a.apply(metadata.DeleteTopic{ID: a.at(0)[0].TopicID})
	a.grow("t", 4)
	a.reload()
	a.addPartition()
	a.has("0@7")
}

func TestMirroredGroupGetsInitialOffsetsOnlyAfterMirroringEnds(t *testing.T) {
	a := newApp(t, "")
	copied := a.commit(7)
	copied.Offsets[0].Mirrored = true
	a.expect(nil, copied)
	grown := &metadata.Topic{ID: copied.Offsets[0].TopicID, Name: "t", Partitions: make([]metadata.Partition, 3)}
	for want, copying := range []*metadata.Ingest{{}, nil} {
		grown.Partitions[0].Ingest = copying
		if got := a.g.NewPartitionOffsets(grown, 0); len(got) != want {
			t.Errorf("with the copy %v: %+v", copying, got)
		}
	}
}

func TestNoLateCommitUndoesALiveReset(t *testing.T) {
	eachSubscriber(t, func(t *testing.T, a *app) {
		late, first := group.ErrUnknownMember, []group.TopicPartition{{Topic: "t"}}
		if a.way == "classic" {
			late = group.ErrIllegalGeneration
		}
		old, oldTxn := a.commit(90), a.inTxn(1, 90)
		nobody := &group.CommitRequest{Generation: -1, Retention: -1, Offsets: a.at(90)}
		unnamed := &group.TxnCommitRequest{Generation: -1, Offsets: a.at(90)}
		a.expect(nil, old)
		a.send(&group.LiveResetRequest{Offsets: a.at(50)}, func(group.Response, error) {})
		if len(a.queue) != 1 || a.g.MemberCount() > 0 {
			t.Fatalf("%d writes leave %d members", len(a.queue), a.g.MemberCount())
		}
		a.expect(late, nobody) // while the reset is being written
		a.join()
		a.expect(late, old)
		a.expect(nil, &group.LiveResetRequest{Offsets: a.at(50)})
		a.expect(nil, &group.LiveResetRequest{Offsets: a.at(50)})
		a.reload()
		a.expect(group.ErrUnknownMember, a.commit(90))
		a.expect(group.ErrUnknownMember, oldTxn)
		a.expect(late, nobody)
		a.join()
		a.expect(nil, &group.MarkResetFetchedRequest{ClientID: "a tool", Partitions: first})
		a.expect(late, a.commit(90))
		a.expect(late, a.inTxn(1, 90))
		a.expect(nil, &group.MarkResetFetchedRequest{ClientID: "app", Partitions: first})
		a.reload()
		a.expect(late, unnamed)
		a.expect(late, a.commit(49))
		a.has("0@50")
		a.expect(nil, a.commit(51))
		a.expect(nil, a.commit(3))

		a.expect(nil, &group.LiveResetRequest{Offsets: a.at(50)})
		a.join()
		a.advance(5 * time.Minute)
		a.expect(nil, a.commit(4)) // a consumer that never fetches offsets
	})
}

func TestAnotherToolCanCommitToEmptyGroupAfterLiveReset(t *testing.T) {
	a := newApp(t, "classic")
	from := func(client string) *group.CommitRequest {
		return &group.CommitRequest{ClientID: client, Generation: -1, Retention: -1, Offsets: a.at(90)}
	}
	a.join()
	a.expect(nil, &group.LiveResetRequest{Offsets: a.at(50)})
	a.reload() // the new coordinator does not know who was removed
	a.expect(group.ErrIllegalGeneration, from("app"))
	a.join()
	a.expect(nil, &group.LiveResetRequest{Offsets: a.at(50)})
	a.advance(time.Minute)
	a.expect(group.ErrIllegalGeneration, from("app"))
	a.expect(nil, from("tool"))
	a.has("0@90")
}

func TestLiveResetWaitsForTransactionsAndHoldsNewOnes(t *testing.T) {
	eachSubscriber(t, func(_ *testing.T, a *app) {
		reset := &group.LiveResetRequest{Offsets: a.at(5)}
		a.expect(nil, a.inTxn(1, 90))
		a.expect(group.ErrResetBlockedByTxn, reset)
		a.expect(group.ErrResetInProgress, a.inTxn(2, 92))
		a.expect(nil, a.inTxn(1, 91))
		a.g.EndTxn(1, true)
		a.expect(group.ErrResetInProgress, a.inTxn(1, 92))
		a.advance(time.Minute) // the user has abandoned the reset
		a.expect(nil, a.inTxn(1, 92))
		a.g.EndTxn(1, true)
		a.expect(group.ErrOffsetChanged,
			&group.LiveResetRequest{Offsets: a.at(5), Expected: map[group.TopicPartition]int64{{Topic: "t"}: 4}})
		a.has("0@92")
		a.expect(nil, reset)
		a.has("0@5")
	})
}

func TestLiveResetIsRejectedForUnsupportedGroups(t *testing.T) {
	joins := func(client, kind, protocol string) func(*app) {
		return func(a *app) {
			a.expect(nil, &group.JoinRequest{ClientID: client, ProtocolType: kind, Protocols: []group.Protocol{{Name: protocol}}})
		}
	}
	for why, prepare := range map[string]func(*app){
		"Kafka Streams":             joins("c", "consumer", "stream"),
		"Kafka Connect":             joins("c", "connect", "sessioned"),
		"connectors":                joins("connector-consumer-s3-0", "consumer", "range"),
		"not consumers":             joins("c", "sr", "v0"),
		"without joining the group": func(a *app) { a.expect(nil, a.commit(1)) },
		"without a member id": func(a *app) {
			a.join()
			a.expect(nil, &group.TxnCommitRequest{Generation: -1, Offsets: a.at(1)})
			a.reload()
		},
	} {
		a := newApp(t, "classic")
		prepare(a)
		d := a.g.Decide(a.now, 99, &group.LiveResetRequest{Offsets: a.at(5)})
		if d.Write != 0 || !strings.Contains(fmt.Sprint(d.Replies), why) {
			t.Errorf("%s: %+v", why, d)
		}
	}
}

func TestAssignmentAfterALiveResetWaitsForTheMembers(t *testing.T) {
	for way, waiting := range map[string]group.State{"classic": group.PreparingRebalance, "consumer": group.Assigning} {
		a := newApp(t, way)
		a.conf.InitialDelay = time.Second
		join := func(id string) {
			q := a.request(joining(id, "t"))
			if way == "classic" {
				q = &group.JoinRequest{
					MemberIDSuffix: id, ProtocolType: "consumer",
					Protocols: a.subscription(nil, nil, -1), SessionTimeout: time.Minute,
				}
			}
			a.send(q, func(group.Response, error) {})
			for range 2 {
				a.settle()
				a.advance(time.Second)
			}
		}
		join("a")
		join("b")
		a.expect(nil, &group.LiveResetRequest{Offsets: a.at(5)})
		for _, id := range []string{"a", "b"} {
			join(id)
			if got := a.g.State(); (got == waiting) != (id == "a") {
				t.Errorf("%s: %v after %s has rejoined", way, got, id)
			}
		}
	}
}

func TestMemberCannotKeepAPartitionThroughALiveReset(t *testing.T) {
	a := newApp(t, "classic")
	a.join()
	a.expect(nil, &group.LiveResetRequest{Offsets: a.at(5)})
	q := &group.JoinRequest{MemberIDSuffix: "x", ProtocolType: "consumer", SessionTimeout: time.Minute}
	for owned, want := range []error{group.ErrIllegalGeneration, nil} {
		q.Protocols = a.subscription([]string{"t"}, membership.Partitions{a.at(0)[0].TopicID: {int32(owned)}}, 1)
		j := a.expect(nil, q).(*group.JoinResponse)
		q.MemberID = j.MemberID
		a.expect(want, &group.SyncRequest{MemberID: j.MemberID, Generation: j.Generation})
	}
}
