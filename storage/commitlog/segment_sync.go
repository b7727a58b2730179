package commitlog

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/iosched"
	"github.com/karstlog/karst/storage/iosched/iopolicy"
)

// syncIfDirty calls do if the dirty flag is set. Writers set the flag after they write, and it is
// cleared before the sync, so no write is missed. A failure sets it again, because a sync that ran
// out of file descriptors is retried.
func syncIfDirty(dirty *atomic.Bool, do func() error) error {
	if !dirty.Swap(false) {
		return nil
	}
	err := do()
	if err != nil {
		dirty.Store(true)
	}
	return err
}

// sync makes the log file durable, and its transaction index.
func (s *segment) sync() error { return s.syncInSteps(nil) }

func (s *segment) syncInSteps(queue *iosched.Queue) error {
	if s.unsynced.Load() {
		f, err := s.file.acquire() // acquire before the unsynced flag is reset, or the cache could close the file unsynced
		if err != nil {
			return err
		}
		defer s.file.release()
		s.unsynced.Store(false)
		r := s.takeDirtyRange()
		if err := cmp.Or(queue.Sync(f, r.from, r.to), s.auxSyncs.failure()); err != nil {
			return err
		}
	}
	return syncIfDirty(&s.abortedDirty, func() error {
		return errors.Join(files.Sync(s.dir.fs, s.stem+files.SuffixTxnIndex), s.dir.fs.SyncDir(s.dir.path))
	})
}

// dirtyRange is an estimate of the bytes of a segment that are not written to the disk yet.
type dirtyRange struct {
	s        *segment
	from, to int64
}

func (s *segment) takeDirtyRange() dirtyRange {
	size := s.size.Load()
	return dirtyRange{s, max(0, size-s.unsyncedBytes.Swap(0)), size}
}

// writeBack writes the bytes to the disk in chunks through the I/O scheduler, before a sync. If the
// file cannot be opened, it leaves them to that sync.
func (r dirtyRange) writeBack() error {
	if f, err := r.s.file.acquire(); err == nil {
		defer r.s.file.release()
		return r.s.dir.queue.WriteBack(iopolicy.ClassSync, f, r.from, r.to)
	}
	return nil
}

// syncIndex syncs the index files of a closed segment, if they have changed. That must happen
// before the recovery point passes the segment, because recovery does not complete the indexes
// below that point.
func (s *segment) syncIndex() error {
	if s.mem.Load() != nil {
		return nil
	}
	return syncIfDirty(&s.indexDirty, func() error {
		return errors.Join(files.Sync(s.dir.fs, s.stem+files.SuffixIndex), files.Sync(s.dir.fs, s.stem+files.SuffixTimeIndex),
			s.dir.fs.SyncDir(s.dir.path))
	})
}

// extraSyncErrors records the errors of the syncs of a .log file that run outside Log.Sync: before
// the file cache closes the file, and after a failed write. Linux reports a write-back error only
// once per descriptor, so Log.Sync must ask here for errors that it would not see itself.
type extraSyncErrors struct {
	mu  sync.Mutex
	err error
}

func (ss *extraSyncErrors) sync(f vfs.File) error {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.err = cmp.Or(ss.err, f.Sync())
	return ss.err
}

// failure waits for a running sync, and returns the first error that any of the syncs had.
func (ss *extraSyncErrors) failure() error {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return ss.err
}
