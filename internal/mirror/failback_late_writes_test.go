package mirror

import (
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestLateWritesAreWatchedAgainAfterCancelledFailback(t *testing.T) {
	r := newFailbackFixture(t, metadata.MirrorStateStopped) // it was cut over at the offsets 5, long before failbackTime
	r.apply(withState(r.mirror().NewAlterCommand(), r.mirror(), metadata.MirrorStateStopped))
	none := r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepBegin}).Checkpoint
	sent := kctlmsg.FailbackCheckpoint{Partition: 1, Source: 5, From: 6, To: 9}
	r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepSaveCheckpoint, Prev: none, Next: sent})
	r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepDone})
	if len(WatchedForLateWrites(r.mirror(), failbackTime)) != 0 {
		t.Error("the source is watched while its clients use it")
	}
	r.step(kctlmsg.FailbackRequest{Step: kctlmsg.FailbackStepCancel})
	watched := WatchedForLateWrites(r.mirror(), failbackTime.Add(LateWriteWindow))
	if len(watched) != 1 || len(WatchedForLateWrites(r.mirror(), failbackTime.Add(LateWriteWindow+time.Second))) != 0 {
		t.Fatal("the source is not watched for a day")
	}
	const kafkaEpoch = -maxStaleEpochs // far below this cluster's, as after a real cutover
	for end, want := range map[int64]int64{8: 0, 10: 2} {
		ends := []SourcePartitionOffsets{{HighWatermark: 5, Epoch: kafkaEpoch}, {HighWatermark: end, Epoch: kafkaEpoch}}
		if late := CountLateWrites(r.im, watched[0], ends); late != want {
			t.Errorf("the source ends at %d: %d late records, want %d", end, late, want)
		}
	}
}
