package storage

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

func TestShortLivedLogsShareManifestWritesInALargeDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		d := r.start()
		c := small()
		c.FileDeleteDelay = 0
		var others []OpenLogRequest
		for i := range largeManifest + 1 {
			tp := files.TopicPartition{Topic: fmt.Sprintf("%c%d", 'a'+i%26, i)}
			others = append(others, OpenLogRequest{TopicPartition: tp, TopicID: r.id(200), Config: c})
		}
		r.must(d.OpenAll(t.Context(), others, func(_ files.TopicPartition, _ *commitlog.Log, err error) { r.must(err) }))
		defer r.run(d)()
		r.f.RecordOps(vfs.OpRename)
		for i := range byte(40) {
			l, err := d.Open(orders, r.id(1+i), c)
			r.must(err)
			r.fill(l, 1)
			after(190 * time.Millisecond)
			found := d.Describe()[0].Logs
			if len(found) != len(others)+1 || !slices.IsSortedFunc(found, func(a, b LogInfo) int { return a.Compare(b.TopicPartition) }) {
				t.Fatalf("the list of %d logs is wrong", len(found))
			}
			r.must(d.DeleteLog(orders))
		}
		after(largeUnlinkDelay)
		ops := fmt.Sprint(r.f.RecordedOps())
		n := strings.Count(ops, dirstate.ManifestFile+files.SuffixTmp) + strings.Count(ops, "offset-checkpoint"+files.SuffixTmp)
		if left := len(r.names("/d")) - len(others); n > 6 || left > 0 {
			t.Errorf("%d files with all logs were written, and %d deleted logs are left", n, left)
		}
	})
}

func TestUnlinkedLogIsNotReportedMissingAfterPowerLoss(t *testing.T) {
	for _, delay := range []time.Duration{0, 7 * time.Second} { // before and after the periodic write
		synctest.Test(t, func(t *testing.T) {
			r := newTestHost(t, 1)
			d := r.start()
			c := small()
			c.FileDeleteDelay = delay
			_, err := d.Open(orders, r.id(1), c)
			r.must(err)
			stop := r.run(d)
			r.must(d.DeleteLog(orders))
			after(delay)
			stop()
			r.must(r.disk.SyncDir("/d"))
			r.powerLoss()
			state, err := dirstate.Read(r.disk, "/d")
			r.must(err)
			if len(state.MissingPartitionDirs())+len(r.names("/d")) > 0 {
				t.Errorf("delay %v: missing %v, left %v", delay, state.MissingPartitionDirs(), r.names("/d"))
			}
		})
	}
}

// Any checkpoints may have been written before the deletion, and any others after it.
func TestReusedNameHasNoStaleCheckpointAfterPowerLoss(t *testing.T) {
	for n := range 1 << 7 {
		r := newTestHost(t, uint64(n))
		d := r.start()
		advance := func(l *commitlog.Log, kinds int) {
			r.fill(l, 5)
			l.SetHighWatermark(5)
			r.must(l.AdvanceStartOffset(4))
			r.must(l.Sync())
			for kind := range dirstate.NumCheckpointKinds {
				if kinds&(1<<kind) != 0 {
					r.must(d.dirs[0].checkpoints.write(kind))
				}
			}
		}
		advance(r.log(d, orders, 1), n&7)
		r.must(d.DeleteLog(orders))
		if n>>6 == 1 {
			r.kill()
			d = r.start()
		}
		advance(r.log(d, clicks, 3), n>>3&7)
		l := r.log(d, orders, 2)
		r.fill(l, 2)
		r.must(l.Sync())
		r.powerLoss()
		state, err := dirstate.Read(r.disk, "/d")
		r.must(err)
		if got := state.CheckpointOffsets(orders); got != dirstate.NoCheckpointOffsets() {
			t.Fatalf("case %07b: the new log inherits %v", n, got)
		}
		r.expectOffsets(r.log(r.start(), orders, 2), 0, 2)
	}
}
