package kctlapi

import (
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestDiskGrowthSpansAtLeastOneWindow(t *testing.T) {
	var g diskGrowth
	began := time.Now()
	// The disk loses a byte each second.
	for _, step := range []struct{ second, want int64 }{{0, 0}, {60, 0}, {120, 60}, {121, 61}, {170, 110}, {180, 60}} {
		dirs := []kctlmsg.LogDir{{Path: "/d", Usable: 1000 - step.second}}
		g.observe(began.Add(time.Duration(step.second)*time.Second), dirs)
		if d := dirs[0]; d.Grown != step.want || d.GrownInMs != 1000*step.want {
			t.Errorf("after %d s: %+v", step.second, d)
		}
	}
}

func TestDiskGrowthIgnoresSingleJump(t *testing.T) {
	var g diskGrowth
	for minute, usable := range []int64{900, 900, 900, 500, 500} {
		dirs := []kctlmsg.LogDir{{Path: "/d", Usable: usable}}
		g.observe(time.Unix(60*int64(minute), 0), dirs)
		if dirs[0].Grown != 0 {
			t.Errorf("after %d minutes: %+v", minute, dirs[0])
		}
	}
}
