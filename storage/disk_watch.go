package storage

import (
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
)

// diskWatch monitors the file operations in one log directory. It wraps the file system
// (watchedFS), so that the log code does not have to report anything itself. It detects three
// conditions:
//
//   - An I/O error. All later operations then fail until the broker restarts. Linux drops the pages
//     that it could not write, so a retried sync might succeed without the data.
//   - A stall. A hung system call cannot be interrupted, so diskWatch records when each operation
//     began, and watchDisks looks for overdue ones.
//   - A full disk. diskWatch counts the written bytes against the budget that measureSpace sets.
type diskWatch struct {
	path   string
	failed atomic.Pointer[files.OfflineError]
	notify func() // called at the first failure, maybe under a log's locks, so it must not block
	mono   func() time.Time
	base   time.Time
	logger *slog.Logger

	noSendfile, noDirSync atomic.Bool // the file system does not support the call

	// running holds the start times of the operations in flight, in ns since base; 0 is a free
	// entry. Operations that find no free entry are only counted.
	running     [64]atomic.Int64
	next        atomic.Uint32
	fsSyncStart atomic.Int64 // start time of a running sync of the whole file system; 0 for none

	unmeasured atomic.Int32                     // number of running operations that found no free entry
	stalled    atomic.Pointer[files.StallError] // set while an operation is overdue

	space      commitlog.DiskSpace
	lowOnSpace chan struct{} // wakes runRetention
	retained   *retainedList
}

func (w *diskWatch) wakeIfLowOnSpace() {
	if w.space.RunningOut() {
		timeutil.Wake(w.lowOnSpace)
	}
}

// fail makes all later operations fail with err. Only the first call counts.
func (w *diskWatch) fail(err error) {
	already, ok := errors.AsType[*files.OfflineError](err)
	if !ok {
		already = &files.OfflineError{Dir: w.path, Err: err}
	}
	if w.failed.CompareAndSwap(nil, already) {
		w.notify()
	}
}

// offlineError returns the error that took the directory offline, or nil.
func (w *diskWatch) offlineError() error {
	if e := w.failed.Load(); e != nil {
		return e
	}
	return nil
}

// beginOp records the start of an operation. The caller passes the result to endOp.
func (w *diskWatch) beginOp() int {
	at := max(1, int64(w.mono().Sub(w.base)))
	i := int(w.next.Add(1) % uint32(len(w.running)))
	for range len(w.running) {
		if w.running[i].CompareAndSwap(0, at) {
			return i
		}
		i = (i + 1) % len(w.running)
	}
	w.unmeasured.Add(1)
	return -1
}

func (w *diskWatch) endOp(i int) {
	if i < 0 {
		w.unmeasured.Add(-1)
		return
	}
	w.running[i].Store(0)
}

// oldestOpAge is how long the oldest running operation has taken so far.
func (w *diskWatch) oldestOpAge() time.Duration {
	oldest := int64(0)
	for i := range w.running {
		if at := w.running[i].Load(); at != 0 && (oldest == 0 || at < oldest) {
			oldest = at
		}
	}
	return w.since(oldest)
}

// oldestOpOrFSSyncAge is like oldestOpAge, but also counts a running sync of the whole file system.
func (w *diskWatch) oldestOpOrFSSyncAge() time.Duration {
	return max(w.oldestOpAge(), w.since(w.fsSyncStart.Load()))
}

// since returns how long ago a file operation began. It returns 0 if the start time at is 0.
func (w *diskWatch) since(at int64) time.Duration {
	if at == 0 {
		return 0
	}
	return w.mono().Sub(w.base) - time.Duration(at)
}

// failOnDiskFault takes the directory offline if err indicates a disk failure. It returns err.
func (w *diskWatch) failOnDiskFault(err error) error {
	if err != nil && diskFault(err) {
		w.fail(err)
	}
	return err
}

// timed runs a file operation that may hang, and records it as running meanwhile.
func (w *diskWatch) timed(f func() error) error {
	if err := w.offlineError(); err != nil {
		return err
	}
	i := w.beginOp()
	err := f()
	w.endOp(i)
	return w.failOnDiskFault(err)
}

// watchedFS passes file operations through a diskWatch. If its field slot is set, a write also
// marks that partition's log as unsynced.
type watchedFS struct {
	inner vfs.FS
	w     *diskWatch
	slot  *slot
	// overwrites indicates that writes rarely allocate new space. They are not counted against the
	// write budget, and the next measurement of the free space accounts for them.
	overwrites bool
}

func (f watchedFS) OpenFile(name string, flag int, perm fs.FileMode) (vfs.File, error) {
	var file vfs.File
	err := f.w.timed(func() (err error) {
		file, err = f.inner.OpenFile(name, flag, perm)
		return err
	})
	if err != nil {
		return nil, err
	}
	out := &watchedFile{File: file, w: f.w, overwrites: f.overwrites}
	if strings.HasSuffix(name, ".log") {
		out.slot = f.slot
	}
	return out, nil
}

func (f watchedFS) ReadSmall(name string) (p []byte, ok bool) {
	// On an error the caller falls back on OpenFile, which reports it.
	_ = f.w.timed(func() error { p, ok = vfs.ReadSmall(f.inner, name); return nil })
	return p, ok
}

func (f watchedFS) Stat(name string) (i fs.FileInfo, err error) {
	err = f.w.timed(func() (err error) { i, err = f.inner.Stat(name); return err })
	return i, err
}

func (f watchedFS) ReadDir(name string) (es []fs.DirEntry, err error) {
	err = f.w.timed(func() (err error) { es, err = f.inner.ReadDir(name); return err })
	return es, err
}

func (f watchedFS) MkdirAll(name string, perm fs.FileMode) error {
	return f.w.timed(func() error { return f.inner.MkdirAll(name, perm) })
}

func (f watchedFS) Rename(from, to string) error {
	return f.w.timed(func() error { return f.inner.Rename(from, to) })
}

func (f watchedFS) SetModTime(name string, t time.Time) error {
	return f.w.timed(func() error { return f.inner.SetModTime(name, t) })
}

func (f watchedFS) Remove(name string) error {
	return f.w.timed(func() error { return f.inner.Remove(name) })
}

func (f watchedFS) RemoveAll(name string) error {
	if err := f.w.offlineError(); err != nil { // not watched for stalls: a large tree may take long
		return err
	}
	return f.w.failOnDiskFault(f.inner.RemoveAll(name))
}

// SyncDir takes the log directory offline if the sync fails, because the state of the disk is then
// unknown.
func (f watchedFS) SyncDir(name string) error {
	err := f.w.timed(func() error { return f.inner.SyncDir(name) })
	// Some file systems cannot sync directories: vboxsf, old cifs.
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		if !f.w.noDirSync.Swap(true) {
			f.w.logger.Warn("the file system cannot sync directories; new files may be lost on power loss",
				"dir", f.w.path, "err", err)
		}
		return nil
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !files.IsOutOfDescriptors(err) {
		f.w.fail(err)
	}
	return err
}

func (f watchedFS) OpenDisk(name string) (vfs.Disk, error) {
	if err := f.w.offlineError(); err != nil {
		return nil, err
	}
	disk, err := f.inner.OpenDisk(name)
	if err != nil {
		return nil, f.w.failOnDiskFault(err)
	}
	return watchedDisk{disk, f.w, f, make(chan struct{}, 1)}, nil
}

// watchedDisk passes syncs of the whole file system through a diskWatch. Their duration counts as a stall only at
// shutdown, because it includes the data of other programs. The periodic checkpoints detect a hung disk anyway.
type watchedDisk struct {
	vfs.Disk
	w  *diskWatch
	fs watchedFS
	// semaphore admits one sync at a time. If two overlap, Linux reports an error to only one of
	// them.
	semaphore chan struct{}
}

func (d watchedDisk) Sync() error {
	d.semaphore <- struct{}{}
	defer func() { <-d.semaphore }()
	if err := d.w.offlineError(); err != nil {
		return err
	}
	d.w.fsSyncStart.Store(max(1, int64(d.w.mono().Sub(d.w.base))))
	err := d.Disk.Sync()
	d.w.fsSyncStart.Store(0)
	if err == nil { // syncfs succeeds on a file system that has shut down after an error, but fsync fails
		if err = d.fs.SyncDir(d.w.path); files.IsOutOfDescriptors(err) {
			err = nil
		}
	}
	if err != nil {
		d.w.fail(err)
	}
	return err
}

func (f watchedFS) Lock(name string) (io.Closer, error) { return f.inner.Lock(name) }

func (f watchedFS) Space(name string) (total, free int64, err error) {
	if err := f.w.offlineError(); err != nil {
		return 0, 0, err
	}
	total, free, err = f.inner.Space(name)
	return total, free, f.w.failOnDiskFault(err)
}

// watchedFile passes the operations of a file through a diskWatch. Reads are not timed: most come from memory, and a slow
// one does not stall writes.
type watchedFile struct {
	vfs.File
	w    *diskWatch
	slot *slot // set for a .log file; a write marks this partition as unsynced

	overwrites bool // see watchedFS
}

func (f *watchedFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.w.offlineError(); err != nil {
		return 0, err
	}
	n, err := f.File.ReadAt(p, off)
	return n, f.w.failOnDiskFault(err)
}

func (f *watchedFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.w.offlineError(); err != nil {
		return 0, err
	}
	i := f.w.beginOp()
	n, err := f.File.WriteAt(p, off)
	f.w.endOp(i)
	return n, f.recordWrite(n, err)
}

// Writev counts only the first buffer against the write budget. The rest is padding, which counts
// when records overwrite it.
func (f *watchedFile) Writev(bufs [][]byte, off int64) (int, error) {
	if err := f.w.offlineError(); err != nil {
		return 0, err
	}
	i := f.w.beginOp()
	n, err := f.File.Writev(bufs, off)
	f.w.endOp(i)
	return n, f.recordWrite(min(n, len(bufs[0])), err)
}

func (f *watchedFile) recordWrite(n int, err error) error {
	if !f.overwrites {
		f.w.space.RecordWrite(n)
	}
	// The disk is full although its reserve was not reached, because of a quota or another program.
	if err != nil && f.slot != nil && files.IsDiskFull(err) {
		f.w.space.SetExhausted(true)
		f.w.retained.mustEvict.Store(true)
	}
	if f.slot != nil {
		f.w.wakeIfLowOnSpace() // a small disk can fill between two measurements
		f.w.retained.wakeIfNearlyFull(&f.w.space)
		f.slot.unsyncedSegmentBytes.Add(int64(n))
		f.slot.markDirty()
		f.slot.dir.preallocator.recordGrowth(f.slot, int64(n))
	}
	return f.w.failOnDiskFault(err)
}

func (f *watchedFile) Sync() error { return f.sync(f.File.Sync) }

func (f *watchedFile) SyncPrefix(n int64) (supported bool, err error) {
	err = f.sync(func() (err error) { supported, err = f.File.SyncPrefix(n); return err })
	return supported, err
}

func (f *watchedFile) WriteBack(off, n int64) error {
	return f.sync(func() error { return f.File.WriteBack(off, n) })
}

// sync runs a sync of the file. An error takes the directory offline, because the kernel may have
// dropped the pages.
func (f *watchedFile) sync(do func() error) error {
	err := f.w.timed(do)
	if err != nil && !errors.Is(err, fs.ErrClosed) {
		f.w.fail(err)
	}
	return err
}

func (f *watchedFile) Preallocate(off, n int64) error {
	return f.w.timed(func() error { return f.File.Preallocate(off, n) })
}

func (f *watchedFile) Truncate(size int64) error {
	return f.w.timed(func() error { return f.File.Truncate(size) })
}

func (f *watchedFile) Size() (int64, error) {
	if err := f.w.offlineError(); err != nil {
		return 0, err
	}
	n, err := f.File.Size()
	return n, f.w.failOnDiskFault(err)
}

func (f *watchedFile) Map(n int64) (vfs.Mapping, error) {
	if err := f.w.offlineError(); err != nil {
		return nil, err
	}
	m, err := f.File.Map(n)
	return m, f.w.failOnDiskFault(err)
}

var _ commitlog.SendfileDisabler = (*watchedFile)(nil)

func (f *watchedFile) SendfileDisabled() bool { return f.w.noSendfile.Load() }

// DisableSendfile makes all readers of the directory copy through a buffer.
func (f *watchedFile) DisableSendfile(err error) {
	if !f.w.noSendfile.Swap(true) {
		f.w.logger.Warn("the file system does not support sendfile; zero-copy reads are disabled", "dir", f.w.path, "err", err)
	}
}
