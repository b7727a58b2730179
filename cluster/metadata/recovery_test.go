package metadata

import (
	"bytes"
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestRecoveryRaisesAllEpochsAndProducerIDs(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		im := EmptyImage()
		for range rapid.IntRange(1, 60).Draw(t, "commands") {
			im, _, _ = im.Apply(im.Index()+1, genCommand(t))
		}
		if _, err := im.AfterRecovery(math.MaxInt32); err == nil {
			t.Fatal("the leader epochs overflow")
		}
		next, err := im.AfterRecovery(MinRecoveryEpochJump)
		var b bytes.Buffer
		if err == nil {
			err = next.WriteSnapshot(&b)
		}
		if err == nil {
			next, err = ReadSnapshot(&b)
		}
		if err != nil || im.Checksum() != sumOfAll(im) || next.NextProducerID() < im.NextProducerID()+1e9 {
			t.Fatalf("the old image has changed, or producer ids come again: %v", err)
		}
		for before := range im.Topics() {
			after, _ := next.TopicByID(before.ID)
			for i, p := range after.Partitions {
				if p.LeaderEpoch < before.Partitions[i].LeaderEpoch+MinRecoveryEpochJump {
					t.Fatalf("%s-%d has epoch %d", after.Name, i, p.LeaderEpoch)
				}
			}
		}
	})
}

func TestRepeatedRecoveriesGetDifferentEpochJumps(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, age := range []time.Duration{time.Second, time.Hour, year, 4 * year} {
		first, second := RecoveryEpochJump(age, 0.9), RecoveryEpochJump(age+5*time.Minute, 0.1)
		if first < MinRecoveryEpochJump || second < first+100 || second > MaxSourceEpoch/15 {
			t.Errorf("after %s: %d, and five minutes later %d", age, first, second)
		}
	}
	for _, wrong := range []time.Duration{-50 * year, 0, 100 * year} {
		if a, b := RecoveryEpochJump(wrong, 0), RecoveryEpochJump(wrong, 1); a != MinRecoveryEpochJump || b == a || b > MaxSourceEpoch/100 {
			t.Errorf("with an age of %s: from %d to %d", wrong, a, b)
		}
	}
}
