package kctlapi

import (
	"testing"
	"time"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestSyncDelayPeriodRestartsAfterGapOrCatchUp(t *testing.T) {
	var s syncDelays
	for _, step := range []struct {
		why                                string
		second, overdueMs, written, copied int64
		want                               kctlmsg.SyncDelay
	}{
		{"within the grace", 0, 900, 0, 0, kctlmsg.SyncDelay{}},
		{"it begins", 10, 8000, 100, 0, kctlmsg.SyncDelay{OverdueMs: 8000}},
		{"it goes on", 40, 2000, 200, 10, kctlmsg.SyncDelay{OverdueMs: 2000, ForMs: 30_000}},
		{"a topic is deleted", 45, 2000, 100, 10, kctlmsg.SyncDelay{OverdueMs: 2000, ForMs: 35_000}},
		{"it ends", 50, 0, 200, 10, kctlmsg.SyncDelay{}},
		{"the next burst", 60, 2000, 300, 10, kctlmsg.SyncDelay{OverdueMs: 2000}},
		{"nobody has looked", 600, 2000, 400, 10, kctlmsg.SyncDelay{OverdueMs: 2000}},
		{"a replica catches up", 610, 2000, 500, 90, kctlmsg.SyncDelay{OverdueMs: 2000, AfterCopy: true}},
		{"the disk follows", 620, 2000, 500, 90, kctlmsg.SyncDelay{OverdueMs: 2000, ForMs: 10_000, AfterCopy: true}},
		{"a quick copy", 630, 0, 600, 190, kctlmsg.SyncDelay{}},
		{"it becomes overdue", 633, 2000, 601, 190, kctlmsg.SyncDelay{OverdueMs: 2000, AfterCopy: true}},
		{"it is synced", 640, 0, 602, 190, kctlmsg.SyncDelay{}},
		{"a later burst", 650, 2000, 700, 190, kctlmsg.SyncDelay{OverdueMs: 2000}},
	} {
		dirs := []kctlmsg.LogDir{{Path: "/late"}, {Path: "/other"}}
		overdue := map[string]time.Duration{"/late": time.Duration(step.overdueMs) * time.Millisecond}
		s.observe(syncReading{time.Unix(step.second, 0), overdue, step.written, step.copied}, dirs)
		if *dirs[0].Syncs != step.want || *dirs[1].Syncs != (kctlmsg.SyncDelay{}) {
			t.Errorf("%s: %+v and %+v", step.why, dirs[0].Syncs, dirs[1].Syncs)
		}
	}
}
