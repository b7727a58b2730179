package storage

import (
	"cmp"
	"context"
	"crypto/rand"
	"io"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/iosched"
)

// DirsOptions configure the log directories.
type DirsOptions struct {
	FS    vfs.FS
	Paths []string // log.dirs
	// DataDir is the node's data directory, or empty. The failure of a log directory is recorded
	// there, because the failed disk may accept no more writes.
	DataDir string
	// Devices provides the I/O queue of each disk, which the metadata log uses too. It may be nil.
	Devices *iosched.Devices

	ClusterID string // a directory of another cluster is rejected
	NodeID    int32  // a directory of another node is rejected
	// HasRunBefore indicates that this is not the node's first run. An empty directory is then
	// assumed to be an unmounted disk and goes offline, unless the other directories show that its
	// path is new.
	HasRunBefore bool

	Incarnation uuid.UUID // the id of this run of the process; zero generates one
	// RegisteredRun is the last run that the cluster has registered, or zero. If a directory has no
	// record of that run, its logs are marked.
	RegisteredRun uuid.UUID

	Wall, Mono func() time.Time // nil is time.Now
	// ExpiryClock returns the time that is used for all age-based deletion; nil means Wall. It can
	// be far behind Wall.
	ExpiryClock func() time.Time
	Logger      *slog.Logger // nil discards
	Failures    *taskhealth.Tracker
	// Cutoff returns the wall-clock time since which the cluster has been running for a total of
	// term, not counting downtime. If it is nil, the cluster is assumed to have had no downtime.
	Cutoff     func(term time.Duration) time.Time
	Registerer prometheus.Registerer
	BootID     func() string // changes with every boot of the machine; nil reads the kernel's boot id
	Rand       io.Reader     // for ids; nil is crypto/rand

	MaxOpenFiles    int // cap on open files of all logs; 0 is half of the descriptor limit
	RecoveryThreads int // num.recovery.threads.per.data.dir; 0 is 2. All directories together leave one processor free
	// SharedSyncThreshold is the number of logs at which one sync of the whole file system replaces
	// their individual syncs; 0 is 200. Such a sync also waits for the data of other programs.
	SharedSyncThreshold   int
	SyncWorkers           int           // concurrent syncs per directory, for small and large syncs separately; 0 is 8
	RetentionInterval     time.Duration // log.retention.check.interval.ms; 0 is 5 minutes
	HighWatermarkInterval time.Duration // replica.high.watermark.checkpoint.interval.ms, also for log start offsets; 0 is 5 s
	RecoveryPointInterval time.Duration // log.flush.offset.checkpoint.interval.ms; 0 is 1 minute
	StrayTTL              time.Duration // how long a stray log is kept; 0 is 7 days
	DirsLimits
	// DeleteGrace returns karst.delete.grace, for which the logs of deleted topics are retained; nil is 0.
	DeleteGrace func() time.Duration
	// Pinned reports whether a restore is reading a retained log, which then neither expires nor is
	// evicted. It may be nil.
	Pinned func(topic uuid.UUID, partition int32) bool
	// BallastBytes is the size of the ballast file in each directory, which is deleted to free
	// space when the disk is almost full; 0 for none.
	BallastBytes int64

	Cleaner CleanerOptions // settings for compaction
	Scrub   ScrubOptions   // background verification of checksums

	// OnSynced is called, without locks, after a log has been synced, with the end offset that is
	// now durable.
	OnSynced func(l *commitlog.Log, end int64)
	// OnCorruption is called, without locks, when the scrubber, compaction or a read finds
	// corruption. It is called once per log, until the log is emptied or reopened. A leader then
	// resigns, and a follower rebuilds its log. If it is nil, the corruption is only logged.
	OnCorruption func(l *commitlog.Log, d commitlog.Corruption)
	// OnVerified is called by the scrubber, without locks, with each intact range of an uncompacted log, for comparison with
	// other replicas. The scrubber waits for it.
	OnVerified func(ctx context.Context, l *commitlog.Log, s commitlog.RangeChecksum)
}

// DirsLimits are the options that may be changed while the directories are in use; see Dirs.SetLimits.
type DirsLimits struct {
	FlushInterval   time.Duration // karst.flush.interval.ms: maximum age of unsynced data; 0 leaves it to the kernel
	StallTimeout    time.Duration // karst.disk.stall.ms: a write or sync that takes longer stalls the directory; 0 disables
	Reserve         DiskReserve   // karst.disk.reserve
	Cordoned        []string      // cordoned.log.dirs: paths that get no new logs
	PageCacheWindow int64         // karst.page.cache.window.bytes; 0 leaves the page cache to the kernel
}

// SetLimits replaces the limits at run time. A new reserve applies within two seconds, a new flush interval within ten.
func (d *Dirs) SetLimits(l DirsLimits) {
	d.storeLimits(l)
	timeutil.Wake(d.limitsChanged)
	for _, dir := range d.dirs {
		timeutil.Wake(dir.retained.wake) // DeleteGrace may have changed too
	}
}

// LimitOpenFiles lets the logs keep n files open, but no more than MaxOpenFiles.
func (d *Dirs) LimitOpenFiles(n int) { d.cache.SetMax(min(n, d.o.MaxOpenFiles)) }

func (d *Dirs) storeLimits(l DirsLimits) {
	d.limits.Store(&l)
	d.cache.Evictions.Enabled.Store(l.PageCacheWindow > 0)
}

// DiskReserve is the disk space that producers must leave free: Percent of the disk, at most MaxBytes, or MaxBytes
// if Percent is 0. The zero value means 5 %, at most 10 GiB. A negative MaxBytes means no reserve.
type DiskReserve struct {
	Percent  float64
	MaxBytes int64
}

// bytesFor returns the reserve in bytes for a disk of total bytes.
func (r DiskReserve) bytesFor(total int64) int64 {
	switch {
	case r == DiskReserve{}:
		r = DiskReserve{Percent: 5, MaxBytes: 10 << 30}
	case r.MaxBytes < 0:
		return 0
	}
	if r.Percent > 0 {
		return min(int64(float64(total)*r.Percent/100), cmp.Or(r.MaxBytes, total))
	}
	return r.MaxBytes
}

func (o *DirsOptions) setDefaults() {
	if o.FS == nil {
		o.FS = vfs.OS()
	}
	o.Devices = cmp.Or(o.Devices, new(iosched.Devices))
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.ExpiryClock == nil {
		o.ExpiryClock = o.Wall
	}
	if o.Mono == nil {
		o.Mono = time.Now
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.BootID == nil {
		o.BootID = func() string { return dirstate.BootID(o.FS) }
	}
	if o.Rand == nil {
		o.Rand = rand.Reader
	}
	if o.MaxOpenFiles == 0 {
		o.MaxOpenFiles = openFilesCap()
	}
	o.RecoveryThreads = cmp.Or(o.RecoveryThreads, 2)
	o.SyncWorkers = cmp.Or(o.SyncWorkers, 8)
	o.SharedSyncThreshold = cmp.Or(o.SharedSyncThreshold, 200)
	o.RetentionInterval = cmp.Or(o.RetentionInterval, 5*time.Minute)
	o.HighWatermarkInterval = cmp.Or(max(o.HighWatermarkInterval, 0), 5*time.Second)
	o.RecoveryPointInterval = cmp.Or(o.RecoveryPointInterval, time.Minute)
	if o.Cutoff == nil {
		wall := o.Wall
		o.Cutoff = func(term time.Duration) time.Time { return wall().Add(-term) }
	}
	if o.DeleteGrace == nil {
		o.DeleteGrace = func() time.Duration { return 0 }
	}
	if o.Pinned == nil {
		o.Pinned = func(uuid.UUID, int32) bool { return false }
	}
	o.StrayTTL = cmp.Or(o.StrayTTL, 7*24*time.Hour)
}
