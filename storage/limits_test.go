package storage

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
)

// A change of karst.disk.stall.ms applies while the directories are in use.
func TestStallTimeoutIsChangedAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1) // stall detection is disabled at first
		d := r.start()
		l := r.log(d, orders, 1)
		stop := r.run(d)
		open := make(chan struct{})
		r.f.SetHook(func(op vfs.Op) *vfs.Fault {
			if op.Kind == vfs.OpWrite && op.Path == join("/d", orders.String(), files.SegmentName(0)+files.SuffixLog) {
				<-open
			}
			return nil
		})
		var wg sync.WaitGroup
		wg.Go(func() { _ = fill(l, 1) })
		after(8 * time.Second)
		if len(d.Problems()) != 0 {
			t.Fatal("stalled without a limit")
		}
		d.SetLimits(DirsLimits{StallTimeout: time.Hour})
		after(6 * time.Second)
		if len(d.Problems()) != 0 {
			t.Fatal("stalled before the limit")
		}
		d.SetLimits(DirsLimits{StallTimeout: 10 * time.Second})
		after(4 * time.Second)
		var stall *files.StallError
		if err := l.CheckWritable(); !errors.As(err, &stall) || stall.After != 10*time.Second {
			t.Errorf("not stalled: %v", err)
		}
		stop()
		r.close(d)
		close(open)
		wg.Wait()
	})
}

// A change of karst.disk.reserve applies while the directories are in use: appends are rejected at
// the new reserve, and accepted again when it is lowered.
func TestDiskReserveIsChangedAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.disk.SetCapacity(100 << 20)
		d := r.start()
		l := r.log(d, orders, 1)
		stop := r.run(d)
		r.fill(l, 1)
		d.SetLimits(DirsLimits{Reserve: DiskReserve{MaxBytes: 100 << 20}})
		after(3 * time.Second)
		var full *files.FullError
		if err := fill(l, 1); !errors.As(err, &full) {
			t.Errorf("append within the reserve: %v", err)
		}
		d.SetLimits(DirsLimits{Reserve: DiskReserve{MaxBytes: -1}})
		after(3 * time.Second)
		r.fill(l, 1)
		stop()
		r.close(d)
	})
}

// A change of karst.flush.interval.ms also applies to records that were written before it.
func TestFlushIntervalIsChangedAtRunTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTestHost(t, 1)
		r.o.FlushInterval = 0
		d := r.start()
		l := r.log(d, orders, 1)
		stop := r.run(d)
		r.fill(l, 3)
		after(time.Minute)
		if l.SyncedEnd() != 0 {
			t.Fatalf("synced to %d without an interval", l.SyncedEnd())
		}
		d.SetLimits(DirsLimits{FlushInterval: time.Second})
		after(11 * time.Second)
		if l.SyncedEnd() != 3 {
			t.Errorf("synced to %d", l.SyncedEnd())
		}
		d.SetLimits(DirsLimits{})
		r.fill(l, 3)
		after(time.Minute)
		if l.SyncedEnd() != 3 {
			t.Errorf("synced to %d though the interval was taken back", l.SyncedEnd())
		}
		stop()
		r.close(d)
	})
}

// A change of cordoned.log.dirs applies while the directories are in use.
func TestDirectoriesAreCordonedAtRunTime(t *testing.T) {
	r := newTestHost(t, 1, "/a", "/b")
	d := r.start()
	d.SetLimits(DirsLimits{Cordoned: []string{"/a"}})
	for i := range 4 {
		if l := r.log(d, files.TopicPartition{Topic: "t", Partition: int32(i)}, 1); l.Dir() != join("/b",
			files.TopicPartition{Topic: "t", Partition: int32(i)}.String()) {
			t.Errorf("log %d is %s", i, l.Dir())
		}
	}
	d.SetLimits(DirsLimits{})
	if l := r.log(d, orders, 1); l.Dir() != join("/a", orders.String()) {
		t.Errorf("the next one is %s", l.Dir())
	}
	r.close(d)
}

// log.cleaner.dedupe.buffer.size and log.cleaner.io.buffer.load.factor limit the number of keys in
// a pass, and therefore how far the pass gets. Both can be changed at run time.
func TestDedupeBufferLimitsKeysPerCompactionPass(t *testing.T) {
	const keySlotBytes = 24
	const keys = 1000
	for _, c := range []struct {
		name    string
		o       CleanerOptions
		least   int // minimum number of keys that a pass covers
		maximum int
	}{
		{"as is", CleanerOptions{}, keys, keys},
		{"small buffer", CleanerOptions{DedupeBytes: 200 * keySlotBytes}, 180, 180},
		{"shared by threads", CleanerOptions{DedupeBytes: 400 * keySlotBytes, Threads: 2}, 180, 180},
		{"filled less", CleanerOptions{DedupeBytes: 200 * keySlotBytes, LoadFactor: 0.5}, 100, 100},
		{"filled up", CleanerOptions{DedupeBytes: 200 * keySlotBytes, LoadFactor: 1}, 199, 199},
	} {
		r := newTestHost(t, 1)
		d := r.start()
		config := small()
		compacting(&config)
		l, err := d.Open(orders, r.id(1), config)
		if err != nil {
			t.Fatal(err)
		}
		for i := range keys {
			if _, err := l.Append(fixture.KVBatch{
				Records: []fixture.KV{{Key: string(rune('a'+i%26)) + string(rune(0x4e00+i)), Value: "v"}},
				Time:    time.Now(),
			}.Build(), nowIn(0)); err != nil {
				t.Fatal(err)
			}
		}
		if err := makeCompactable(l); err != nil {
			t.Fatal(err)
		}
		d.SetCleanerOptions(c.o)
		d.cleaner.cleanOne(context.Background(), l, d.cleaner.options.Load())
		if got := int(l.CheckpointOffsets().Cleaned); got < c.least || got > c.maximum {
			t.Errorf("%s: a pass comes to %d of %d", c.name, got, keys)
		}
		r.close(d)
	}
}
