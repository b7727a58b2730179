package control_test

import (
	"errors"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/control"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestCutoverWaitsForSourceAndSurvivesControllerChange(t *testing.T) {
	r := newFixture(t).mirror()
	r.source.WithState(func(st *mirrortest.State) {
		st.Topics["t"].Partitions[0].Unstable = 1
		st.Groups["g"] = &mirrortest.Group{Offsets: map[string]int64{"t": 1}, Subscription: []string{"t"}}
	})
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover})
	r.awaitWaiting("a transaction that started at offset 2 is still open on the source")
	r.awaitWaiting("still has active members")

	r.stop()
	r.source.WithState(func(st *mirrortest.State) {
		st.Topics["t"].Partitions[0].Unstable = 0
		st.Topics["t"].Partitions[0].Write("d")
		st.Groups["g"] = &mirrortest.Group{Offsets: map[string]int64{"t": 4}}
	})
	r.start()
	r.awaitState(kctlmsg.MirrorStateStopped)
	if ends := r.status().Topics[0].Ends; len(ends) != 1 || ends[0] != 4 || r.CommittedOffset("g", "t") != 4 {
		t.Fatalf("the copy ended at %v with the group at %d, want 4 and 4", ends, r.CommittedOffset("g", "t"))
	}

	r.source.Write("t", 0, "late", "later")
	testkit.Eventually(t, "two late records", func() bool { return r.status().Topics[0].LateRecords == 2 })
}

func TestCutoverWaitsForRecordsAboveTheHighWatermark(t *testing.T) {
	r := newFixture(t).mirror()
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.OffsetForLeaderEpochResponse) {
		resp.Topics[0].Partitions[0].EndOffset++
	})
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover})
	r.awaitWaiting("are not fully replicated yet")
}

func TestCutoverTimesOutWithoutTheSource(t *testing.T) {
	r := newFixture(t).mirror()
	r.source.SetDown(true)
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover, TimeoutMs: 200})
	r.awaitState(kctlmsg.MirrorStateMirroring)
	r.source.Write("t", 0, "d")
	r.source.SetDown(false)
	r.AwaitCopied("t", 0, 4)
}

func TestFreezeWithoutPermissionIsRejectedImmediately(t *testing.T) {
	r := newFixture(t).mirror()
	r.deny(kmsg.ACLOperationAlterConfigs)
	_, err := r.try(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover, Freeze: true})
	r.wantRejection(err, "needs AlterConfigs on topic t")
	if state := r.status().State; state != kctlmsg.MirrorStateMirroring {
		t.Errorf("the mirror is %s", state)
	}
}

func TestCancelledFreezeRestoresTheSettingsOfTheSource(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		settings map[string]string
		oldKafka bool // it does not support IncrementalAlterConfigs
	}{
		"limit of its own": {settings: map[string]string{mirror.MaxMessageBytes: "5000"}},
		"no limit":         {settings: map[string]string{"retention.ms": "-1"}},
		"Kafka 2.2":        {settings: map[string]string{"retention.ms": "-1"}, oldKafka: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			r.source.WithState(func(st *mirrortest.State) {
				st.Topics["t"].Settings = maps.Clone(c.settings)
				if c.oldKafka {
					delete(st.Versions, kmsg.IncrementalAlterConfigs)
				}
				// Without a coordinator at the source, the cutover stops in the step after the
				// freeze.
				st.AddTopic(metadata.OffsetsTopic, 1).Partitions[0].Leader = -1
			})
			r.mirror().change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover, Freeze: true})
			r.awaitWaiting("has no leader, so the groups stored in it cannot be listed")
			frozen := maps.Clone(c.settings)
			frozen[mirror.MaxMessageBytes] = mirror.FrozenMaxMessageBytes
			r.awaitSourceSettings(frozen)
			if r.setting(mirror.MaxMessageBytes) == mirror.FrozenMaxMessageBytes {
				t.Error("the freeze was copied")
			}

			r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCancel})
			r.awaitSourceSettings(c.settings)
			testkit.Eventually(t, "the thaw to be recorded", func() bool { return !r.TopicSelection().Topics[0].Frozen })
		})
	}
}

func TestCutoverIncludesTopicAddedByConcurrentPoll(t *testing.T) {
	r := newFixture(t).mirror()
	before, _ := metadata.MirrorsOf(r.Quorum.Image()).Get(mirrortest.MirrorName)
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("new", 1).Partitions[0].Write("x") })
	r.AwaitCopied("new", 0, 1)
	q := kctlmsg.ChangeMirrorRequest{Name: mirrortest.MirrorName, Action: kctlmsg.MirrorActionCutover}
	if resp, err := control.Cutover(r.service, t.Context(), q, before); err != nil || len(resp.Topics) != 2 {
		t.Errorf("the cut-over covers %v: %v", resp.Topics, err)
	}
}

func TestHiddenTopicIsNotTreatedAsDeleted(t *testing.T) {
	r := newFixture(t).mirror()
	r.source.WithPartition("t", 0, func(p *mirrortest.Partition) { p.Truncate(1) })
	r.AwaitFailed("t", 0)
	r.deny(kmsg.ACLOperationDescribe)
	_, err := r.try(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionRecover})
	r.wantRejection(err, "needs Describe")
	if err := errors.Join(r.Cluster.DeleteTopics(t.Context(), []uuid.UUID{r.TopicSelection().Topics[0].ID})...); err != nil {
		t.Fatal(err)
	}
	notes := r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionResume}).Notes
	if !mentions(notes, "needs Describe") || len(r.TopicSelection().Topics) != 1 {
		t.Errorf("the mirror has %d topics, and says %+v", len(r.TopicSelection().Topics), notes)
	}
}

func TestFreezeThatWasLiftedAtTheSourceIsNotReported(t *testing.T) {
	r := newFixture(t).mirror()
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover, Freeze: true})
	r.awaitState(kctlmsg.MirrorStateStopped)
	r.stop()
	warns := func() bool {
		planned := r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionDelete, DryRun: true})
		return mentions(planned.Notes, "frozen")
	}
	if !warns() {
		t.Error("the deletion does not name the freeze")
	}
	r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Settings[mirror.MaxMessageBytes] = "5000" })
	testkit.Eventually(t, "the deletion to name no freeze", func() bool { return !warns() })
	r.start()
	testkit.Eventually(t, "the status to name no freeze", func() bool { return !r.status().Topics[0].Frozen })
}
