package commitlog

import (
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// Open opens the log in o.Dir, or creates one that starts at o.LogStart. After a crash it scans the
// log from the recovery point and truncates a torn tail. Corruption is returned as a
// *files.CorruptError and is left untouched. With o.AtShutdown it only lists the directory: if the
// sizes match, it opens no file until the log is used.
func Open(o Options) (*Log, error) {
	l := newLog(&o)
	if o.CleanShutdown && o.AtShutdown != nil {
		l.loader.restoreOffsets(*o.AtShutdown)
		if l.loader.unchangedSinceShutdown() {
			return l, nil
		}
	}
	err := l.loader.load()
	if err != nil {
		l.CloseWithoutSync()
	}
	l.health.reportOffline()
	if err != nil {
		return nil, fmt.Errorf("cannot open log %s: %w", o.Dir, err)
	}
	return l, nil
}

func newLog(o *Options) *Log {
	if o.Cache == nil {
		o.Cache = NewFileCache(1024)
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	l := &Log{gaps: newGapMarks()}
	o.Logger = slog.New(partitionNameHandler{o.Logger.Handler(), &l.o})
	l.o = retainedOptions{
		Topic: o.Topic, Partition: o.Partition, Wall: o.Wall, ExpiryCutoff: o.ExpiryCutoff, Logger: o.Logger, Configs: o.Configs,
		OnSynced: o.OnSynced, OnCorruption: o.OnCorruption,
	}
	st := &l.state
	l.health.state = st
	l.removals = &TombstoneRemovals{log: l}
	l.removals.publishNewVersion(func() {})
	l.loader = loader{log: l, o: o}
	l.writer = writer{state: st}
	l.reader = reader{state: st}
	l.trash = Trash{state: st}
	l.syncer = syncer{state: st, writer: &l.writer}
	l.compactor = Compactor{state: st, writer: &l.writer, reader: &l.reader, trash: &l.trash, log: l}
	l.retention = retention{state: st, writer: &l.writer, trash: &l.trash, compactor: &l.compactor}
	l.truncator = truncator{state: st, writer: &l.writer, reader: &l.reader, retention: &l.retention}

	l.gaps.tracked.Store(o.GapsTracked)
	l.truncator.maxCheckpoint.Store(noLimit)
	l.config.Store(o.Configs.get(o.Config))
	l.currentDir.Store(newPartitionDir(l, o))
	l.epochs.Store(&epochList{current: files.EpochStart{Epoch: -1}, last: -1})
	l.txns.Store(producer.NewUnstableTxns(-1))
	l.cleaned.Store(max(0, o.Cleaned))
	return l
}

// loader fills a log's state from its files. After a clean shutdown, loading is deferred until the
// log is first used.
type loader struct {
	log *Log
	mu  sync.Mutex // the first user loads; the others wait
	o   *Options   // nil once the log is loaded
}

// restoreOffsets sets the offsets of a log that is not loaded to those in the clean shutdown
// marker.
func (ld *loader) restoreOffsets(e ShutdownState) {
	l := ld.log
	l.start.Store(e.Start)
	l.setEnd(e.End)
	l.hw.Store(min(max(e.HighWatermark, e.Start), e.End))
	l.setSynced(e.End)
	l.segments.bytes.Store(e.Size)
	l.epochs.Store(&epochList{current: files.EpochStart{Epoch: -1}, last: e.Epoch})
	l.txns.Store(producer.NewUnstableTxns(e.Stable))
}

// unchangedSinceShutdown reports whether the segments of a cleanly closed log still have their size. It opens no file.
func (ld *loader) unchangedSinceShutdown() bool {
	o := ld.o
	entries, err := o.FS.ReadDir(o.Dir)
	if err != nil {
		return false
	}
	ld.log.loadMark(entries)
	ld.log.gaps.agreed.read(entries)
	y, err := parseDirListing(entries)
	if len(y.Bases) > 0 {
		ld.log.segments.base.Store(y.Bases[0])
	}
	return err == nil && y.Size == o.AtShutdown.Size && !y.suspectEpoch
}

// Load opens the log's files if Open has deferred that; other methods do so as needed. It returns an error if the log has
// failed or is closed.
func (l *Log) Load() error {
	if f := l.health.failed.Load(); f != nil {
		return f.err
	}
	if l.segments.loaded() {
		return nil
	}
	return l.loader.loadOnce()
}

func (ld *loader) loadOnce() error {
	l := ld.log
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if l.segments.loaded() || l.health.failed.Load() != nil {
		return l.health.check()
	}
	if err := ld.load(); err != nil {
		l.health.rejectAllCalls(err)
	} else if last, current := l.LastEpoch(), l.writer.epochFence.Load()-1; current >= 0 && last > current {
		// SetEpoch ran before the log was loaded, and could check only the epoch in the shutdown
		// marker. The last epoch is read before the current one, because a newer leader may be
		// appending already.
		l.health.rejectAllCalls(l.ReportUnassignedEpoch(current))
	}
	return l.health.check()
}

// load recovers the log and makes its segments and offsets visible to readers.
func (ld *loader) load() error {
	l := ld.log
	r, err := recoverLog(ld.o, l.dir(), l.gaps, &l.health)
	if err == nil {
		err = ld.publishRecovered(r)
	}
	if err != nil {
		for _, s := range r.segs { // an open file would keep its space after its deletion
			s.retire()
		}
		return err
	}
	ld.o = nil
	return nil
}

// publishRecovered makes the segments, offsets and producers that recovery has found the state of
// the log.
func (ld *loader) publishRecovered(r *recovery) error {
	l, o := ld.log, ld.o
	// Leave the writing of the leader epoch file to the next sync, which is cheaper when many logs are
	// opened.
	epochsDirty := r.epochsNew && o.AlreadySynced
	if r.epochsNew && !epochsDirty {
		err := files.WriteEpochFile(l.fs(), l.dir().epochPath(), r.epochs)
		// On a full disk a later sync writes the leader epoch file, and the recovery point does not move
		// until then.
		if epochsDirty = files.IsDiskFull(err); err != nil && !epochsDirty {
			return err
		}
	}
	active := r.segs[len(r.segs)-1]
	if err := active.readFirstTime(); err != nil {
		return err
	}
	l.writer.mu.Lock()
	defer l.writer.mu.Unlock()
	l.segments.bytes.Store(totalSize(r.segs))
	l.writer.mu.producers, l.writer.mu.snapshotAt, l.writer.mu.epochsDirty = r.producers, r.snapshotAt, epochsDirty
	l.epochs.Store(&epochList{starts: r.epochs, current: l.epochs.Load().current, last: r.tail.epoch})
	if o.AtShutdown == nil || !o.CleanShutdown {
		start := r.logStart()
		l.start.Store(start)
		l.setEnd(r.tail.next)
		l.hw.Store(min(max(o.HighWatermark, start, r.segs[0].base), r.tail.next))
		l.setSynced(r.tail.next)
		if epochsDirty {
			l.setSynced(min(r.scannedFrom, r.tail.next))
			l.writer.unsyncedSince.Store(max(1, l.o.Wall().UnixNano()))
		}
	}
	active.durableSize.Store(active.size.Load()) // recovery has synced what it found
	if err := files.IgnoreDiskFull(l.removals.load(r.removedBelow, o.GapsTracked)); err != nil {
		return err
	}
	r.producers.Txns.AdvanceHighWatermark(l.hw.Load())
	l.txns.Store(r.producers.Txns)
	l.segments.replace(r.segs)
	return nil
}
