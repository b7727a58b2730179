// Package upload uploads the partitions that a broker leads to the object store. Package archive
// decides what to upload, and defines the terms. This package reads the logs, writes the objects,
// and commits the archive pointers to the metadata log.
//
// A periodic scan starts a job for each partition that has work. A job writes data objects and a
// catalog, and passes the new pointer to the committer, which proposes the pointers of all jobs
// together. A job that fails at any step leaves only garbage: the next job starts from the pointer
// in the metadata.
package upload

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// maxJobs bounds the jobs under way, and with that the entries of one commit. Most jobs only
	// wait, for their turn at the object store or for the commit.
	maxJobs = 1024
	// maxWriters is how many jobs use the store concurrently: Kafka's default number of copier
	// threads.
	maxWriters = 10
)

// Options configures an Uploader.
type Options struct {
	Self     metadata.BrokerID
	Config   config.Archive
	Store    objstore.Store
	Owner    *StoreOwnerChecker
	Replicas *replica.Set
	// Propose appends a command to the metadata log. It must return only once Image shows the
	// command's effect, as quorum.Quorum does.
	Propose func(context.Context, metadata.Command) error
	Image   func() *metadata.Image
	// RetentionCheck is log.retention.check.interval.ms. Local segments are deleted no more often
	// than that, so small uploads need not be more frequent either.
	RetentionCheck time.Duration
	// OnLostObject is called for a catalog that is missing or corrupt. It must not block.
	OnLostObject func(archive.ObjectKey)
	Memory       *memory.Budget
	Wall         func() time.Time // dates and schedules uploads
	Now          func() time.Time // the clock by which records expire, which may be far behind
	Logger       *slog.Logger
	Failures     *taskhealth.Tracker
	Registry     prometheus.Registerer
}

// Uploader does the uploads of one broker.
type Uploader struct {
	o       Options
	metrics metrics
	commits committer
	rate    ratelimit.Limiter
	pauses  atomic.Int32
	wake    chan struct{}
	// backupRetention is karst.backup.retention.ms, as a time.Duration.
	backupRetention atomic.Int64

	jobs, writers tasks.Semaphore
	// verifying lets only one job at a time verify batches on the disks, so that uploads take
	// little disk bandwidth from clients.
	verifying tasks.Semaphore

	mu struct {
		sync.Mutex
		// states has the partitions that this broker leads and that have records to upload, a
		// running job or a failure. Idle partitions have no entry.
		states map[metadata.PartitionID]*partitionState
		// histories has the partitions that this broker leads and has uploaded or examined.
		histories map[metadata.PartitionID]uploadHistory
	}
}

// New returns an Uploader, which does nothing until Run is called.
func New(o Options) *Uploader {
	u := &Uploader{
		o: o, metrics: newMetrics(o.Registry), wake: make(chan struct{}, 1),
		jobs: make(tasks.Semaphore, maxJobs), writers: make(tasks.Semaphore, maxWriters),
		verifying: make(tasks.Semaphore, 1),
	}
	u.commits = committer{o: &u.o, queue: make(chan commit, maxJobs), proposals: u.metrics.commits}
	u.mu.states = map[metadata.PartitionID]*partitionState{}
	u.mu.histories = map[metadata.PartitionID]uploadHistory{}
	u.SetUploadRateLimit(o.Config.CopyBytesPerSecond)
	u.SetBackupRetention(o.Config.BackupRetention)
	return u
}

// SetUploadRateLimit applies remote.log.manager.copy.max.bytes.per.second.
func (u *Uploader) SetUploadRateLimit(bytesPerSecond int64) { u.rate.SetRate(float64(bytesPerSecond)) }

// Wake makes the uploader look for due uploads now.
func (u *Uploader) Wake() { timeutil.Wake(u.wake) }

// Run uploads until ctx ends.
func (u *Uploader) Run(ctx context.Context) error {
	var g sync.WaitGroup
	defer g.Wait()
	g.Go(func() { u.commits.run(ctx) })
	for ctx.Err() == nil {
		u.startDueJobs(ctx, &g)
		timeutil.SleepOrWake(ctx.Done(), u.wake, timeutil.UntilTick(time.Now(), u.o.Config.TaskInterval))
	}
	return nil
}

// SetBackupRetention applies karst.backup.retention.ms, which limits how long new backups may still
// contain records that compaction has removed.
func (u *Uploader) SetBackupRetention(d time.Duration) { u.backupRetention.Store(int64(d)) }

// startDueJobs starts an upload job for each partition that needs one, and drops the state of
// partitions that have nothing to upload.
func (u *Uploader) startDueJobs(ctx context.Context, g *sync.WaitGroup) {
	tracked := map[metadata.PartitionID]bool{}
	for v := range u.ledPartitions(u.o.Replicas.Image()) {
		tracked[v.id] = v.err == nil && (u.measureCompaction(v) != nil || !v.idle(u.o.Wall(), u.o.Now()))
		if tracked[v.id] && u.needsJob(v) && u.jobs.Acquire(ctx) == nil {
			u.startJob(ctx, g, v)
		}
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	maps.DeleteFunc(u.mu.states, func(id metadata.PartitionID, t *partitionState) bool {
		return !tracked[id] && t.job == nil
	})
	maps.DeleteFunc(u.mu.histories, func(id metadata.PartitionID, _ uploadHistory) bool {
		_, led := tracked[id]
		return !led
	})
}

// needsJob reports whether to start an upload job for a partition now. If an upload is due but
// cannot start, it records the reason.
func (u *Uploader) needsJob(v *partitionView) bool {
	now := time.Now()
	if t := u.updateState(v, func(*partitionState) {}); t.job != nil || v.Backup && u.pauses.Load() > 0 {
		return false
	}
	var plan archive.UploadPlan
	err := u.measureBacklog(v)
	if err == nil {
		plan, err = v.PlanPeriodicUpload(u.o.Wall())
	}
	due := err != nil || plan != archive.UploadPlan{} || v.IsRetentionDue(u.o.Now())
	if due && err == nil && !plan.Clear {
		err = u.o.Owner.HaltReason()
	}
	t := u.updateState(v, func(t *partitionState) { t.recordScan(now, due, err) })
	u.reportOutcome(v, t.err)
	return due && err == nil && !now.Before(t.retryAt)
}

// reportOutcome reports to the failure tracker whether a partition's uploads succeed or fail. The
// grace period covers the short time in which a broker has not yet read who owns the store.
func (u *Uploader) reportOutcome(v *partitionView, err error) {
	u.o.Failures.Report(taskhealth.Task{
		Kind: taskhealth.KindUploads, Topic: v.topic, Partition: v.id.Partition, Owner: partitionWork{u, v.id},
		Grace: taskhealth.FailoverGrace,
	}, err)
}

// partitionWork identifies a partition's uploads to the failure tracker. It counts as ended once
// the uploader has no work left for the partition.
type partitionWork struct {
	u  *Uploader
	id metadata.PartitionID
}

func (t partitionWork) MirroringEnded() bool {
	t.u.mu.Lock()
	defer t.u.mu.Unlock()
	return t.u.mu.states[t.id] == nil
}

// startJob runs an upload job in the background. The caller must have acquired the semaphore
// u.jobs, which startJob releases.
func (u *Uploader) startJob(ctx context.Context, g *sync.WaitGroup, v *partitionView) {
	if u.markJobRunning(v) != nil { // a backup has started a job for this partition meanwhile
		u.jobs.Release()
		return
	}
	g.Go(func() {
		defer u.jobs.Release()
		j := job{u: u, id: v.id, epoch: v.epoch, backupEnd: noBackupEnd}
		u.finishJob(ctx, v, &j, j.run(ctx))
		if j.committed && !j.complete {
			timeutil.Wake(u.wake)
		}
	})
}

// markJobRunning marks a partition as having a running job, and returns nil. If the partition has a
// job already, it returns the channel that is closed when that job ends.
func (u *Uploader) markJobRunning(v *partitionView) (running <-chan struct{}) {
	u.updateState(v, func(t *partitionState) {
		running = t.job
		if t.job == nil {
			t.job = make(chan struct{})
		}
	})
	return running
}

// finishJob records the outcome of a job.
func (u *Uploader) finishJob(ctx context.Context, v *partitionView, j *job, err error) {
	if ctx.Err() != nil || errors.Is(err, errSuperseded) {
		j.complete, err = false, nil // the job was cancelled or superseded, which is no failure
	}
	if err == nil && j.partitionView != nil {
		u.updateHistory(j.partitionView, j.recordIn)
	}
	u.mu.Lock()
	t := u.mu.states[v.id]
	close(t.job)
	t.job = nil
	t.recordJobEnd(time.Now(), j, err, u.o.Config.TaskInterval)
	failures := t.failures
	u.reportOutcome(v, t.err)
	u.mu.Unlock()
	if err == nil {
		return
	}
	u.metrics.failures.Inc()
	if failures&(failures-1) == 0 {
		u.o.Logger.Warn("upload to the object store failed", "topic", v.topic, "partition", v.id.Partition,
			"failures", failures, "err", err)
	}
}

type metrics struct{ dataObjects, merges, commits, failures prometheus.Counter }

func newMetrics(r prometheus.Registerer) metrics {
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Name: "karst_archive_" + name + "_total", Help: help})
		r.MustRegister(c)
		return c
	}
	return metrics{
		dataObjects: counter("uploaded_pieces",
			"Data objects that this broker has uploaded to the object store, including merged objects."),
		merges: counter("merges", "Times that this broker has merged small objects in the object store into one."),
		commits: counter("commits",
			"Attempts by this broker to record finished uploads in the metadata log, including retries."),
		failures: counter("upload_failures", "Failed uploads to the object store."),
	}
}
