package storage

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// DeleteLog removes a partition. Its log fails all further calls, and its directory is renamed
// immediately and unlinked after file.delete.delay.ms. Reads in flight complete. Deleting an
// unknown partition is not an error. While the disk is stalled, DeleteLog and QuarantineLogs return
// immediately and take effect when the stall ends.
func (d *Dirs) DeleteLog(tp files.TopicPartition) error { return d.remove(tp, files.DirSuffixDelete) }

// QuarantineLogs turns the logs of the given partitions into stray logs, for example because the
// cluster does not know the partitions. Their directories are renamed, kept for StrayTTL, and then
// deleted. A partition without a local log is ignored.
func (d *Dirs) QuarantineLogs(tps ...files.TopicPartition) error {
	d.removeFromManifests(tps)
	errs := make([]error, len(tps))
	for i, tp := range tps {
		errs[i] = d.remove(tp, files.DirSuffixStray)
	}
	return errors.Join(errs...)
}

func (d *Dirs) remove(tp files.TopicPartition, suffix string) error { return d.removeAt(tp, suffix, 0) }

// removeAt takes a partition out of service and renames its directory with suffix. rebuildIndex is
// the metadata index that was passed to QuarantineForRebuild, or 0 for any other removal.
func (d *Dirs) removeAt(tp files.TopicPartition, suffix string, rebuildIndex uint64) error {
	s, err := d.table.acquire(tp)
	if err != nil {
		return err
	}
	s.rebuildIndex = rebuildIndex
	if s.stall() != nil {
		s.pendingSuffix = suffix
		s.dir.deletions.postpone(tp)
	} else if s.dir != nil {
		s, err = d.takeOutOfService(s, suffix)
	}
	d.table.release(s)
	return err
}

// removePostponed completes the removals that were postponed because the disk stalled. It reports
// whether the disk is still stalled.
func (d *Dirs) removePostponed(dir *directory) (waiting bool) {
	if dir.watch.stalled.Load() != nil {
		return true
	}
	for _, tp := range dir.deletions.takePostponed() {
		s, err := d.table.acquire(tp)
		if err != nil {
			break
		}
		if s.pendingSuffix != "" { // otherwise OpenAll has done the removal meanwhile
			s, err = d.takeOutOfService(s, s.pendingSuffix)
		}
		d.table.release(s)
		if err != nil {
			d.o.Logger.Warn("cannot delete this broker's replica of the partition",
				"topic", tp.Topic, "partition", tp.Partition, "err", err)
		}
	}
	return false
}

// takeOutOfService closes a partition's log and renames its directory with suffix. In an offline
// log directory the files are left in place, and later become a stray log. The caller must have
// acquired s. Afterwards it holds the returned slot instead, which has no directory.
func (d *Dirs) takeOutOfService(s *slot, suffix string) (*slot, error) {
	log := s.log
	n := d.table.replaceSlot(s)
	delay := commitlog.DefaultConfig().FileDeleteDelay
	s.lastWatermark = s.hint.Offsets[dirstate.CheckpointHighWatermark]
	if log != nil {
		s.lastWatermark = log.HighWatermark()
		delay = log.Config().FileDeleteDelay
		if suffix != files.DirSuffixStray && log.Size() > 0 {
			d.logger(log).Info("log deleted", "first_offset", log.Start(), "last_offset", log.End()-1, "bytes", log.Size(),
				"reason", "the topic was deleted or the replica was reassigned", "retained", suffix == suffixRetained)
		}
		if suffix != files.DirSuffixStray || log.Close() != nil {
			log.CloseWithoutSync()
		}
	}
	s.dir.checkpoints.markStale(s)
	if s.dir.offline() != nil {
		return n, nil
	}
	// A deleted partition may stay in the manifest until it is unlinked: its new name shows the deletion.
	if (suffix == files.DirSuffixStray || s.hint.Missing) && !s.unlisted.Load() {
		if err := files.IgnoreDiskFull(s.dir.checkpoints.writeManifest()); err != nil {
			return n, err
		}
	}
	if s.hint.Missing {
		return n, nil
	}
	return n, d.renameRemovedDir(s, suffix, delay)
}

func (d *Dirs) renameRemovedDir(s *slot, suffix string, delay time.Duration) error {
	dir := s.dir
	unique, err := uuid.New(d.o.Rand)
	if err != nil {
		return err
	}
	newPath := filepath.Join(dir.path, files.SuffixedDirName(s.tp, unique, suffix))
	if suffix == suffixRetained {
		newPath = filepath.Join(dir.path, files.RetainedDirName(s.tp, unique))
	}
	if err := dir.fs.Rename(s.path(), newPath); err != nil {
		// Remove the log from the manifest first, so that a partially moved log is not mistaken for
		// a corrupt one. The checkpointer retries a failed write and reports its error.
		_ = dir.checkpoints.writeManifest()
		if errors.Is(err, fs.ErrNotExist) { // the log has disappeared, possibly with the whole log directory
			return dir.checkRoot()
		}
		if err := moveFiles(dir.fs, s.path(), newPath); err != nil {
			return d.removeInPlace(s, suffix, err)
		}
	}
	if suffix == files.DirSuffixStray {
		dir.addStray(newPath, s)
		return dir.fs.SyncDir(dir.path)
	}
	unlistedAt := dir.checkpoints.manifestUpdates.Load() + 1
	if suffix == suffixRetained {
		dir.retained.add(dir.newRetainedLog(newPath, s.id, unlistedAt), true)
		return nil
	}
	if dir.hasLargeManifest() {
		delay = max(delay, largeUnlinkDelay)
	}
	// Do not sync, because a topic may have thousands of partitions. If a power loss undoes the
	// rename, the log is later quarantined as a stray log.
	dir.deletions.add(deletedDir{path: newPath, due: d.o.Mono().Add(delay), unlistedAt: unlistedAt})
	return nil
}

// removeInPlace deletes the files of a partition whose directory cannot be renamed. A stray log,
// whose partition the cluster does not know, is left alone, because it may be the only copy.
func (d *Dirs) removeInPlace(s *slot, suffix string, cause error) error {
	if suffix == files.DirSuffixStray {
		d.o.Logger.Warn("cannot rename the directory of an unknown partition to mark it as a stray log; "+
			"leaving it in place", "dir", s.path(), "err", cause)
		return nil
	}
	fsys := s.dir.fs
	return drainDir(fsys, s.path(), func(name string) error { return fsys.RemoveAll(filepath.Join(s.path(), name)) })
}

// deletedDir is a directory that will be unlinked.
type deletedDir struct {
	// unlistedAt is the value of checkpointer.manifestUpdates from which the manifest no longer
	// lists the log, or 0 if that is unknown.
	unlistedAt uint64

	path   string
	due    time.Time // by the monotonic clock
	failed bool      // due is the time of a retry
}

// deletionQueue holds the directories of deleted partitions in one log directory until they are
// unlinked.
//
// A deletion has two steps, because unlinking large files is slow. DeleteLog only renames the
// directory, which immediately makes the partition's name available again. runDeletions unlinks the
// directory after file.delete.delay.ms. The new name identifies the directory as deleted, so the
// queue need not be persisted: the next startup finds the remaining directories. While the disk is
// stalled, even the rename could hang, so the queue also holds postponed removals.
type deletionQueue struct {
	mu struct {
		sync.Mutex
		dirs      []deletedDir
		postponed []files.TopicPartition
	}
	wake chan struct{}
}

func (r *deletionQueue) add(x deletedDir) {
	r.mu.Lock()
	r.mu.dirs = append(r.mu.dirs, x)
	r.mu.Unlock()
	timeutil.Wake(r.wake)
}

// skipDelays makes the queued directories due immediately, except those whose removal has failed
// before.
func (r *deletionQueue) skipDelays() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, x := range r.mu.dirs {
		if !x.failed {
			r.mu.dirs[i].due = time.Time{}
			timeutil.Wake(r.wake)
		}
	}
}

func (r *deletionQueue) postpone(tp files.TopicPartition) {
	r.mu.Lock()
	r.mu.postponed = append(r.mu.postponed, tp)
	r.mu.Unlock()
	timeutil.Wake(r.wake)
}

func (r *deletionQueue) takePostponed() (all []files.TopicPartition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	all, r.mu.postponed = r.mu.postponed, nil
	return all
}

// take removes and returns the directories that are due, and the time until the next one.
func (r *deletionQueue) take(now time.Time) (due []deletedDir, wait time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	wait = time.Hour
	r.mu.dirs = slices.DeleteFunc(r.mu.dirs, func(x deletedDir) bool {
		left := x.due.Sub(now)
		if left <= 0 {
			due = append(due, x)
			return true
		}
		wait = min(wait, left)
		return false
	})
	return due, wait
}

// runDeletions unlinks the deleted partitions and expired strays of one log directory when they are
// due, until ctx ends.
func (d *Dirs) runDeletions(ctx context.Context, dir *directory) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		due, wait := dir.deletions.take(d.o.Mono())
		if len(due) > 0 {
			// A full disk must not prevent this. The checkpointer retries a failed write and reports it.
			_ = dir.checkpoints.beforeUnlink(due)
		}
		for i, x := range due {
			if ctx.Err() != nil {
				return // the next startup finds the remaining directories again
			}
			err := dir.fs.RemoveAll(x.path)
			dir.reportUnlink(x.path, err)
			if err != nil {
				d.o.Logger.Warn("cannot remove the files of a deleted log", "dir", x.path, "err", err)
				due[i].due, due[i].failed = d.o.Mono().Add(time.Minute), true
				dir.deletions.add(due[i])
				wait = min(wait, time.Minute)
			}
		}
		wait = min(wait, dir.expireStrays(ctx))
		if d.removePostponed(dir) {
			wait = min(wait, stallPoll)
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-dir.deletions.wake:
		}
	}
}
