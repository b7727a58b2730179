// Package storage keeps the logs of a broker's partitions in Apache Kafka's layout, byte for byte: a Log is one
// partition, Dirs the directories that hold them. It finds its way back after a crash at any moment, tells a torn tail
// from damage, and never serves or acknowledges what a failed disk may have dropped.
package storage

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/uuid"
)

// Dirs keeps the logs of a broker in one or several directories: finds, opens, places, syncs, tends and deletes them. A
// directory whose disk fails goes offline with its logs; the others go on.
//
// Lock order: Dirs.mu is taken last and never held over I/O or a callback. Appends take no lock of Dirs.
type Dirs struct {
	incarnation uuid.UUID // of this run; set by OpenDirs
	o           DirsOptions
	cache       *FileCache
	clock       *steadyClock
	dirs        []*directory
	meter       *dirsMetrics

	confirmed atomic.Bool // ConfirmStart was called
	// unaccounted are in a checkpoint, have no directory, and no manifest says whether they were deleted. Set by OpenDirs.
	unaccounted map[TopicPartition]bool

	cleaner cleanerState
	moves   moves
	limits  atomic.Pointer[DirsLimits]
	limited chan struct{} // the limits were replaced, which who watches the disks has to know

	slotOf   sync.Map        // *Log to *slot, for callers on the hot path
	failures chan *directory // directories whose watch noticed a failure; Run takes them offline

	mu struct {
		sync.RWMutex
		slots     map[TopicPartition]*slot
		closed    bool
		onOffline []func(path string, err error, lost []TopicPartition)
	}
}

// FoundLog is a partition's directory that was there at start.
type FoundLog struct {
	TopicPartition
	TopicID    uuid.UUID // zero when partition.metadata is missing or damaged
	Dir        string    // path of the log directory that holds it
	Start, End int64     // from the clean marker or the checkpoints; End -1 when not known without opening
}

// DirInfo describes a log directory.
type DirInfo struct {
	Path          string
	ID            uuid.UUID
	Err           error // not nil: offline, and why
	Total, Usable int64 // bytes of the filesystem; -1 when not known
	Logs          []LogInfo
}

// LogInfo describes one log in it.
type LogInfo struct {
	TopicPartition
	TopicID uuid.UUID
	Size    int64
	Future  bool  // on its way here from another directory
	Lag     int64 // offsets that are missing here, of one that is on its way
}

// OpenDirs locks the directories, checks whose they are and reads what the last run left in them. It opens no log. A
// directory that cannot be used is offline; it is an error if all are, if one belongs to another cluster or node
// (*ForeignDirError), or if another process has one (vfs.ErrLocked).
func OpenDirs(o DirsOptions) (*Dirs, error) {
	o.fill()
	if len(o.Paths) == 0 {
		return nil, errors.New("no log directory is configured")
	}
	d := &Dirs{o: o, incarnation: o.Incarnation, cache: NewFileCache(o.MaxOpenFiles), clock: newSteadyClock(o.Wall, o.Uptime), failures: make(chan *directory, len(o.Paths))}
	d.mu.slots, d.unaccounted = map[TopicPartition]*slot{}, map[TopicPartition]bool{}
	d.moves.wake, d.limited = make(chan struct{}, 1), make(chan struct{}, 1)
	d.limits.Store(&o.DirsLimits)
	d.SetMoveRate(math.MaxInt64)
	d.cleaner.wake, d.cleaner.throttle.mono = make(chan struct{}, 1), o.Mono
	d.cleaner.options.Store(o.Cleaner.filled())
	for _, path := range o.Paths {
		d.dirs = append(d.dirs, newDirectory(d, path))
	}
	if err := d.start(); err != nil {
		for _, dir := range d.dirs {
			dir.unlock()
		}
		return nil, err
	}
	d.meter = newDirsMetrics(d)
	return d, nil
}

// Found lists the partitions that were on disk at start and are not deleted or set aside since, in order.
func (d *Dirs) Found() []FoundLog {
	d.mu.RLock()
	defer d.mu.RUnlock()
	var out []FoundLog
	for tp, s := range d.mu.slots {
		if s.dir == nil {
			continue
		}
		f := FoundLog{TopicPartition: tp, TopicID: s.id, Dir: s.dir.path, Start: max(0, s.hint.offsets[logStart]), End: -1}
		if e := s.hint.ends; e != nil {
			f.Start, f.End = e.Start, e.End
		}
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b FoundLog) int { return a.TopicPartition.Compare(b.TopicPartition) })
	return out
}

// Get returns an open log.
func (d *Dirs) Get(tp TopicPartition) (*Log, bool) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if s := d.mu.slots[tp]; s != nil && s.log != nil {
		return s.log, true
	}
	return nil, false
}

// SetConfig replaces the settings of a log, if it is open.
func (d *Dirs) SetConfig(tp TopicPartition, c Config) {
	if l, ok := d.Get(tp); ok {
		l.SetConfig(c)
	}
}

// Describe lists the directories and the logs in them, in order.
func (d *Dirs) Describe() []DirInfo {
	out := make([]DirInfo, 0, len(d.dirs))
	for _, dir := range d.dirs {
		slots := d.slotsOf(dir)
		i := DirInfo{Path: dir.path, ID: dir.id, Err: dir.offline(), Total: dir.total.Load(), Usable: dir.free.Load()}
		d.mu.RLock()
		for _, s := range slots {
			size := int64(0)
			if s.log != nil {
				size = s.log.Size()
			} else if s.hint.ends != nil {
				size = s.hint.ends.Size
			}
			i.Logs = append(i.Logs, LogInfo{TopicPartition: s.tp, TopicID: s.id, Size: size})
		}
		d.mu.RUnlock()
		i.Logs = append(i.Logs, d.future(dir)...)
		out = append(out, i)
	}
	return out
}

// OnOffline adds a function that is called, without locks, when a directory goes offline after OpenDirs: with its path,
// the first error and the partitions it held.
func (d *Dirs) OnOffline(f func(path string, err error, lost []TopicPartition)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.onOffline = append(d.mu.onOffline, f)
}

// takeOffline gives a directory up: nothing is written to it any more, its logs are abandoned and whoever wants to know
// is told. Later calls for the same directory do nothing.
func (d *Dirs) takeOffline(dir *directory, err error) {
	dir.watch.fail(err)
	if dir.gone.Swap(true) {
		return
	}
	d.markFailed(dir)
	err = dir.offline()
	logs := d.logsOf(dir)
	var lost []TopicPartition
	for _, s := range d.slotsOf(dir) {
		lost = append(lost, s.tp)
	}
	d.mu.RLock()
	tell := slices.Clone(d.mu.onOffline)
	d.mu.RUnlock()
	d.o.Logger.Error("log directory goes offline with all its partitions", "dir", dir.path, "partitions", len(lost), "err", err)
	for _, f := range tell {
		f(dir.path, err, lost)
	}
	for _, l := range logs {
		l.Abandon()
	}
}

// ErrClosed refuses work after Close.
var ErrClosed = errors.New("log directories are closed")

// Run syncs, tends, checkpoints and deletes until ctx ends, and returns when all of that has ended. It does not wait for
// a disk that hangs.
func (d *Dirs) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, dir := range d.dirs {
		wg.Go(func() { d.runDirectory(ctx, dir) })
	}
	wg.Go(func() { d.watchDisks(ctx) })
	wg.Go(func() { d.runCleaner(ctx) })
	wg.Go(func() { d.runMoves(ctx) })
	wg.Wait()
	return nil
}

// logger returns a logger that names the partition of l.
func (d *Dirs) logger(l *Log) *slog.Logger {
	tp := l.TopicPartition()
	return d.o.Logger.With("topic", tp.Topic, "partition", tp.Partition)
}
