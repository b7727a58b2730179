package commitlog

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/internal/fixture"
	"github.com/karstlog/karst/storage/internal/logtest"
)

// The disk becomes full at every possible moment: while the log writes a batch, an index, a
// snapshot, the epochs, the transaction index, a new segment or the output of compaction. The log
// stays online, serves its records, can be opened on the full disk, and accepts writes again once
// there is space.
func TestLogSurvivesFullDiskAtAnyOperation(t *testing.T) {
	for room := int64(0); room < 9000; room += 151 {
		for _, crash := range []bool{false, true} {
			f := &fullDisk{T: t, disk: fixture.NewDisk(uint64(room)), room: room, want: map[int64]string{}}
			f.run(crash)
			if t.Failed() {
				t.Fatalf("with room for %d bytes, crash %v", room, crash)
			}
		}
	}
}

type fullDisk struct {
	*testing.T
	disk *vfs.Mem
	room int64
	l    *Log

	want    map[int64]string // keys of the acknowledged records by offset, except aborted ones
	pending []int64          // offsets in want of the transaction that is open
	aborted []int64
	seq     int32
	epoch   int32
	n       int
}

func (f *fullDisk) open(change ...func(*Options)) bool {
	l, err := tryOpen(f.disk, append(change, with(func(c *Config) {
		c.Compact, c.Delete, c.MinDirtyRatio, c.SegmentBytes = true, false, 0, 1500
	}), func(o *Options) {
		o.HighWatermark = 1 << 40
		o.OnOffline = func(err error) { f.Errorf("offline: %v", err) }
	})...)
	if err != nil {
		f.Errorf("open: %v", err)
		return false
	}
	f.l = l
	return true
}

// tolerate reports whether an operation succeeded, and fails the test for any error other than a
// full disk.
func (f *fullDisk) tolerate(what string, err error) bool {
	f.Helper()
	if err != nil && !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, ErrSegmentReplaced) {
		f.Errorf("%s: %v", what, err)
	}
	return err == nil
}

func (f *fullDisk) put(k fixture.KVBatch) bool {
	f.n++
	key := fmt.Sprint("key-", f.n)
	k.Records = []fixture.KV{{Key: key, Value: fmt.Sprintf("%0100d", f.n)}}
	a, err := f.l.Append(k.Build(), inEpoch(f.epoch))
	if !f.tolerate("append", err) {
		return false
	}
	f.want[a.First] = key
	if k.Txn {
		f.pending = append(f.pending, a.First)
	}
	return true
}

// step performs each kind of operation that needs disk space.
func (f *fullDisk) step(i int32) {
	l := f.l
	f.put(fixture.KVBatch{})
	if i%4 == 1 && f.tolerate("epoch", l.SetEpoch(i)) {
		f.epoch = i
	}
	if f.put(fixture.KVBatch{PID: 9, Seq: f.seq, Txn: true}) {
		f.seq++
	}
	commit := i%2 == 0
	if _, err := l.Append(fixture.EndTxnMarker(9, 0, commit, 1), markerIn(f.epoch)); f.tolerate("marker", err) {
		if !commit {
			f.aborted = append(f.aborted, f.pending...)
		}
		f.pending = nil
	}
	l.SetHighWatermark(l.End())
	f.tolerate("sync", l.Sync())
	f.tolerate("tend", l.ApplyRetention(fixture.BaseTime.Add(time.Duration(i)*time.Minute)))
	if i%3 == 2 {
		_, err := l.compactor.Run(f.Context(), CompactOptions{Now: fixture.BaseTime, MaxBytes: 1 << 20, LoadFactor: 0.9})
		f.tolerate("clean", err)
	}
}

// check reads what was acknowledged, as a client at read_committed does.
func (f *fullDisk) check() {
	f.Helper()
	all, err := logtest.Consume(f.l, f.l.Start())
	if err != nil {
		f.Errorf("read: %v", err)
		return
	}
	got := map[int64]string{}
	for _, s := range all {
		got[s.Offset] = s.Key
	}
	for at, key := range f.want {
		if slices.Contains(f.aborted, at) || at >= f.l.StableOffset() {
			key = ""
		}
		if got[at] != key {
			f.Errorf("offset %d has %q, want %q", at, got[at], key)
		}
	}
}

func (f *fullDisk) run(crash bool) {
	if !f.open() {
		return
	}
	for i := range int32(6) {
		f.step(i)
	}
	total, free, _ := f.disk.Space("/")
	f.disk.SetCapacity(total - free + f.room)
	for i := range int32(12) {
		f.step(6 + i)
		f.check()
	}
	recoveryPoint := f.l.SyncedEnd()
	if crash {
		f.l.CloseWithoutSync()
		f.disk.KillProcess()
	} else if err := f.l.Close(); !f.tolerate("close", err) {
		f.disk.KillProcess()
	}
	if !f.open(func(o *Options) { o.RecoveryPoint = recoveryPoint }) {
		return
	}
	f.check()
	f.disk.SetCapacity(1 << 40)
	for i := range int32(6) {
		f.step(18 + i)
	}
	if err := f.l.Sync(); err != nil || f.l.SyncedEnd() != f.l.End() {
		f.Errorf("with room again: %v, synced up to %d of %d", err, f.l.SyncedEnd(), f.l.End())
	}
	ends := mustClose(f.T, f.l)
	if f.open(afterCleanShutdown(ends)) {
		f.check()
		f.l.CloseWithoutSync()
	}
}

// The scheduler retries the syncs of logs that count as unsynced. An idle log has no append that
// would mark it as unsynced, so its failure would be reported indefinitely.
func TestFailedSyncOfIdleLogIsRetried(t *testing.T) {
	disk := fixture.NewDisk(1)
	l := openTest(t, disk)
	mustAppend(t, l, fixture.BatchSpec{})
	if err := l.Sync(); err != nil {
		t.Fatal(err)
	}
	l.writer.mu.Lock()
	err := l.writer.rollLocked(l.End(), fixture.BaseTime)
	l.writer.mu.epochsDirty = true // as after retention has deleted an epoch's records
	l.writer.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	total, free, _ := disk.Space("/")
	disk.SetCapacity(total - free)
	if err := l.Sync(); err == nil || l.OldestUnsynced().IsZero() {
		t.Fatalf("after the sync with the error %v, the log is unsynced since %v", err, l.OldestUnsynced())
	}
	disk.SetCapacity(total)
	if err := l.Sync(); err != nil || !l.OldestUnsynced().IsZero() {
		t.Errorf("after the next sync with the error %v, the log is unsynced since %v", err, l.OldestUnsynced())
	}
}
