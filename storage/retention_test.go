package storage

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestTrimToTheEndFreesTheNewestSegment(t *testing.T) {
	for _, full := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestHost(t, 1)
			r.o.Reserve = DiskReserve{MaxBytes: -1}
			lines := r.captureLogs()
			d, l := r.startWithRecords()
			mustAppend(t, l, fixture.BatchSpec{Idempotent: true, PID: 7})
			l.SetHighWatermark(81)
			stop := r.run(d)
			after(40 * time.Second) // the first round of retention is over
			used := func() int64 { total, free, _ := r.disk.Space("/"); return total - free }
			wait := small().FileDeleteDelay + unlinkInterval
			if full {
				r.disk.SetCapacity(used())
				_ = fill(l, 1)
				after(5 * time.Second)
				if !errors.As(l.CheckWritable(), new(*files.FullError)) {
					t.Errorf("on a full disk: %v", l.CheckWritable())
				}
				wait = time.Second
			}
			r.must(l.AdvanceStartOffset(81))
			after(wait)
			if l.Size() != 0 || used() > 1500 || l.CheckWritable() != nil {
				t.Errorf("full %v: log of %d bytes, %d on disk, %v", full, l.Size(), used(), l.CheckWritable())
			}
			stop()
			if !strings.Contains(lines.String(), `INFO msg="segments deleted" topic=orders partition=0 first_offset=0 last_offset=80`) {
				t.Error(lines)
			}
			r.powerLoss()
			if _, l = r.restartIntact(); l.Start() != 81 || len(l.Producers()) != 1 {
				t.Errorf("start %d, producers %v", l.Start(), l.Producers())
			}
		})
	}
}

func TestDeletionIsLoggedWithItsReason(t *testing.T) {
	for reason, set := range map[string]func(*commitlog.Config){
		"retention.ms=2000":    func(c *commitlog.Config) { c.RetentionAge = 2 * time.Second },
		"retention.bytes=5000": func(c *commitlog.Config) { c.RetentionBytes = 5000 },
	} {
		r := newTestHost(t, 1)
		lines, c := r.captureLogs(), small()
		_, l := r.startWithRecords()
		set(&c)
		l.SetConfig(c)
		later := time.Now().Add(time.Hour)
		r.must(l.ApplyRetention(later), l.ApplyRetention(later))
		if got := lines.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, reason) {
			t.Errorf("%s: %s", reason, got)
		}
	}
}
