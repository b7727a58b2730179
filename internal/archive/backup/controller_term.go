package backup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/gc"
	"github.com/karstlog/karst/internal/archive/backup/repair"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	// pollInterval is how often the controller checks whether a backup is due. It polls because the
	// settings may change at any time.
	pollInterval = time.Second
	// maxRetryBackoff limits the backoff after a failure, which begins at pollInterval and doubles.
	maxRetryBackoff = time.Minute
	// maxFirstGCDelay is the longest that a new controller waits before its first garbage collection.
	// The wait lets a backup that the previous controller was still writing arrive in the store.
	maxFirstGCDelay = 10 * time.Minute
	// checkTimeout is the longest that a backup or a garbage collection waits for an integrity
	// check.
	checkTimeout = 10 * time.Minute
	// maxJobs is how many users' requests are remembered with their results. At most maxJobs/4
	// requests may wait in the queue.
	maxJobs = 64
)

// term is the controller's backup work during one Raft term.
//
// One goroutine makes the scheduled backups and runs users' requests, one at a time. Others collect
// garbage, write heartbeats, look for lost objects, and count the objects by encryption key.
//
// No state is passed to the next controller. It lists the backups in the store, and derives from
// the time of the newest one when the next is due, so the schedule survives elections without any
// entry in the metadata log. A broker can be deposed without knowing it yet, so before it writes or
// deletes, it passes a Raft barrier and checks that its term is still current (see image).
type term struct {
	*Service
	number       uint64
	ended        <-chan struct{}
	collector    *gc.Collector
	checker      *repair.Checker
	census       *repair.EncryptionKeyCounter
	checkedClaim metadata.StoreOwnership // the claim for which runBackups last requested an integrity check
	jobs         chan *job
	// writing is a lock that is held from reading a backup's metadata image until its PUT returns,
	// so that backups reach the store in the order of their images.
	writing tasks.Semaphore
	stale   atomic.Bool // the backups must be listed again
	warned  atomic.Bool // the warning about unencrypted password hashes has been logged
	key     storereader.EncryptionKeyCheck
	// unclaimed indicates that the cluster had no claim on the store when a backup last failed.
	unclaimed atomic.Bool

	mu struct {
		sync.Mutex
		jobs []*job // oldest first
		// last is this cluster's newest backup, from which the next one is scheduled.
		last     archive.BackupHeader
		failed   []kctlmsg.Note
		gcError  string
		progress kctlmsg.CreatedBackup
	}
}

// job is a user's request that may take longer than one call, so the client polls for its result.
// The results are valid once done is closed.
type job struct {
	key     string
	run     func(context.Context, *job) error
	done    chan struct{}
	err     error
	created kctlmsg.CreatedBackup
	claimed kctlmsg.ClaimStoreResponse
}

func newTerm(s *Service, ended <-chan struct{}) *term {
	t := &term{
		Service: s, number: s.o.Quorum.Term(), ended: ended, jobs: make(chan *job, maxJobs/4),
		writing: make(tasks.Semaphore, 1), census: repair.NewEncryptionKeyCounter(s.o.Store, s.o.Encrypted, s.o.Wall),
	}
	t.collector = gc.New(gc.Options{
		Store: s.o.Store, Image: t.image, WriteInterim: t.writeInterim, Wall: s.o.Wall, Now: s.o.Now,
		Interval:  s.settings(s.o.Quorum.Image()).GCInterval,
		OnDeleted: func(n int) { s.metrics.deleted.Add(float64(n)) },
		Protected: func(im *metadata.Image, heads []archive.BackupHeader) map[metadata.ObjectName]bool {
			return t.checker.ProtectedBackups(im, heads)
		},
	})
	t.checker = repair.New(repair.Options{
		Store: s.o.Store, Image: t.image, Scan: t.collector.ScanBackups, Repair: t.requestRepair, Compacted: s.compacted, Now: s.o.Wall,
		RetryBackoff: s.taskInterval, Logger: s.o.Logger, OnRepaired: func(n int) { s.metrics.repaired.Add(float64(n)) },
	})
	t.stale.Store(true)
	t.setProgress("the controller is busy with the object store", -1)
	return t
}

func (t *term) isCurrent() bool { return t.o.Quorum.IsLeader() && t.o.Quorum.Term() == t.number }

// image returns the current metadata image, after a Raft barrier. It fails if this broker is no
// longer the controller of this term.
func (t *term) image(ctx context.Context) (*metadata.Image, error) {
	if err := t.o.Quorum.Barrier(ctx); err != nil {
		return nil, err
	}
	im := t.o.Quorum.Image()
	if !t.isCurrent() {
		return nil, &quorum.NotLeaderError{Leader: metadata.NoBroker}
	}
	return im, nil
}

// runBackups is the controller's loop. It takes ownership of an empty store, makes the scheduled
// backups, and runs users' requests in between.
func (t *term) runBackups(ctx context.Context) {
	poll := time.NewTimer(0)
	defer poll.Stop()
	var retry struct {
		// The backoff after a failure. It ends early if the ownership of the store changes, which
		// may have resolved the failure.
		at       time.Time
		failures int
		claim    metadata.StoreOwnership
	}
	for {
		select {
		case j := <-t.jobs:
			j.err = j.run(ctx, j)
			t.census.RequestCount()
			close(j.done)
		case <-poll.C:
			claim := metadata.ArchivesOf(t.o.Quorum.Image()).Ownership()
			if left := time.Until(retry.at); left > 0 && claim == retry.claim {
				poll.Reset(min(left, pollInterval))
				continue
			}
			wait, err := t.backUpIfDue(ctx)
			poll.Reset(wait)
			if err == nil || ctx.Err() != nil {
				retry.at, retry.failures = time.Time{}, 0
				continue
			}
			t.recordFailure([]kctlmsg.Note{{Text: err.Error()}})
			// If two clusters compete for one store, both may fail. The jitter keeps them from
			// colliding again.
			backoff := timeutil.Backoff{First: pollInterval, Max: maxRetryBackoff, Jitter: true}
			retry.at, retry.claim = time.Now().Add(backoff.Delay(retry.failures)), claim
			retry.failures++
		case <-ctx.Done():
			return
		}
	}
}

// backUpIfDue makes a backup if the schedule calls for one. It returns how long to wait before the
// next check.
func (t *term) backUpIfDue(ctx context.Context) (time.Duration, error) {
	im := t.o.Quorum.Image()
	if im.ClusterID().IsZero() {
		return timeutil.BaseInterval, nil
	}
	if err := t.prepareStore(ctx); err != nil {
		return 0, err
	}
	t.checkAfterNewClaim()
	interval := t.settings(im).BackupInterval
	enabled := t.enabled(im)
	if !enabled {
		t.recordFailure(nil)
	}
	if interval == 0 || !enabled || restoringCluster(im) {
		return timeutil.UntilTick(time.Now(), pollInterval), nil
	}
	t.mu.Lock()
	age := time.Duration(t.o.Wall().UnixMilli()-t.mu.last.TimeMillis) * time.Millisecond
	t.mu.Unlock()
	if age < interval && age > -interval {
		// Not due yet. A last backup far in the future does not count: the clock was set back,
		// which must not stop the backups.
		return min(interval-age, timeutil.UntilTick(time.Now(), pollInterval)), nil
	}
	return 0, t.createBackup(ctx, false, repair.CheckDepthSuspectPartitions, new(kctlmsg.CreatedBackup))
}

// checkAfterNewClaim requests an integrity check when the term begins, after a claim, and after a
// restore of the whole cluster.
func (t *term) checkAfterNewClaim() {
	im := t.o.Quorum.Image()
	claim := metadata.ArchivesOf(im).Ownership()
	if restoringCluster(im) {
		claim = metadata.StoreOwnership{}
	}
	if claim != t.checkedClaim {
		t.checkedClaim = claim
		t.checker.RequestCheck(repair.CheckDepthListAndSample)
		t.census.RequestCount()
	}
}

// awaitCheck requests an integrity check, and waits for at most checkTimeout until the check has
// repaired what it can.
func (t *term) awaitCheck(ctx context.Context, depth repair.CheckDepth) {
	select {
	case <-t.checker.RequestCheck(depth):
	case <-time.After(checkTimeout):
	case <-ctx.Done():
	}
}

// prepareStore takes ownership of the object store if that is still empty, and lists its backups
// unless they are known already.
func (t *term) prepareStore(ctx context.Context) error {
	if im := t.o.Quorum.Image(); metadata.ArchivesOf(im).Ownership().State == metadata.OwnershipNone {
		if err := t.claimEmptyStore(ctx); err != nil {
			return err
		}
	}
	if !t.stale.Swap(false) {
		return nil
	}
	err := t.scanBackups(ctx)
	if err != nil {
		t.stale.Store(true)
	}
	return err
}

// restoringCluster reports whether a restore of the whole cluster is under way. A backup made then
// would be of no use.
func restoringCluster(im *metadata.Image) bool {
	r := metadata.RestoreOf(im)
	return r.InProgress() && r.WholeCluster
}

// scanBackups learns from the store when the last backups were made.
func (t *term) scanBackups(ctx context.Context) error {
	t.mu.Lock()
	t.mu.last = archive.BackupHeader{}
	t.mu.Unlock()
	l, err := t.collector.ScanBackups(ctx)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range l.Headers {
		t.recordBackupLocked(h)
	}
	t.setFailedLocked(backupstore.HeaderToMessage(t.mu.last).Lagging)
	return nil
}

// recordBackupLocked records a backup as the newest one. It ignores other clusters' backups,
// interim backups, and the backups of deleted topics.
func (t *term) recordBackupLocked(h archive.BackupHeader) {
	if !h.IsRegular() || h.Cluster != t.o.Quorum.Image().ClusterID() {
		return
	}
	t.mu.last = h
}

// runGarbageCollection looks for lost objects and collects the object store's garbage periodically,
// until ctx ends.
func (t *term) runGarbageCollection(ctx context.Context) {
	interval := t.settings(t.o.Quorum.Image()).GCInterval
	for wait := min(interval, maxFirstGCDelay); timeutil.Sleep(ctx.Done(), wait); wait = interval {
		if metadata.ArchivesOf(t.o.Quorum.Image()).Ownership().State == metadata.OwnershipNone {
			continue
		}
		t.awaitCheck(ctx, repair.CheckDepthListAndSample)
		err := t.collector.Collect(ctx)
		t.census.RequestCount()
		if errors.Is(err, gc.ErrRestoreInProgress) || ctx.Err() != nil {
			err = nil
		}
		t.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindArchiveGC, Owner: t}, err)
		text := ""
		if err != nil {
			t.o.Logger.Warn("garbage collection in the object store failed", "err", err)
			text = err.Error()
		}
		t.mu.Lock()
		t.mu.gcError = text
		t.mu.Unlock()
	}
}

// recordFailure records why the last attempt produced no complete backup. nil clears the failure.
func (t *term) recordFailure(notes []kctlmsg.Note) {
	t.mu.Lock()
	repeated := slices.Equal(t.mu.failed, notes)
	t.setFailedLocked(notes)
	t.mu.Unlock()
	if len(notes) > 0 && !repeated {
		t.o.Logger.Warn("cannot create a complete backup", "reason", notes[0].Text)
	}
}

func (t *term) setFailedLocked(notes []kctlmsg.Note) {
	t.mu.failed = notes
	var err error
	switch {
	case len(notes) == 0:
	case notes[0].Topic == "":
		err = errors.New(notes[0].Text)
	default: // The note names a topic, which only users with the Describe permission on it may see.
		err = errors.New("the last backup is partial; `kctl backup status` lists the partitions with missing records")
	}
	t.unclaimed.Store(err != nil && !t.hasClaim())
	t.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindBackups, Owner: failedBackup{t}}, err)
}

func (t *term) hasClaim() bool {
	return metadata.ArchivesOf(t.o.Quorum.Image()).Ownership().State != metadata.OwnershipNone
}

// failedBackup is the owner, in the failure tracker, of the failure of a term's last backup.
type failedBackup struct{ t *term }

// MirroringEnded reports whether the term is over, or the cluster has taken the store over since.
func (f failedBackup) MirroringEnded() bool {
	return f.t.MirroringEnded() || f.t.unclaimed.Load() && f.t.hasClaim()
}

// MirroringEnded reports whether the controller's Raft term is over.
func (t *term) MirroringEnded() bool { return !t.isCurrent() }

func (t *term) status() (s kctlmsg.BackupStatus) {
	t.checker.FillBackupStatus(t.o.Quorum.Image(), &s)
	s.Encryption = t.census.LastResult()
	t.mu.Lock()
	defer t.mu.Unlock()
	s.Failed, s.GCError = slices.Clone(t.mu.failed), t.mu.gcError
	return s
}

func (t *term) setProgress(waiting string, leftBytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.progress = kctlmsg.CreatedBackup{Waiting: waiting, LeftBytes: leftBytes}
}

func (t *term) currentProgress() kctlmsg.CreatedBackup {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.progress
}

// submitJob queues a job under key. If a job with that key is still remembered, it returns that job
// and queues nothing.
func (t *term) submitJob(key string, run func(context.Context, *job) error) (*job, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i := slices.IndexFunc(t.mu.jobs, func(j *job) bool { return j.key == key }); i >= 0 {
		return t.mu.jobs[i], nil
	}
	j := &job{key: key, run: run, done: make(chan struct{})}
	select {
	case t.jobs <- j:
		t.mu.jobs = append(t.mu.jobs[max(0, len(t.mu.jobs)+1-maxJobs):], j)
		return j, nil
	default:
		return nil, archive.Rejectedf("%d backup requests are already queued", cap(t.jobs))
	}
}

func (t *term) forgetJob(j *job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.jobs = slices.DeleteFunc(t.mu.jobs, func(o *job) bool { return o == j })
}

// awaitJob waits until a job is done or ctx ends. It returns the job's error, or a
// *quorum.NotLeaderError if this broker has stopped being the controller.
func (t *term) awaitJob(ctx context.Context, j *job) (done bool, err error) {
	select {
	case <-j.done:
		if j.err == nil || t.isCurrent() {
			return true, j.err
		}
	case <-t.ended:
	case <-ctx.Done():
		return false, nil
	}
	return false, &quorum.NotLeaderError{Leader: metadata.NoBroker}
}
