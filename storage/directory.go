package storage

import (
	"hash/maphash"
	"io"
	"io/fs"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/iosched"
)

const lockFile = ".lock"

// directory is one log directory.
type directory struct {
	*env
	path           string // as configured
	key            string // the absolute path, as the karst.start files list it
	fs             watchedFS
	watch          *diskWatch
	lock           io.Closer
	disk           vfs.Disk // nil if the file system cannot be synced as a whole; opened before any log
	id             uuid.UUID
	root           fs.FileInfo    // the directory that path referred to at startup
	device         string         // see vfs.Device
	queue          *iosched.Queue // nil if the directory was offline at startup
	offlineHandled atomic.Bool    // takeOffline has run

	scanned           bool // the directory was readable at startup, so its partitions are known
	clean             bool // the last run ended with a clean shutdown
	suspectedLosses   dirstate.SuspectedLosses
	registered        registrations          // as loaded at startup
	failureMarkerOnce sync.Once              // ensures that the failure markers are written only once
	start             dirstate.StartupRecord // the content of karst.start for this run of the process

	count       int          // partitions here, or being created here; guarded by slotTable.mu
	slots       slotOrder    // guarded by slotTable.mu
	total, free atomic.Int64 // bytes at the last measurement; -1 if unknown
	strayBytes  atomic.Int64 // size of the stray logs at the last measurement
	hasBallast  atomic.Bool  // ballastFile exists
	// loggedNoBallast is set if a failure to create ballastFile has already been logged. Only
	// measureSpace uses it.
	loggedNoBallast bool
	// loggedFull is the disk-full state that was last logged. Only measureSpace uses it.
	loggedFull bool
	measuredAt time.Time // used only by measureSpace

	wakeCleaner chan struct{}

	checkpoints  checkpointer
	syncs        syncScheduler
	journal      journalScheduler
	preallocator preallocator
	deletions    deletionQueue
	strays       strayList
	retained     retainedList
	losses       lossReportList
	trims        logQueue // logs that need retention; see commitlog.Options.OnRetentionDue
	compacted    logQueue // logs with replaced segments to unlink
	scrubs       logQueue // see Dirs.ScheduleScrub
	hooks        logHooks
	createMu     sync.Mutex // held from checking that a name is unused until its directory is created
}

// logHooks are callbacks for commitlog.Options. All logs of a directory share them, so that no log
// needs closures of its own.
type logHooks struct {
	offline      func(error)
	trimmed      func(*commitlog.Log)
	corrupt      func(*commitlog.Log, commitlog.Corruption)
	leaveJournal func(*commitlog.Log) error
}

func newDirectory(d *Dirs, path string) *directory {
	w := &diskWatch{path: path, logger: d.o.Logger, mono: d.o.Mono, base: d.o.Mono().Add(-1)}
	key, err := filepath.Abs(path)
	if err != nil {
		key = filepath.Clean(path)
	}
	dir := &directory{env: &d.env, path: path, key: key, watch: w, fs: watchedFS{inner: d.o.FS, w: w}}
	dir.checkpoints = checkpointer{env: &d.env, dir: dir, stale: map[files.TopicPartition]checkpointSet{}}
	dir.checkpoints.seed = maphash.MakeSeed()
	dir.syncs = syncScheduler{env: &d.env, dir: dir}
	dir.preallocator = preallocator{env: &d.env, dir: dir, wake: make(chan struct{}, 1)}
	dir.preallocator.mu.watched = map[*slot]*writeRate{}
	w.notify = func() { d.failures <- dir } // never blocks: the channel has room for every directory
	dir.hooks = logHooks{
		offline: func(err error) { d.takeOffline(dir, err) }, trimmed: dir.trims.add, corrupt: d.reportCorruption,
		leaveJournal: func(l *commitlog.Log) error { return dir.journal.release(l.TopicPartition()) },
	}
	dir.journal = journalScheduler{env: &d.env, dir: dir, wake: make(chan struct{}, 1)}
	dir.journal.wakePreparer, dir.journal.wakeRetirer = make(chan struct{}, 1), make(chan struct{}, 1)
	dir.watch.lowOnSpace, dir.wakeCleaner = make(chan struct{}, 1), d.cleaner.wake
	dir.journal.erasures = make(chan chan struct{})
	dir.retained.wake, dir.retained.loaded = make(chan struct{}, 1), make(chan struct{})
	dir.retained.mu.byTopic = map[uuid.UUID][]*RetainedLog{}
	w.retained = &dir.retained
	dir.total.Store(-1)
	dir.free.Store(-1)
	dir.checkpoints.progress.wake = make(chan struct{}, 1)
	dir.syncs.queue.wake = make(chan struct{}, d.o.SyncWorkers)
	dir.syncs.backlogs.wake = make(chan struct{}, d.o.SyncWorkers)
	dir.syncs.flushes.wake = make(chan struct{}, 1)
	dir.trims.wake, dir.scrubs.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	dir.deletions.wake, dir.compacted.wake = make(chan struct{}, 1), make(chan struct{}, 1)
	return dir
}

// offline returns the error that took the directory out of service, or nil if it is online.
func (dir *directory) offline() error { return dir.watch.offlineError() }

// reuseName removes an earlier log of tp from the checkpoints and the journal, before a new log
// gets that name.
func (dir *directory) reuseName(tp files.TopicPartition) error {
	if err := dir.checkpoints.purgeStale(tp); err != nil {
		return err
	}
	return dir.journal.release(tp)
}

func (dir *directory) unlock() {
	if dir.journal.Journal != nil {
		dir.journal.CloseKeepingFiles()
	}
	if dir.disk != nil {
		_ = dir.disk.Close()
	}
	if dir.lock != nil {
		_ = dir.lock.Close()
		dir.lock = nil
	}
}
