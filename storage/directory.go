package storage

import (
	"io"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

const lockFile = ".lock"

// directory is one log directory.
type directory struct {
	*env
	path  string // as configured
	key   string // absolute: what siblings know it by
	fs    watchedFS
	watch *diskWatch
	lock  io.Closer
	disk  vfs.Disk // nil where there is no such thing; open from before the first log is until unlock
	id    uuid.UUID
	gone  atomic.Bool // takeOffline has done its work

	scanned bool // what it holds is known: it was usable at start
	clean   bool // the last run ended with a clean stop
	doubts  dirstate.Doubts
	marking sync.Once            // of markFailed
	start   dirstate.StartRecord // of this run

	count           int                     // guarded by slotTable.mu: of its slots
	slots           atomic.Pointer[[]*slot] // of this directory, in order; nil when the map changed
	total, free     atomic.Int64            // bytes of the disk at the last look; -1 not known
	ballasted       atomic.Bool             // the ballast file is there
	loggedNoBallast bool                    // the log says that the ballast cannot be made; of measure alone
	loggedFull      bool                    // the log says that the reserve is reached; of measure alone

	checkpoints checkpointer
	syncs       syncScheduler
	reaper      reaper
	trims       trimQueue
	naming      sync.Mutex // held from the check that a name is free until its directory is made
}

func newDirectory(d *Dirs, path string) *directory {
	w := &diskWatch{path: path, logger: d.o.Logger, mono: d.o.Mono, base: d.o.Mono().Add(-1)}
	key, err := filepath.Abs(path)
	if err != nil {
		key = filepath.Clean(path)
	}
	dir := &directory{env: &d.env, path: path, key: key, watch: w, fs: watchedFS{inner: d.o.FS, w: w}}
	dir.checkpoints = checkpointer{env: &d.env, dir: dir, stale: map[files.TopicPartition]bool{}}
	dir.syncs = syncScheduler{env: &d.env, dir: dir}
	w.notify = func() { d.failures <- dir } // has room for one of each
	w.budget.Store(unlimitedBudget)
	dir.total.Store(-1)
	dir.free.Store(-1)
	dir.checkpoints.progress.wake = make(chan struct{}, 1)
	dir.syncs.queue.wake = make(chan struct{}, d.o.SyncWorkers)
	dir.syncs.flushes.wake = make(chan struct{}, 1)
	dir.trims.wake = make(chan struct{}, 1)
	dir.reaper.wake = make(chan struct{}, 1)
	return dir
}

// offline is why the directory is not in service, nil when it is.
func (dir *directory) offline() error { return dir.watch.refuse() }

func (dir *directory) unlock() {
	if dir.disk != nil {
		_ = dir.disk.Close()
	}
	if dir.lock != nil {
		_ = dir.lock.Close()
		dir.lock = nil
	}
}
