package commitlog

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
)

// syncIfDirty runs do if the flag is set. Writers set it after they write, and it is reset before the sync, so no write
// is missed. A failure sets it again, because a sync that lacked a descriptor is retried.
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
func (s *segment) sync() error { return s.syncIn(nil) }

func (s *segment) syncIn(steps *SyncSteps) error {
	if s.unsynced.Load() {
		f, err := s.file.acquire() // before the flag is reset, or the cache could close the file unsynced
		if err != nil {
			return err
		}
		defer s.file.release()
		s.unsynced.Store(false)
		size := s.size.Load()
		if err := cmp.Or(steps.sync(f, max(0, size-s.unsyncedBytes.Swap(0)), size), s.auxSyncs.failure()); err != nil {
			return err
		}
	}
	return syncIfDirty(&s.abortedDirty, func() error {
		return errors.Join(files.Sync(s.dir.fs, s.stem+files.SuffixTxn), s.dir.fs.SyncDir(s.dir.path))
	})
}

// syncIndex syncs the index files of a closed segment, once. Recovery does not complete them below the recovery point.
func (s *segment) syncIndex() error {
	if s.mem.Load() != nil {
		return nil
	}
	return syncIfDirty(&s.indexDirty, func() error {
		return errors.Join(files.Sync(s.dir.fs, s.stem+files.SuffixIndex), files.Sync(s.dir.fs, s.stem+files.SuffixTime),
			s.dir.fs.SyncDir(s.dir.path))
	})
}

// auxSyncs are the syncs of a log file that may run beside the log's own: before an eviction and after a failed write.
// Linux reports a write-back error once per descriptor, so the log's sync must learn of theirs.
type auxSyncs struct {
	mu  sync.Mutex
	err error
}

func (ss *auxSyncs) sync(f vfs.File) error {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.err = cmp.Or(ss.err, f.Sync())
	return ss.err
}

// failure waits for a running sync and returns the first error of any.
func (ss *auxSyncs) failure() error {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	return ss.err
}
