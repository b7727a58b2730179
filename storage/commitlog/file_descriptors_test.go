package commitlog

import (
	"fmt"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// A reader that holds slices of many partitions leaves some file cache entries to others, and gets
// its remaining partitions later.
func TestReadersCannotExhaustFileCache(t *testing.T) {
	cache := NewFileCache(16)
	disk := fixture.NewDisk(1)
	var logs []*Log
	for i := range 40 {
		l := openTest(t, disk, func(o *Options) { o.Dir, o.Cache = fmt.Sprintf("/logs/t-%d", i), cache })
		mustAppend(t, l, fixture.BatchSpec{Size: 100})
		logs = append(logs, l)
	}
	left := logs
	for round := 1; len(left) > 0; round++ {
		var held []Slice
		var rest []*Log
		for i, l := range left {
			s, err := l.Read(ReadOptions{Before: noLimit, MaxBytes: 1 << 20, WholeFirst: i == 0})
			if err != nil {
				t.Fatal(err)
			}
			if s.Len() == 0 {
				rest = append(rest, l)
				continue
			}
			held = append(held, s)
		}
		if n := cache.OpenCount(); n > 16 {
			t.Fatalf("round %d: %d files open while %d are held", round, n, len(held))
		}
		if len(held) == 0 || round > 10 {
			t.Fatalf("round %d: %d of %d logs could not be read", round, len(rest), len(left))
		}
		mustAppend(t, logs[0], fixture.BatchSpec{Size: 100}) // a writer can still open a file
		for i := range held {
			held[i].Release()
		}
		left = rest
	}
	for _, l := range logs {
		mustClose(t, l)
	}
	if n := cache.used.Load(); n != 0 {
		t.Errorf("%d files count as in use when all are closed", n)
	}
}

// A sync that cannot open a file because the process is out of descriptors is not a disk failure,
// since no I/O was attempted. It returns an error, the log stays unsynced, and the next sync
// completes the work.
func TestSyncIsRetriedAfterRunningOutOfDescriptors(t *testing.T) {
	failed := 0
	for n := 1; ; n++ {
		disk := fixture.NewDisk(uint64(n))
		faulty := vfs.NewFaulty(disk)
		l := openTest(t, faulty)
		mustAppend(t, l, fixture.BatchSpec{Size: 100, Leader: 1})
		kinds := []vfs.OpKind{vfs.OpOpen, vfs.OpCreate, vfs.OpSyncDir}
		before := faulty.OpCount(kinds...)
		faulty.FailNth(n, syscall.EMFILE, kinds...)
		err := l.Sync()
		if faulty.OpCount(kinds...)-before < n {
			break
		}
		if err == nil {
			continue // an index, which is only a cache
		}
		failed++
		if l.OldestUnsynced().IsZero() {
			t.Errorf("operation %d: what was not synced counts as synced", n)
		}
		mustAppend(t, l, fixture.BatchSpec{Size: 100, Leader: 2}) // not offline
		if err := l.Sync(); err != nil {
			t.Fatalf("operation %d: the next sync: %v", n, err)
		}
		disk.LoseUnsyncedData()
		again := openTest(t, disk, recoveryPointAt(2))
		if got := len(logtest.ReadAll(t, again, 0)); got != 2 {
			t.Errorf("operation %d: %d of 2 batches after a power cut", n, got)
		}
		if e := again.epochs.Load().newest(); e != 2 {
			t.Errorf("operation %d: newest epoch %d after a power cut, want 2", n, e)
		}
	}
	if failed < 2 {
		t.Errorf("%d operations of a sync can fail for want of a descriptor: the test shows nothing", failed)
	}
}

// Running out of descriptors during retention is not a disk failure. The next run of retention
// completes the work.
func TestRetentionIsRetriedAfterRunningOutOfDescriptors(t *testing.T) {
	failed := 0
	for n := 1; ; n++ {
		faulty := vfs.NewFaulty(fixture.NewDisk(uint64(n)))
		l := openTest(t, faulty, with(func(c *Config) { c.RetentionBytes, c.FileDeleteDelay = 5000, 0 }))
		for range 12 {
			mustAppend(t, l, fixture.BatchSpec{Size: 1200})
		}
		l.SetHighWatermark(12)
		kinds := []vfs.OpKind{vfs.OpOpen, vfs.OpCreate, vfs.OpSyncDir}
		before := faulty.OpCount(kinds...)
		for i := range 40 { // more often than there are files that could be closed instead
			faulty.FailNth(n+i, syscall.EMFILE, kinds...)
		}
		err := l.ApplyRetention(fixture.BaseTime)
		faulty.ClearFaults()
		if faulty.OpCount(kinds...)-before < n {
			break
		}
		if err != nil {
			failed++
		}
		for range 2 { // the second one unlinks
			if err := l.ApplyRetention(fixture.BaseTime); err != nil {
				t.Fatalf("operation %d: the next time: %v", n, err)
			}
		}
		if got := logtest.ListFiles(t, faulty); len(got) > 2*4+1 || l.Start() != 6 || got[0] < files.SegmentName(6) {
			t.Fatalf("operation %d: starts at %d, %v", n, l.Start(), got)
		}
		mustAppend(t, l, fixture.BatchSpec{Size: 100}) // not offline
	}
	if failed < 2 {
		t.Errorf("%d operations of retention can fail for want of a descriptor: the test shows nothing", failed)
	}
}
