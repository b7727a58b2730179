package kctlapi

import (
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/private"
)

func TestGrowthCoversAtLeastAWindow(t *testing.T) {
	var g diskGrowth
	began := time.Now()
	// The disk loses a byte each second.
	for _, step := range []struct{ second, want int64 }{{0, 0}, {50, 0}, {60, 60}, {61, 61}, {110, 110}, {120, 60}} {
		dirs := []private.Directory{{Path: "/d", Usable: 1000 - step.second}}
		g.observe(began.Add(time.Duration(step.second)*time.Second), dirs)
		if d := dirs[0]; d.Grown != step.want || d.GrownInMs != 1000*step.want {
			t.Errorf("after %d s: %+v", step.second, d)
		}
	}
}
