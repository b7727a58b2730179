package commitlog

import (
	"errors"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// FileSystemSync is one log's part in a sync of the whole file system. With hundreds of dirty logs,
// one such sync is much cheaper than a sync of each file. The result is the same as that of
// Log.Sync: the recovery point moves only to the end that the log had before the sync began.
//
// The caller calls BeginFileSystemSync for each log, SyncFileSystem once, and then Finish for each
// log. Each log's state.syncing is held until then. NotifySynced comes last, when no log is locked,
// because it runs callbacks.
type FileSystemSync struct {
	l        *Log
	run      runningSync
	snapshot []byte
	epochs   bool  // a new epoch file waits under its temporary name
	err      error // the error that keeps the recovery point from moving
	dirty    []dirtyRange
}

// minWriteBack is the size below which a separate write-back would cost more than it saves other
// users of the disk.
const minWriteBack = 32 << 10

// BeginFileSystemSync prepares a log for a shared sync: it writes its indexes and epochs. dir is
// the partition directory in which the caller expects the log. The result is nil if the log needs
// no sync, or needs Log.Sync: during a truncation, close or move, or if a file cannot be written.
func (l *Log) BeginFileSystemSync(dir string) *FileSystemSync {
	if !l.segments.loaded() || !l.syncing.TryLock() {
		return nil
	}
	p := l.syncer.shareSyncLocked(dir)
	if p == nil {
		l.syncing.Unlock()
		return nil
	}
	p.l = l
	return p
}

func (sy *syncer) shareSyncLocked(dir string) *FileSystemSync {
	if sy.health.check() != nil || sy.path() != dir {
		return nil
	}
	sy.writer.mu.Lock()
	if sy.writer.unsyncedSince.Load() == 0 && sy.end.Load() == sy.synced.Load() {
		sy.writer.mu.Unlock()
		return nil
	}
	p := &FileSystemSync{epochs: sy.writer.mu.epochsDirty}
	segs, starts := sy.segments.all(), sy.epochs.Load().starts
	sy.beginSyncLocked(&p.run)
	sy.writer.mu.epochsDirty = false
	p.snapshot = sy.writer.dueSnapshotLocked()
	sy.writer.mu.Unlock()
	if sy.finishRolls(segs) != nil {
		sy.postpone(p)
		return nil
	}
	if p.epochs {
		if err := files.WriteUnsynced(sy.fs(), sy.dir().epochPath()+files.SuffixTmp, files.EncodeEpochs(nil, starts)); err != nil {
			sy.postpone(p)
			return nil
		}
	}
	for _, s := range segs[segmentOf(segs, sy.synced.Load()):] {
		if err := s.flushIndex(); err != nil {
			sy.o.Logger.Warn("failed to write a segment index", "segment", s.stem, "err", err)
		}
		// Clear the dirty flags before the sync, so that a concurrent write sets them again.
		s.unsynced.Store(false)
		if r := s.takeDirtyRange(); r.to-r.from >= minWriteBack {
			p.dirty = append(p.dirty, r)
		}
		s.abortedDirty.Store(false)
		if s.mem.Load() == nil {
			s.indexDirty.Store(false)
		}
	}
	return p
}

// postpone leaves the log's unsynced appends, which p was to cover, to the next sync.
func (sy *syncer) postpone(p *FileSystemSync) {
	sy.keepUnsynced(p.run.since)
	sy.endSync(&p.run, false)
	if p.epochs {
		sy.writer.mu.Lock()
		sy.writer.mu.epochsDirty = true
		sy.writer.mu.Unlock()
	}
}

// WriteBack writes the log's records to the disk in chunks, through the I/O scheduler, because
// SyncFileSystem would write those of all logs in one burst. An error counts as a failed sync, and
// must be passed to Finish.
func (p *FileSystemSync) WriteBack() error {
	for _, r := range p.dirty {
		if err := r.writeBack(); err != nil {
			return err
		}
	}
	return nil
}

// renameEpochs puts the new epoch file, whose content is durable, in its place.
func (p *FileSystemSync) renameEpochs() {
	p.err = p.l.fs().Rename(p.l.dir().epochPath()+files.SuffixTmp, p.l.dir().epochPath())
}

// Finish moves the recovery point, or takes the log offline when the sync failed.
func (p *FileSystemSync) Finish(err error) {
	l := p.l
	defer l.syncing.Unlock()
	switch {
	case err == nil && p.err == nil:
		l.syncer.moveRecoveryPoint(&p.run, p.snapshot)
	case err == nil && files.IsDiskFull(p.err): // the recovery point waits for disk space, as in syncLocked
		l.syncer.postpone(p)
	default:
		l.syncer.endSync(&p.run, false)
		p.err = l.health.fail(errors.Join(err, p.err))
	}
}

// NotifySynced calls the log's hooks and returns the result of the sync.
func (p *FileSystemSync) NotifySynced() error {
	p.l.health.reportOffline()
	if p.err == nil {
		p.l.notifySynced()
	}
	return p.err
}

// SyncFileSystem syncs the file system. If there are new epoch files, it then renames them and syncs again.
func SyncFileSystem(disk vfs.Disk, shares []*FileSystemSync) error {
	if err := disk.Sync(); err != nil {
		return err
	}
	renamed := false
	for _, share := range shares {
		if share.epochs {
			share.renameEpochs()
			renamed = true
		}
	}
	if !renamed {
		return nil
	}
	return disk.Sync()
}
