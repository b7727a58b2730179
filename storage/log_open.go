package storage

import (
	"fmt"
	"io"
	"log/slog"
	"time"
)

// Open opens the log in o.Dir, or makes one that begins at o.LogStart. After an unclean stop it reads the log from the
// recovery point on: a torn tail is cut; damage is a *CorruptError, and then nothing was changed. With o.CleanEnd the
// directory is only listed: if the sizes are right, no file is opened until the log is used.
func Open(o Options) (*Log, error) {
	l := newLog(o)
	if l.o.Clean && l.o.CleanEnd != nil {
		l.trust(*l.o.CleanEnd)
		if unchangedSinceStop(&l.o) {
			return l, nil
		}
	}
	err := l.load()
	if err != nil {
		l.Abandon()
	}
	l.report()
	if err != nil {
		return nil, fmt.Errorf("open log %s: %w", o.Dir, err)
	}
	return l, nil
}

func newLog(o Options) *Log {
	if o.Cache == nil {
		o.Cache = NewFileCache(1024)
	}
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.NewTextHandler(io.Discard, nil))
	}
	o.Logger = o.Logger.With("topic", o.Topic, "partition", o.Partition)
	l := &Log{o: o, gaps: newGapMarks()}
	l.tracked.Store(o.Tracked)
	l.ceiling.Store(noLimit)
	l.config.Store(o.Config.filled())
	l.home.Store(l.newHome(&l.o))
	l.epochs.Store(&epochList{lead: EpochStart{Epoch: -1}, last: -1})
	l.txns.Store(newTxnList())
	l.cleaned.Store(max(0, o.Cleaned))
	return l
}

// trust takes the ends from the marker of a clean stop.
func (l *Log) trust(e Ends) {
	l.start.Store(e.Start)
	l.setEnd(e.End)
	l.hw.Store(min(max(e.HighWatermark, e.Start), e.End))
	l.synced.Store(e.End)
	l.size.Store(e.Size)
	l.epochs.Store(&epochList{lead: EpochStart{Epoch: -1}, last: e.Epoch})
	l.txns.Load().first.Store(e.Stable)
}

// unchangedSinceStop reports whether the segments of a cleanly closed log still have their size. It opens no file.
func unchangedSinceStop(o *Options) bool {
	entries, err := o.FS.ReadDir(o.Dir)
	if err != nil {
		return false
	}
	y, err := readLayout(entries)
	return err == nil && y.size == o.CleanEnd.Size && !y.disputed
}

// ready loads the log at its first use, and refuses when it failed or was closed.
func (l *Log) ready() error {
	if f := l.failed.Load(); f != nil {
		return f.err
	}
	if l.segments.Load() != nil {
		return nil
	}
	return l.loadOnce()
}

func (l *Log) loadOnce() error {
	l.loading.Lock()
	defer l.loading.Unlock()
	if l.segments.Load() != nil || l.failed.Load() != nil {
		return l.check()
	}
	if err := l.load(); err != nil {
		l.refuse(err)
	} else if last, current := l.LastEpoch(), l.floor.Load()-1; current >= 0 && last > current {
		// SetEpoch saw only the marker. The last epoch is read first: a newer leader may be appending already.
		l.refuse(l.DisputeEpoch(current))
	}
	return l.check()
}

// install makes the opened log the one that everybody sees.
func (l *Log) install(o *opened) error {
	epochsDirty := o.epochsNew && l.o.Durable // left to the next sync, which many logs share
	if o.epochsNew && !epochsDirty {
		err := WriteEpochFile(l.fs(), l.epochPath(), o.epochs)
		if epochsDirty = diskFull(err); err != nil && !epochsDirty { // without room the recovery point stays where it was
			return err
		}
	}
	active := o.segs[len(o.segs)-1]
	if err := active.readFirstTime(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	size := int64(0)
	for _, s := range o.segs {
		size += s.size.Load()
	}
	l.size.Store(size)
	l.mu.producers, l.mu.snapshotAt, l.mu.epochsDirty = o.producers, o.snapshotAt, epochsDirty
	l.epochs.Store(&epochList{starts: o.epochs, lead: l.epochs.Load().lead, last: o.tail.epoch})
	if l.o.CleanEnd == nil || !l.o.Clean {
		start := l.openedStart(o)
		l.start.Store(start)
		l.setEnd(o.tail.next)
		l.hw.Store(min(max(l.o.HighWatermark, start), o.tail.next))
		l.synced.Store(o.tail.next)
		if epochsDirty {
			l.synced.Store(min(o.fromPoint, o.tail.next))
			l.unsyncedSince.Store(max(1, l.o.Wall().UnixNano()))
		}
	}
	o.producers.txns.replicated(l.hw.Load())
	l.txns.Store(o.producers.txns)
	l.segments.Store(&o.segs)
	return nil
}
