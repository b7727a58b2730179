package mirror

import (
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var failbackTime = time.UnixMilli(1e12)

// failbackFixture is a mirror whose topic t has two partitions, and was cut over with a freeze.
type failbackFixture struct{ *accessFixture }

func newFailbackFixture(t *testing.T, state metadata.MirrorState) failbackFixture {
	r, id := failbackFixture{newAccessFixture(t)}, uuid.UUID{1}
	r.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: id}})
	c := r.mirror().NewAlterCommand()
	c.With = []metadata.Command{metadata.CreateTopic{ID: id, Name: "t", Partitions: [][]metadata.BrokerID{{1}, {1}}}}
	c.Put = []metadata.MirrorTopic{{Name: "t", ID: id, State: state, Frozen: true, Ends: []int64{5, 5}}}
	r.apply(c)
	return r
}

func (r failbackFixture) try(q kctlmsg.FailbackRequest) (kctlmsg.FailbackState, error) {
	q.Name, q.Topics = "m", []string{"t"}
	c, err := TopicSelection{Image: r.im, Mirror: r.mirror()}.FailbackStep(q, failbackTime)
	if err != nil {
		return kctlmsg.FailbackState{}, err
	}
	if !c.IsEmpty() {
		r.apply(c)
	}
	return TopicSelection{Image: r.im, Mirror: r.mirror()}.FailbackState(q)
}

func (r failbackFixture) step(q kctlmsg.FailbackRequest) kctlmsg.FailbackPartition {
	r.t.Helper()
	state, err := r.try(q)
	if err != nil {
		r.t.Fatal(err)
	}
	partitions := state.Topics[0].Partitions
	return partitions[len(partitions)-1]
}

func (r failbackFixture) wantRejected(q kctlmsg.FailbackRequest, why string) {
	r.t.Helper()
	if _, err := r.try(q); err == nil || !strings.Contains(err.Error(), why) {
		r.t.Errorf("%s: %v, want %s", q.Step, err, why)
	}
}

func (r failbackFixture) ingest() *metadata.Ingest {
	t, _ := r.im.Topic("t")
	return t.Partitions[1].Ingest
}

func TestFailbackKeepsTopicReadOnlyAndSuspendsRetention(t *testing.T) {
	newFailbackFixture(t, metadata.MirrorStateMirroring).wantRejected(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepBegin},
		"still being mirrored")
	r := newFailbackFixture(t, metadata.MirrorStateStopped)
	for _, step := range []kctlmsg.FailbackStep{kctlmsg.FailbackStepUnfreeze, kctlmsg.FailbackStepDone} {
		r.wantRejected(kctlmsg.FailbackRequest{Step: step}, "is writable")
	}
	before := r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepRead}).LeaderEpoch
	for range 2 {
		epoch := r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepBegin}).LeaderEpoch
		if c := r.ingest(); epoch != before+1 || c == nil || c.Phase != metadata.IngestPhaseReadOnly || !c.HoldRetention {
			t.Fatalf("epoch %d after %d, role %+v", epoch, before, c)
		}
	}
	r.wantRejected(kctlmsg.FailbackRequest{Step: "sideways"}, "unknown `kctl mirror back` step")
	for _, step := range []kctlmsg.FailbackStep{kctlmsg.FailbackStepUnfreeze, kctlmsg.FailbackStepDone, kctlmsg.FailbackStepBegin} {
		r.step(kctlmsg.FailbackRequest{Step: step})
	}
	stored, _ := r.mirror().Topic("t")
	if c := r.ingest(); stored.State != metadata.MirrorStateRolledBack || stored.Frozen || c == nil || c.HoldRetention {
		t.Fatalf("%+v, role %+v", stored, c)
	}
	r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepCancel})
	if r.ingest() != nil {
		t.Fatalf("role %+v", r.ingest())
	}
}

func TestFailbackProgressIsUpdatedByCompareAndSwap(t *testing.T) {
	r := newFailbackFixture(t, metadata.MirrorStateStopped)
	none := r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepBegin}).Checkpoint
	first, second := kctlmsg.FailbackCheckpoint{Partition: 1, Source: 5, From: 5, To: 7}, kctlmsg.FailbackCheckpoint{Partition: 1, To: 9}
	store := func(prev, next kctlmsg.FailbackCheckpoint) kctlmsg.FailbackRequest {
		return kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepSaveCheckpoint, Prev: prev, Next: next}
	}
	for i, q := range []kctlmsg.FailbackRequest{store(none, first), store(none, first), store(none, second)} {
		if got := r.step(q).Checkpoint; got != first {
			t.Errorf("request %d leaves %+v", i, got)
		}
	}
	r.wantRejected(store(none, kctlmsg.FailbackCheckpoint{Partition: 2}), "an existing partition")
	r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepCancel})
	r.wantRejected(store(first, second), "cancelled")
	if got := r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepBegin}).Checkpoint; got != first {
		t.Errorf("a later run finds %+v", got)
	}
}
