package storage

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// Dirs keeps a broker's logs in one or more log directories. It places, opens and deletes logs and runs their background
// work. A directory whose disk fails goes offline with its logs; the others continue. Appends take no lock of Dirs.
//
// Each directory has its own goroutines for syncs, checkpoints, retention, scrubbing and deletion,
// so a slow disk does not hold up that work on the others. All file operations of its logs go
// through its diskWatch, which notices errors, stalls and a full disk. The life cycle is OpenDirs,
// OpenAll for the partitions that the cluster has assigned, Run, and Close.
type Dirs struct {
	env
	cache        *commitlog.FileCache
	configs      commitlog.ConfigPool
	cleaner      cleaner
	mover        mover
	pendingMarks pendingMarks

	confirmed     atomic.Bool                   // ClearSuspectedLosses was called
	unaccounted   map[files.TopicPartition]bool // partitions that a checkpoint lists but that have no directory
	limitsChanged chan struct{}                 // wakes watchDisks after SetLimits
	failures      chan *directory               // failed directories, for watchDisks to take offline
}

// env is the state that the components of Dirs share.
type env struct {
	o           DirsOptions
	limits      atomic.Pointer[DirsLimits]
	incarnation uuid.UUID // the random id of this run of the process
	metrics     *dirsMetrics
	dirs        []*directory
	table       slotTable
	pageCache   *pageCacheLimiter
}

// StartupLog is a partition's directory that existed at startup.
type StartupLog struct {
	files.TopicPartition
	TopicID    uuid.UUID // zero if partition.metadata is missing or corrupt
	Dir        string    // path of the log directory that holds the partition
	Start, End int64     // from the clean shutdown marker or the checkpoints; End is -1 if unknown
}

// DirInfo describes a log directory.
type DirInfo struct {
	Path          string
	ID            uuid.UUID
	Device        string // identifies the directory's file system; empty if unknown
	Err           error  // why the directory is offline; nil if it is online
	Total, Usable int64  // bytes of the file system, in which retained logs count as free; -1 when unknown
	StrayBytes    int64  // the total size of the stray logs
	BytesToFree   int64  // the bytes that must be freed before producers can write
	Reserve       int64  // the bytes that producers must leave free
	Cordoned      bool   // the directory gets no new logs; set only by Describe
	Logs          []LogInfo
}

// LogInfo describes one log in a log directory.
type LogInfo struct {
	files.TopicPartition
	TopicID uuid.UUID
	Size    int64
	Future  bool  // the log is the incomplete destination of a move to this directory
	Lag     int64 // offsets that the move has not copied yet
}

// OpenDirs locks the log directories, verifies their owner and reads the state that the last run
// left in them. It opens no log. A directory that cannot be used goes offline. OpenDirs fails if
// all directories are offline, if one belongs to another cluster or node (*ForeignDirError), or if
// another process has locked one (vfs.ErrLocked).
func OpenDirs(o DirsOptions) (*Dirs, error) {
	if len(o.Paths) == 0 {
		return nil, errors.New("no log directory is configured")
	}
	d := newDirs(o)
	st := startup{env: &d.env, unaccounted: d.unaccounted}
	if err := st.run(); err != nil {
		for _, dir := range d.dirs {
			dir.unlock()
		}
		return nil, err
	}
	d.metrics = newDirsMetrics(d)
	return d, nil
}

func newDirs(o DirsOptions) *Dirs {
	o.setDefaults()
	d := &Dirs{
		o: o, incarnation: o.Incarnation,
		cache:         commitlog.NewFileCache(o.MaxOpenFiles),
		unaccounted:   map[files.TopicPartition]bool{},
		limitsChanged: make(chan struct{}, 1),
		failures:      make(chan *directory, len(o.Paths)),
	}
	d.table.mu.slots = map[files.TopicPartition]*slot{}
	d.pendingMarks.byReplica = map[replicaID]incomplete.Causes{}
	d.mover = mover{env: &d.env, logOptions: d.logOptions, wake: make(chan struct{}, 1)}
	d.mover.limiter = ratelimit.Limiter{Clock: o.Mono, Slack: minMoveSleep}
	d.pageCache = newPageCacheLimiter(&d.env)
	d.storeLimits(o.DirsLimits)
	d.cleaner = cleaner{env: &d.env, wake: make(chan struct{}, 1)}
	d.cleaner.limiter = ratelimit.Limiter{Clock: o.Mono, Slack: time.Millisecond}
	d.cleaner.configure(o.Cleaner.withDefaults())
	for _, path := range o.Paths {
		d.dirs = append(d.dirs, newDirectory(d, path))
	}
	return d
}

// LogsFoundAtStartup returns a sorted list of the partitions that were on disk at startup and have
// not been deleted or quarantined since.
func (d *Dirs) LogsFoundAtStartup() []StartupLog {
	d.table.mu.RLock()
	defer d.table.mu.RUnlock()
	var out []StartupLog
	for tp, s := range d.table.mu.slots {
		if s.dir == nil {
			continue
		}
		f := StartupLog{TopicPartition: tp, TopicID: s.id, Dir: s.dir.path, Start: max(0, s.hint.Offsets[dirstate.CheckpointLogStart]), End: -1}
		if e := s.hint.Ends; e != nil {
			f.Start, f.End = e.Start, e.End
		}
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b StartupLog) int { return a.TopicPartition.Compare(b.TopicPartition) })
	return out
}

// Get returns an open log.
func (d *Dirs) Get(tp files.TopicPartition) (*commitlog.Log, bool) { return d.table.get(tp) }

// DirOf returns the path of the log directory that holds a partition, whether its log has opened or
// not. The path is empty if there is none.
func (d *Dirs) DirOf(tp files.TopicPartition) string {
	d.table.mu.RLock()
	defer d.table.mu.RUnlock()
	if s := d.table.mu.slots[tp]; s != nil && s.dir != nil {
		return s.dir.path
	}
	return ""
}

// SetLogConfig replaces the settings of a log, if it is open.
func (d *Dirs) SetLogConfig(tp files.TopicPartition, c commitlog.Config) {
	if l, ok := d.Get(tp); ok {
		l.SetConfig(c)
	}
}

// Describe lists the directories and the logs in them, in order.
func (d *Dirs) Describe() []DirInfo {
	out := d.DescribeSpace()
	for n, dir := range d.dirs {
		slots, i := d.table.slotsOf(dir), &out[n]
		i.Cordoned = d.isCordoned(dir)
		d.table.mu.RLock()
		for _, s := range slots {
			size := int64(0)
			if s.log != nil {
				size = s.log.Size()
			} else if s.hint.Ends != nil {
				size = s.hint.Ends.Size
			}
			i.Logs = append(i.Logs, LogInfo{TopicPartition: s.tp, TopicID: s.id, Size: size})
		}
		d.table.mu.RUnlock()
		i.Logs = append(i.Logs, d.mover.futureLogs(dir)...)
	}
	return out
}

// DescribeSpace lists the log directories with their disk space, like Describe but without their logs.
func (d *Dirs) DescribeSpace() []DirInfo {
	out := make([]DirInfo, len(d.dirs))
	for i, dir := range d.dirs {
		strays := max(dir.strayBytes.Load(), dir.strays.bytes())
		out[i] = DirInfo{
			Path: dir.path, ID: dir.id, Err: dir.offline(), Total: dir.total.Load(), Usable: dir.usable(),
			StrayBytes: strays, Device: dir.device, BytesToFree: max(0, -dir.watch.space.BytesLeftForProducers()),
			Reserve: dir.limits.Load().Reserve.bytesFor(max(0, dir.total.Load())),
		}
	}
	return out
}

// OnOffline adds a function to call when a log directory goes offline after OpenDirs. The function
// is called without locks, and gets the directory's path, its first error and its partitions.
func (d *Dirs) OnOffline(f func(path string, err error, lost []files.TopicPartition)) {
	d.table.mu.Lock()
	defer d.table.mu.Unlock()
	d.table.mu.onOffline = append(d.table.mu.onOffline, f)
}

// takeOffline stops all I/O in a directory, calls the OnOffline callbacks and abandons its logs. It acts only once.
func (d *Dirs) takeOffline(dir *directory, err error) {
	dir.watch.fail(err)
	if dir.offlineHandled.Swap(true) {
		return
	}
	dir.recordFailure()
	err = dir.offline()
	logs := d.table.logsOf(dir)
	var lost []files.TopicPartition
	for _, s := range d.table.slotsOf(dir) {
		lost = append(lost, s.tp)
	}
	d.table.mu.RLock()
	callbacks := slices.Clone(d.table.mu.onOffline)
	d.table.mu.RUnlock()
	d.o.Logger.Error("taking the log directory and all replicas in it offline",
		"dir", dir.path, "partitions", len(lost), "err", err)
	for _, f := range callbacks {
		f(dir.path, err, lost)
	}
	for _, l := range logs {
		l.CloseWithoutSync()
	}
}

// ErrClosed is returned by operations that are called after Close.
var ErrClosed = errors.New("log directories are closed")

// Run does the background work until ctx ends: syncs, checkpoints, retention, compaction, scrubbing and moves. It waits
// for that work to stop, except on a hung disk.
func (d *Dirs) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for _, dir := range d.dirs {
		wg.Go(func() { d.runDirectory(ctx, dir) })
	}
	wg.Go(func() { d.watchDisks(ctx) })
	wg.Go(func() { d.cleaner.run(ctx) })
	wg.Go(func() { d.mover.run(ctx) })
	wg.Go(func() { d.pageCache.run(ctx) })
	wg.Wait()
	return nil
}

// logger returns a logger with the topic and partition of l as attributes.
func (e *env) logger(l *commitlog.Log) *slog.Logger {
	tp := l.TopicPartition()
	return e.o.Logger.With("topic", tp.Topic, "partition", tp.Partition)
}

// Kinds of DirProblem.
const (
	DirProblemOffline = "offline" // after an I/O error, until a restart
	DirProblemStalled = "stalled" // until the disk responds
	DirProblemFull    = "full"    // until space is freed
)

// DirProblem describes why a log directory accepts no writes.
type DirProblem struct {
	Path string
	Kind string
	Err  error
}

// Problems lists the directories that accept no writes, each with its worst problem. It never blocks.
func (d *Dirs) Problems() []DirProblem {
	var out []DirProblem
	for _, dir := range d.dirs {
		if err := dir.offline(); err != nil {
			out = append(out, DirProblem{dir.path, DirProblemOffline, err})
		} else if stall := dir.watch.stalled.Load(); stall != nil {
			out = append(out, DirProblem{dir.path, DirProblemStalled, stall})
		} else if dir.watch.space.Full() {
			out = append(out, DirProblem{dir.path, DirProblemFull, &files.FullError{Dir: dir.path}})
		}
	}
	return out
}

// writable reports whether the directory is neither stalled nor full.
func (dir *directory) writable() bool {
	return dir.watch.stalled.Load() == nil && !dir.watch.space.Full()
}
