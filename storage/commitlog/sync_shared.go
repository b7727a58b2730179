package commitlog

import (
	"errors"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/files"
)

// SharedSync is a log's part in a sync of the whole filesystem. From NewSharedSync to finish it holds the log's syncing lock,
// as Log.Sync does.
type SharedSync struct {
	l          *Log
	end, since int64
	snapshot   []byte
	epochs     bool  // a new epoch file waits under its temporary name
	err        error // why the recovery point stays where it is
}

// NewSharedSync writes what a sync of the log in dir has to make durable. nil when the log needs no sync, or one of its own:
// while it is cut, closed or moved, or when a file could not be written.
func NewSharedSync(l *Log, dir string) *SharedSync {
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

func (sy *syncer) shareSyncLocked(dir string) *SharedSync {
	if sy.health.check() != nil || sy.path() != dir {
		return nil
	}
	sy.writer.mu.Lock()
	p := &SharedSync{end: sy.end.Load(), epochs: sy.writer.mu.epochsDirty}
	segs, starts := sy.segments.all(), sy.epochs.Load().starts
	if p.since = sy.writer.unsyncedSince.Load(); p.since == 0 && p.end == sy.synced.Load() {
		sy.writer.mu.Unlock()
		return nil
	}
	sy.writer.unsyncedSince.Store(0)
	sy.writer.mu.epochsDirty = false
	p.snapshot = sy.writer.dueSnapshotLocked()
	sy.writer.mu.Unlock()
	if p.epochs {
		if err := files.WriteUnsynced(sy.fs(), sy.dir().epochPath()+files.SuffixTmp, files.EncodeEpochs(nil, starts)); err != nil {
			sy.postpone(p)
			return nil
		}
	}
	sy.syncingSince.Store(p.since)
	for _, s := range segs[segmentOf(segs, sy.synced.Load()):] {
		if err := s.flushIndex(); err != nil {
			sy.o.Logger.Warn("index not written", "segment", s.stem, "err", err)
		}
		// Before the sync: what is written during it is for the next one.
		s.unsynced.Store(false)
		s.abortedSync.Store(false)
		if s.mem.Load() == nil {
			s.indexDirty.Store(false)
		}
	}
	return p
}

// postpone leaves to the next sync what this one could not do.
func (sy *syncer) postpone(p *SharedSync) {
	sy.writer.unsyncedSince.CompareAndSwap(0, p.since)
	if p.epochs {
		sy.writer.mu.Lock()
		sy.writer.mu.epochsDirty = true
		sy.writer.mu.Unlock()
	}
}

// renameEpochs puts the new epoch file, whose content is durable, in its place.
func (p *SharedSync) renameEpochs() {
	p.err = p.l.fs().Rename(p.l.dir().epochPath()+files.SuffixTmp, p.l.dir().epochPath())
}

// Finish moves the recovery point, or takes the log offline when the sync failed.
func (p *SharedSync) Finish(err error) {
	l := p.l
	defer l.syncing.Unlock()
	defer l.syncer.syncingSince.Store(0)
	switch {
	case err == nil && p.err == nil:
		l.synced.Store(p.end)
		l.writer.writeInterimSnapshot(p.end, p.snapshot)
	case err == nil && files.IsDiskFull(p.err): // as in syncLocked
		l.syncer.postpone(p)
	default:
		p.err = l.health.fail(errors.Join(err, p.err))
	}
}

// Notify tells the outcome.
func (p *SharedSync) Notify() error {
	p.l.health.report()
	if p.err == nil && p.l.o.OnSynced != nil {
		p.l.o.OnSynced(p.l, p.l.synced.Load())
	}
	return p.err
}

// SyncTogether makes everything durable, then gives the new epoch files their names, and makes those durable.
func SyncTogether(disk vfs.Disk, shares []*SharedSync) error {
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
