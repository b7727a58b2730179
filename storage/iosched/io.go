package iosched

import (
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/iosched/iopolicy"
)

// maxFlushes limits the number of disk cache flushes in one write-back. Each flush costs some of
// the disk's bandwidth, so flushes become less frequent when the disk falls behind.
const maxFlushes = 16

// Sync makes all earlier writes to f durable, with background priority. [from, to) is an estimate
// of the unsynced bytes. It only determines what is written back in steps, because the final system
// call syncs the whole file.
func (q *Queue) Sync(f vfs.File, from, to int64) error {
	// Small syncs bypass the scheduler: they run in parallel and share the disk's cache flushes.
	if q == nil || to-from <= min(iopolicy.MinStepBytes, q.flushBytes) {
		return f.Sync()
	}
	size, err := f.Size()
	if err == nil {
		err = q.WriteBack(iopolicy.ClassSync, f, from, to)
	}
	if err != nil {
		return err
	}
	q.unflushed.Store(0)
	// A plain Sync takes less processor time, but also writes all that was appended meanwhile.
	if grown, err := f.Size(); err != nil || grown-to > min(iopolicy.MinStepBytes, q.flushBytes) {
		if supported, err := f.SyncPrefix(size); supported || err != nil {
			return err
		}
	}
	return f.Sync()
}

// WriteBack writes the bytes [from, to) of f to the disk in steps, so that a later sync is short.
// It makes nothing durable. The caller must treat an error as a failed sync, because the later sync
// will not report it again.
func (q *Queue) WriteBack(class iopolicy.Class, f vfs.File, from, to int64) error {
	if q == nil {
		return nil
	}
	w := writeBack{q: q, f: f, end: to, flushAt: max(q.flushBytes, (to-from)/maxFlushes)}
	w.next.Store(from)
	if min(to-from, q.flushBytes) <= iopolicy.MaxStepBytes/8 {
		return w.run(class)
	}
	// With two steps in flight, the disk does not idle between them.
	return tasks.RunParallelUntilError(2, 2, func(int) error { return w.run(class) })
}

// writeBack is a byte range of a file that one or two goroutines write back in steps, from the
// front.
type writeBack struct {
	q            *Queue
	f            vfs.File
	next         atomic.Int64
	end, flushAt int64
}

func (w *writeBack) run(class iopolicy.Class) error {
	for left := w.end - w.next.Load(); left > 0; left = w.end - w.next.Load() {
		if err := w.step(w.q.begin(iopolicy.Request{Class: class, Bytes: min(left, w.q.flushBytes)})); err != nil {
			w.next.Store(w.end)
			return err
		}
	}
	return nil
}

func (w *writeBack) step(t iopolicy.Grant) error {
	defer w.q.end(t)
	from := w.next.Add(t.Bytes) - t.Bytes
	n := min(t.Bytes, w.end-from)
	if n <= 0 { // the other goroutine has taken the rest
		return nil
	}
	if err := w.f.WriteBack(from, n); err != nil {
		return err
	}
	if n == t.Bytes {
		w.q.recordTransfer(t)
	}
	// Near the end of the range, the caller's sync is about to flush anyway.
	if w.q.unflushed.Add(n) < w.flushAt || w.end-(from+n) < w.flushAt {
		return nil
	}
	w.q.unflushed.Store(0)
	_, err := w.f.SyncPrefix(from + n)
	return err
}

// Prefetch keeps between prefetchAhead and prefetchAhead+maxPrefetch bytes cached beyond a read.
const prefetchAhead, maxPrefetch = 512 << 10, 2 << 20

// Prefetch loads n bytes at off into the page cache in scheduled steps. It does nothing if the disk
// is not contended. The caller's own read cannot be the scheduled step: it may wait for a slow
// client, and a cache miss triggers the kernel's read-ahead, which queues megabytes. Prefetching
// beyond the read prevents that read-ahead.
func (q *Queue) Prefetch(class iopolicy.Class, f vfs.File, off, n int64) {
	if !q.Contended() {
		return
	}
	size, err := f.Size() // the caller's own read reports any error
	for end := min(off+n+prefetchAhead, size); off < end && err == nil; {
		if off = f.CachedUntil(off, end); off == end {
			return
		}
		t := q.begin(iopolicy.Request{Class: class, Bytes: min(maxPrefetch, size-off)})
		f.Prefetch(off, t.Bytes)
		off += t.Bytes
		_, err = f.ReadAt(make([]byte, 1), off-1) // waits for the disk
		q.recordTransfer(t)
		q.end(t)
	}
}

// BackgroundFile wraps f so that its I/O is scheduled as maintenance work. The result is for one
// goroutine that reads or writes sequentially. After a failed write, the file must be discarded.
func (q *Queue) BackgroundFile(f vfs.File) vfs.File {
	if q == nil {
		return f
	}
	return &backgroundFile{File: f, q: q}
}

type backgroundFile struct {
	vfs.File
	q          *Queue
	end, dirty int64 // the last dirty bytes before the position end are not written back yet
}

func (f *backgroundFile) ReadAt(p []byte, off int64) (int, error) {
	f.q.Prefetch(iopolicy.ClassMaintenance, f.File, off, int64(len(p)))
	return f.File.ReadAt(p, off)
}

// WriteAt keeps the number of dirty bytes small, because the kernel might otherwise write them all
// in one burst.
func (f *backgroundFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	f.end, f.dirty = off+int64(n), f.dirty+int64(n)
	if err == nil && f.dirty >= f.q.flushBytes {
		err = f.Sync()
	}
	return n, err
}

func (f *backgroundFile) Sync() error {
	if f.dirty > iopolicy.MinStepBytes {
		if err := f.q.WriteBack(iopolicy.ClassMaintenance, f.File, max(0, f.end-f.dirty), f.end); err != nil {
			return err
		}
	}
	f.dirty = 0
	f.q.unflushed.Store(0)
	return f.File.Sync()
}
