package iosched

import (
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/iosched/iopolicy"
)

// maxFlushes limits the flushes in one write-back. Each costs the disk some of its bandwidth, so
// they get rarer when it falls behind.
const maxFlushes = 16

// Sync makes all earlier writes to f durable, in the background. [from, to) is an estimate of the
// unsynced bytes, which decides only what is written in steps: the last call syncs the whole file.
func (q *Queue) Sync(f vfs.File, from, to int64) error {
	// Small syncs need no turns: they run in parallel and share the disk's flushes.
	if q == nil || to-from <= min(iopolicy.MinStep, q.flushBytes) {
		return f.Sync()
	}
	size, err := f.Size()
	if err == nil {
		err = q.WriteBack(iopolicy.Sync, f, from, to)
	}
	if err != nil {
		return err
	}
	q.unflushed.Store(0)
	// A plain Sync takes less processor time, but also writes all that was appended meanwhile.
	if grown, err := f.Size(); err != nil || grown-to > min(iopolicy.MinStep, q.flushBytes) {
		if supported, err := f.SyncPrefix(size); supported || err != nil {
			return err
		}
	}
	return f.Sync()
}

// WriteBack writes the bytes [from, to) of f to the disk in steps, so that a later sync is short.
// It makes nothing durable. Its error counts as that of a sync, which will not report it again.
func (q *Queue) WriteBack(class iopolicy.Class, f vfs.File, from, to int64) error {
	if q == nil {
		return nil
	}
	w := writeBack{q: q, f: f, end: to, flushAt: max(q.flushBytes, (to-from)/maxFlushes)}
	w.next.Store(from)
	if min(to-from, q.flushBytes) <= iopolicy.MaxStep/8 {
		return w.run(class)
	}
	// With two steps in flight, the disk does not idle between them.
	return tasks.UntilError(2, 2, func(int) error { return w.run(class) })
}

// writeBack is a range of a file, from whose front goroutines take steps.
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

// Load keeps between prefetchAhead and prefetchAhead+maxPrefetch bytes cached beyond a read.
const prefetchAhead, maxPrefetch = 512 << 10, 2 << 20

// Prefetch brings n bytes from off on into the page cache in turns, unless the disk has nothing more
// urgent to do. The caller's own read cannot be the turn: it may wait for a slow client, and a miss
// starts the kernel's read-ahead, which queues megabytes. Loading ahead keeps that from starting.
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

// BackgroundFile returns f for one goroutine that reads or writes it from front to back in the background.
// After a failed write the file must be discarded.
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
	f.q.Prefetch(iopolicy.Maintenance, f.File, off, int64(len(p)))
	return f.File.ReadAt(p, off)
}

// WriteAt leaves few dirty bytes, which the kernel might otherwise write all at once.
func (f *backgroundFile) WriteAt(p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(p, off)
	f.end, f.dirty = off+int64(n), f.dirty+int64(n)
	if err == nil && f.dirty >= f.q.flushBytes {
		err = f.Sync()
	}
	return n, err
}

func (f *backgroundFile) Sync() error {
	if f.dirty > iopolicy.MinStep {
		if err := f.q.WriteBack(iopolicy.Maintenance, f.File, max(0, f.end-f.dirty), f.end); err != nil {
			return err
		}
	}
	f.dirty = 0
	f.q.unflushed.Store(0)
	return f.File.Sync()
}
