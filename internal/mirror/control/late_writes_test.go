package control_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror/internal/mirrortest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var wholeCutover = kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover}

// newStoppedFixture has a mirror that still copies the topic u, and has stopped mirroring t.
func newStoppedFixture(t *testing.T, by kctlmsg.MirrorAction) *fixture {
	r := newFixture(t)
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("u", 1).Partitions[0].Write("a") })
	r.mirror().change(kctlmsg.ChangeMirrorRequest{Action: by, Topics: []string{"t"}})
	testkit.Eventually(t, "the end of t's copy", func() bool { return r.status().Topics[0].State == kctlmsg.MirrorStateStopped })
	return r
}

func (r *fixture) writeLate() {
	r.source.WithState(func(st *mirrortest.State) { st.Topics["t"].Partitions[0].Write("d", "e") })
}

func TestStoppedTopicWithLateRecordsIsNotCutOver(t *testing.T) {
	t.Parallel()
	for _, by := range []kctlmsg.MirrorAction{kctlmsg.MirrorActionFailover, kctlmsg.MirrorActionCutover} {
		t.Run(string(by), func(t *testing.T) {
			r := newStoppedFixture(t, by)
			r.writeLate()
			for _, topics := range [][]string{nil, {"t"}} {
				_, err := r.try(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionCutover, Topics: topics})
				r.wantRejection(err, "end offsets have advanced by 2")
			}
			testkit.Eventually(t, "two late records", func() bool { return r.status().Topics[0].LateRecords == 2 })
			if _, err := r.alterSetting("topics.exclude", "t"); err != nil {
				t.Fatal(err)
			}
			r.change(wholeCutover)
			r.awaitState(kctlmsg.MirrorStateStopped)
		})
	}
}

// The source now mirrors this cluster, and the broker that lists its topics is cut off.
func TestReverseMirroredRecordsAreNotLateWritesDespiteStaleMetadata(t *testing.T) {
	r := newStoppedFixture(t, kctlmsg.MirrorActionCutover)
	mirrortest.InterceptResponses(r.source, func(_ int32, resp *kmsg.MetadataResponse) {
		for _, topic := range resp.Topics {
			for i := range topic.Partitions {
				topic.Partitions[i].LeaderEpoch = 0
			}
		}
	})
	local, _ := r.Quorum.Image().Topic("t")
	r.source.WithPartition("t", 0, func(p *mirrortest.Partition) {
		p.Epoch = int32(local.Partitions[0].LeaderEpoch) + 1
		p.Write("d", "e")
	})
	r.change(wholeCutover)
	r.awaitState(kctlmsg.MirrorStateStopped)
	if late := r.status().Topics[0].LateRecords; late != 0 {
		t.Errorf("%d records are late", late)
	}
}

func TestLateWritesToStoppedTopicBlockCutover(t *testing.T) {
	r := newStoppedFixture(t, kctlmsg.MirrorActionFailover)
	r.source.WithState(func(st *mirrortest.State) { st.Topics["u"].Partitions[0].Unstable = 1 })
	r.wantNotes(r.change(wholeCutover).Notes, "topic t was already failed over")
	r.writeLate()
	r.source.WithState(func(st *mirrortest.State) { st.Topics["u"].Partitions[0].Unstable = 0 })
	r.awaitWaiting("end offsets have advanced by 2")
}

func TestStoppedTopicThatWasReplacedOrDeletedIsNotCutOver(t *testing.T) {
	r := newStoppedFixture(t, kctlmsg.MirrorActionFailover)
	r.source.WithState(func(st *mirrortest.State) { st.AddTopic("t", 1).Partitions[0].Write("x") })
	_, err := r.try(wholeCutover)
	r.wantRejection(err, "deleted and recreated")
	local, _ := r.Quorum.Image().Topic("t")
	r.Propose(metadata.DeleteTopic{ID: local.ID})
	_, err = r.try(wholeCutover)
	r.wantRejection(err, "topic t is not mirrored")
	r.change(kctlmsg.ChangeMirrorRequest{Action: kctlmsg.MirrorActionResume})
	r.change(wholeCutover)
	r.awaitState(kctlmsg.MirrorStateStopped)
}
