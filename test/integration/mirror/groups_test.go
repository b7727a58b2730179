package mirror_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

var tenValues = strings.Split("0123456789", "")

// commitAt commits for partition 0, as a tool does.
func (s *site) commitAt(group, topic string, at int64) {
	s.T.Helper()
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: at, LeaderEpoch: 0, Metadata: fmt.Sprint("at ", at)})
	ctx := s.Ctx()
	s.Eventually(func() error { return s.Admin.CommitAllOffsets(ctx, group, offsets) })
}

// committedOffset returns a group's offset in partition 0; its At is -1 if there is none.
func (s *site) committedOffset(group, topic string) (o kadm.Offset) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		all, err := groupoffsets.Fetch(ctx, s.Admin, group)
		found, ok := all.Lookup(topic, 0)
		o = found.Offset
		if !ok {
			o.At = -1
		}
		return cmp.Or(err, found.Err)
	})
	return o
}

func (s *site) awaitCommittedOffset(group, topic string, want int64) (o kadm.Offset) {
	s.T.Helper()
	s.Eventually(func() error {
		if o = s.committedOffset(group, topic); o.At != want {
			return fmt.Errorf("group %s is at %d, want %d", group, o.At, want)
		}
		return nil
	})
	return o
}

func (s *site) wantCommittedOffset(group, topic string, want int64) {
	s.T.Helper()
	if got := s.committedOffset(group, topic).At; got != want {
		s.T.Fatalf("group %s is at %d, want %d", group, got, want)
	}
}

// awaitGroupRound returns once a complete round of group mirroring has seen all earlier changes at
// the source. The round that mirrors the first commit may have read other groups earlier, and the
// last round may still be writing.
func (s *site) awaitGroupRound(from *site, topic string) {
	s.T.Helper()
	for at := int64(1); at <= 3; at++ {
		from.commitAt("witness", topic, at)
		s.awaitCommittedOffset("witness", topic, at)
	}
}

// member joins a group and reads n records, whose values it returns. It does not commit
// automatically.
func (s *site) member(group, topic string, n int, opts ...kgo.Opt) (c *kgo.Client, values string) {
	s.T.Helper()
	c = s.NewClient(append(opts, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())...)
	return c, s.pollValues(c, n)
}

func (s *site) pollValues(c *kgo.Client, n int) (values string) {
	s.T.Helper()
	for ctx := s.Ctx(); len(values) < n; s.Must(ctx.Err()) {
		c.PollRecords(ctx, n-len(values)).EachRecord(func(r *kgo.Record) { values += string(r.Value) })
	}
	return values
}

func (s *site) awaitNoMembers(group string) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		listed, err := s.Admin.ListGroups(ctx)
		if state := listed[group].State; err != nil || state != "Empty" {
			return fmt.Errorf("group %s is %q: %v", group, state, err)
		}
		return nil
	})
}

func notesMention(notes []kctlmsg.MirrorNote, group, text string) bool {
	return slices.ContainsFunc(notes, func(n kctlmsg.MirrorNote) bool {
		return n.Group == group && strings.Contains(n.Text, text)
	})
}

func TestGroupOffsetsAreMirroredExceptForLocalConsumers(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("t", 1), testcluster.WithTopic("other", 1), testcluster.WithTopic("private", 1))
	here := startSite(t, 3, testcluster.WithSettings("offsets.topic.num.partitions=3"),
		testcluster.WithSettings("group.initial.rebalance.delay.ms=0"))
	old.Produce("t", 0, tenValues...)
	old.Produce("other", 0, tenValues...)
	for _, group := range []string{"a", "b", "c", "moved", "test-1"} { // on every coordinator
		old.commitAt(group, "t", 4)
	}
	old.commitAt("a", "private", 0)
	old.commitAt("ahead", "t", 12)
	here.create("old", old, "topics.exclude=private", "groups.exclude=test-.*")
	for _, group := range []string{"a", "b", "c", "moved"} {
		if o := here.awaitCommittedOffset(group, "t", 4); o.Metadata != "at 4" || o.LeaderEpoch != 0 {
			t.Errorf("group %s has %+v", group, o)
		}
	}

	here.awaitCommittedOffset("ahead", "t", 10)
	old.Produce("t", 0, "x", "y", "z")
	here.awaitCommittedOffset("ahead", "t", 12)

	// A paused mirror sees no changes, and new settings clear its record of what it has seen.
	here.change("old", kctlmsg.MirrorActionPause)
	old.commitAt("a", "t", 1)
	here.Must(here.try(kctlmsg.ChangeMirrorRequest{
		Name: "old", Action: kctlmsg.MirrorActionAlter, Settings: testcluster.ParseSettings("groups.exclude=test-.*,nobody"),
	}).Err())
	here.change("old", kctlmsg.MirrorActionResume)
	here.awaitCommittedOffset("a", "t", 1)

	reader, values := here.member("moved", "t", 4)
	if values != "4567" {
		t.Fatalf("the group goes on with %q", values)
	}
	here.Eventually(func() error { return reader.CommitUncommittedOffsets(here.Ctx()) })
	old.commitAt("moved", "t", 2)
	here.awaitGroupRound(old, "other")
	here.wantCommittedOffset("moved", "t", 8)
	reader.Close()
	here.awaitNoMembers("moved")
	here.awaitGroupRound(old, "other")
	here.wantCommittedOffset("moved", "t", 8)
	here.await("old", "a note", func(m kctlmsg.Mirror) bool { return notesMention(m.Skipped, "moved", "stays at offset 8") })

	old.commitAt("b", "t", 6) // the final round must mirror it
	here.change("old", kctlmsg.MirrorActionCutover, "t")
	here.await("old", "the advice", func(m kctlmsg.Mirror) bool { return notesMention(m.Waiting, "moved", "start them") })
	here.member("moved", "t", 1)
	here.await("old", "the cut-over", func(m kctlmsg.Mirror) bool { return topicOf(m, "t").State == kctlmsg.MirrorStateStopped })
	here.wantCommittedOffset("b", "t", 6)
	here.wantCommittedOffset("moved", "t", 8)
	old.commitAt("b", "t", 9)
	here.awaitGroupRound(old, "other")
	here.wantCommittedOffset("b", "t", 6)
	here.wantCommittedOffset("test-1", "t", -1)
	here.wantCommittedOffset("a", "private", -1)
}

func TestMirrorHasCaughtUpOnlyWithTheOffsetsOfItsGroups(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, append(smallGroupTopics, testcluster.WithTopic("t", 1))...)
	hourly := testcluster.WithSettings("mirror.metadata.refresh.interval.ms=3600000")
	here := startSite(t, 1, append(smallGroupTopics, hourly)...)
	old.Produce("t", 0, tenValues...)
	old.commitAt("app", "t", 4)
	old.commitAt("ahead", "t", 12)
	wantOffsets := func() {
		t.Helper()
		here.await("old", "the mirror to catch up", func(m kctlmsg.Mirror) bool {
			done, _ := mirrorops.CaughtUp(m, 0, 0)
			return done
		})
		here.wantCommittedOffset("app", "t", 4)
		here.wantCommittedOffset("ahead", "t", 10)
	}
	here.create("old", old)
	wantOffsets()
	here.change("old", kctlmsg.MirrorActionFailover, "t")
	here.deleteTopic("t")
	here.change("old", kctlmsg.MirrorActionResume)
	wantOffsets()
}

// untilAccepted sends a request to the site's only broker, since franz-go does not route them all.
func (s *site) untilAccepted(req kmsg.Request, code func(kmsg.Response) int16) {
	s.T.Helper()
	ctx := s.Ctx()
	s.Eventually(func() error {
		resp, err := s.Client.SeedBrokers()[0].Request(ctx, req)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(code(resp))
	})
}

// streamsBeat joins the streams group "streams" with epoch 0, and leaves it with -1.
func (s *site) streamsBeat(epoch int32) {
	s.T.Helper()
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = "streams", "member", epoch
	if epoch == 0 {
		req.ProcessID, req.RebalanceTimeoutMillis = new("process"), 600_000
		req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
		req.Topology = &kmsg.StreamsGroupHeartbeatRequestTopology{
			Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
				{SubtopologyID: "0", SourceTopics: []string{"t"}},
			},
		}
	}
	s.untilAccepted(req, func(r kmsg.Response) int16 { return r.(*kmsg.StreamsGroupHeartbeatResponse).ErrorCode })
}

func (s *site) startShareGroupAt(group, topic string, at int64) {
	s.T.Helper()
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: at}}},
	}}
	s.untilAccepted(req, func(r kmsg.Response) int16 { return r.(*kmsg.AlterShareGroupOffsetsResponse).ErrorCode })
}

// consumerBeat joins the group "consumer" of the new protocol with epoch 0, and leaves it with -1.
func (s *site) consumerBeat(epoch int32) {
	s.T.Helper()
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = "consumer", "member", epoch
	if epoch == 0 {
		req.RebalanceTimeoutMillis, req.SubscribedTopicNames = 600_000, []string{"t"}
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	s.untilAccepted(req, func(r kmsg.Response) int16 { return r.(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode })
}

// shareBeat joins the share group "share" with epoch 0, and leaves it with -1.
func (s *site) shareBeat(epoch int32) {
	s.T.Helper()
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID, req.MemberID, req.MemberEpoch = "share", "member", epoch
	if epoch == 0 {
		req.SubscribedTopicNames = []string{"t"}
	}
	s.untilAccepted(req, func(r kmsg.Response) int16 { return r.(*kmsg.ShareGroupHeartbeatResponse).ErrorCode })
}

func TestCutoverWaitsForGroupsOfEveryType(t *testing.T) {
	testkit.SlowParallel(t)
	small := testcluster.WithSettings("share.coordinator.state.topic.num.partitions=1")
	prompt := testcluster.WithSettings("group.initial.rebalance.delay.ms=0")
	// The members below send no heartbeats.
	patient := []testcluster.Option{small, prompt}
	for _, kind := range []string{"consumer", "share", "streams"} {
		patient = append(patient, testcluster.WithSettings("group."+kind+".session.timeout.ms=60000"))
	}
	old := startSite(t, 1, append(patient, testcluster.WithTopic("t", 1), testcluster.WithTopic("other", 1))...)
	here := startSite(t, 1, small, prompt, testcluster.WithSettings("group.share.min.heartbeat.interval.ms=100"),
		testcluster.WithSettings("group.share.heartbeat.interval.ms=100"))
	old.Produce("t", 0, tenValues...)
	old.Produce("other", 0, "x")
	classic, _ := old.member("classic", "t", 3)
	old.member("elsewhere", "other", 1)
	old.member("excluded", "t", 1)
	old.startShareGroupAt("share", "t", 7)
	for _, beat := range []func(int32){old.consumerBeat, old.streamsBeat, old.shareBeat} {
		beat(0)
	}
	here.create("old", old, "topics.include=t", "groups.exclude=excluded")
	here.change("old", kctlmsg.MirrorActionCutover)
	m := here.await("old", "four groups", func(m kctlmsg.Mirror) bool {
		return !slices.ContainsFunc([]string{"classic", "consumer", "streams", "share"}, func(group string) bool {
			return !notesMention(m.Waiting, group, "still has active members")
		})
	})
	if notesMention(m.Waiting, "elsewhere", "") || notesMention(m.Waiting, "excluded", "") {
		t.Errorf("it waits for %v", m.Waiting)
	}

	old.consumerBeat(-1)
	old.commitAt("consumer", "t", 5)
	old.streamsBeat(-1)
	old.commitAt("streams", "t", 6)
	old.shareBeat(-1)
	old.startShareGroupAt("share", "t", 8)
	old.Eventually(func() error { return classic.CommitUncommittedOffsets(old.Ctx()) })
	classic.Close()
	here.awaitState("old", kctlmsg.MirrorStateStopped)

	here.wantCommittedOffset("consumer", "t", 5)
	here.wantCommittedOffset("streams", "t", 6)
	here.Produce("t", 0, "n")
	if _, values := here.member("classic", "t", 8); values != "3456789n" {
		t.Errorf("the classic group goes on with %q", values)
	}
	if values := here.pollValues(here.NewClient(kgo.ShareGroup("share"), kgo.ConsumeTopics("t")), 3); values != "89n" {
		t.Errorf("the share group goes on with %q", values)
	}
}

func TestCutoverWaitsForAnOffsetThatCannotBeMirrored(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("t", 1))
	here := startSite(t, 1, testcluster.WithSettings("offset.metadata.max.bytes=2"))
	old.Produce("t", 0, "a")
	old.commitAt("wordy", "t", 1)
	here.create("old", old)
	here.change("old", kctlmsg.MirrorActionCutover)
	here.await("old", "the refusal", func(m kctlmsg.Mirror) bool {
		return notesMention(m.Waiting, "wordy", "increase offset.metadata.max.bytes")
	})
	_, err := old.Admin.DeleteGroup(old.Ctx(), "wordy")
	old.Must(err)
	here.awaitState("old", kctlmsg.MirrorStateStopped)
}

func TestCutoverWaitsForAGroupThatReadsAnotherLocalTopic(t *testing.T) {
	testkit.SlowParallel(t)
	old := startSite(t, 1, testcluster.WithTopic("t", 1))
	here := startSite(t, 1, testcluster.WithTopic("moved", 1), testcluster.WithSettings("group.initial.rebalance.delay.ms=0"))
	here.Produce("moved", 0, "m")
	reader, _ := here.member("both", "moved", 1)
	old.Produce("t", 0, tenValues...)
	old.commitAt("both", "t", 4)
	here.create("old", old)
	here.change("old", kctlmsg.MirrorActionCutover)
	m := here.await("old", "the outcome", func(m kctlmsg.Mirror) bool {
		return m.State == kctlmsg.MirrorStateStopped || notesMention(m.Waiting, "both", "stop its consumers in this cluster")
	})
	if m.State == kctlmsg.MirrorStateStopped {
		t.Fatal("the cut-over has ended without the group's offset")
	}
	reader.Close()
	here.awaitState("old", kctlmsg.MirrorStateStopped)
	here.wantCommittedOffset("both", "t", 4)
}
