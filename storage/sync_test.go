package storage

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

func TestSyncOvertakesAnotherLogsBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1)
		d := r.start()
		behind, other := r.logOfSize(d, orders, 1<<30), r.logOfSize(d, clicks, 1<<30)
		defer r.run(d)()
		const step = 100 * time.Millisecond
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.Sync && strings.HasSuffix(op.Path, files.SuffixLog) {
				time.Sleep(step)
			}
			return nil
		})
		mustAppend(t, behind, fixture.Spec{Size: 2 * syncStepBytes}) // three steps
		after(step / 2)
		mustAppend(t, other, fixture.Spec{Size: syncStepBytes / 2})
		after(r.o.FlushInterval/2 + 2*step)
		if behind.SyncedEnd() != 0 || other.SyncedEnd() != 1 {
			t.Errorf("after two steps the logs are synced up to %d and %d, want 0 and 1", behind.SyncedEnd(), other.SyncedEnd())
		}
		after(2 * step)
		if behind.SyncedEnd() != 1 {
			t.Error("the backlog is not synced after four steps")
		}
	})
}
