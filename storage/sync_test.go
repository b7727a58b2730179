package storage

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// slowSyncs sets the time that each sync or write-back takes.
func (r *testHost) slowSyncs(segment, journal time.Duration) {
	r.f.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpSync && strings.HasSuffix(op.Path, files.SuffixLog) {
			time.Sleep(segment)
		} else if op.Kind == vfs.OpSync && strings.Contains(op.Path, "karst.journal") {
			time.Sleep(journal)
		}
		return nil
	})
}

func appendToEach(t *testing.T, logs []*commitlog.Log, bytes int) {
	t.Helper()
	for _, l := range logs {
		l.SetConfig(commitlog.DefaultConfig())
		mustAppend(t, l, fixture.BatchSpec{Size: bytes})
	}
}

func TestARequestedSyncOvertakesOtherLogs(t *testing.T) {
	for _, bytes := range []int{100, 2 * backlogBytes} {
		synctest.Test(t, func(t *testing.T) {
			r := newTestHost(t, 1)
			d := r.start()
			others, l := r.many(d, 10), r.logOfSize(d, clicks, 1<<30)
			defer r.run(d)()
			const step = 100 * time.Millisecond
			r.slowSyncs(step, 0)
			appendToEach(t, others, bytes)
			after(step / 4)
			r.fill(l, 1)
			after(r.o.FlushInterval/2 + step/4) // the flusher has queued l last
			d.RequestSync(l)
			after(2 * step)
			if l.SyncedEnd() != 1 {
				t.Errorf("the sync waits behind logs with %d bytes", bytes)
			}
		})
	}
}

func TestCatchUpIsThrottledUntilItsSyncBegins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.FlushInterval = 0 // the throttling must end without the flusher
		d := r.start()
		logs := r.many(d, 2)
		defer r.run(d)()
		r.slowSyncs(time.Second, 0)
		appendToEach(t, logs, catchUpBytes)
		if d.ShouldThrottleCatchUp(logs[1]) {
			t.Error("a pause on an idle disk")
		}
		d.RequestSync(logs[0])
		for _, want := range []bool{true, false} {
			after(700 * time.Millisecond)
			if got := d.ShouldThrottleCatchUp(logs[1]); got != want {
				t.Errorf("pauses: %t, want %t", got, want)
			}
		}
	})
}

func TestFsyncLogIsFlushedSoonRegardlessOfTheInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.FlushInterval = 0
		_, l, stop := r.runWithJournal(1 << 30)
		defer stop()
		r.fill(l, 1)
		after(fsyncFlushAfter)
		if l.SyncedEnd() != 2 {
			t.Errorf("synced up to %d", l.SyncedEnd())
		}
	})
}
