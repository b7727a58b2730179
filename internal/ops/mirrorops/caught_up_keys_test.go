package mirrorops

import (
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestMirrorWithUncheckedKeysHasNotCaughtUp(t *testing.T) {
	for unchecked, want := range []bool{true, false} {
		m := mirrorIn(kctlmsg.MirrorStateMirroring)
		m.UncheckedPartitions = unchecked
		if got, err := CaughtUp(m, 1000, 0); got != want || err != nil {
			t.Errorf("with %d unchecked partitions: %v, %v", unchecked, got, err)
		}
	}
}
