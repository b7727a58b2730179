package backup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/backup/sweep"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/failing"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol/private"
)

const (
	// pollInterval is how often the controller looks whether a backup is due; settings may change.
	pollInterval = time.Second
	// maxRetryPause bounds the pause after a failure, which begins at pollInterval and doubles.
	maxRetryPause = time.Minute
	// firstSweep bounds the wait for a controller's first sweep. A point that its predecessor was
	// writing has landed by then.
	firstSweep = 10 * time.Minute
	// maxJobs is how many requests are remembered. A quarter of them may wait.
	maxJobs = 64
)

// term is the work of one controller in one term of the metadata log.
type term struct {
	*Service
	number  uint64
	ended   <-chan struct{}
	sweeper *sweep.Sweeper
	jobs    chan *job
	// writing is held from a point's image to its PUT, so that no later point is in the store first.
	writing chan struct{}
	stale   atomic.Bool // the points must be read again
	warned  atomic.Bool // of password hashes

	mu struct {
		sync.Mutex
		jobs []*job // oldest first
		// last is the newest point of the schedule, and good the newest complete one of this cluster.
		last, good archive.PointHead
		scanned    bool // they are known
		failed     []private.Note
		sweepError string
		progress   private.CreatedBackup
	}
}

// job is a request that outlasts one call. Its results are valid once done is closed.
type job struct {
	key     string
	run     func(context.Context, *job) error
	done    chan struct{}
	err     error
	created private.CreatedBackup
	claimed private.Claimed
}

func newTerm(s *Service, ended <-chan struct{}) *term {
	t := &term{
		Service: s, number: s.o.Quorum.Term(), ended: ended, jobs: make(chan *job, maxJobs/4),
		writing: make(chan struct{}, 1),
	}
	t.sweeper = sweep.New(sweep.Options{
		Store: s.o.Store, Image: t.image, WriteInterim: t.writeInterim, Now: s.o.Steady,
		Interval: s.settings(s.o.Quorum.Image()).SweepInterval,
		Deleted:  func(n int) { s.metrics.deleted.Add(float64(n)) },
	})
	t.stale.Store(true)
	t.progress("the controller is busy with the store", -1)
	return t
}

func (t *term) isCurrent() bool { return t.o.Quorum.IsLeader() && t.o.Quorum.Term() == t.number }

// image passes a barrier, and fails if the term has ended.
func (t *term) image(ctx context.Context) (*metadata.Image, error) {
	if err := t.o.Quorum.Barrier(ctx); err != nil {
		return nil, err
	}
	im := t.o.Quorum.Image()
	if !t.isCurrent() {
		return nil, &quorum.NotLeaderError{}
	}
	return im, nil
}

// backUp claims the store and makes the backups, and runs the jobs in between.
func (t *term) backUp(ctx context.Context) {
	poll := time.NewTimer(0)
	defer poll.Stop()
	var retry struct { // after a failure; a change of the claim may have mended it
		at       time.Time
		failures int
		claim    metadata.Claim
	}
	for {
		select {
		case j := <-t.jobs:
			j.err = j.run(ctx, j)
			close(j.done)
		case <-poll.C:
			claim := metadata.ArchivesOf(t.o.Quorum.Image()).Claim()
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
			t.fail([]private.Note{{Text: err.Error()}})
			// Two clusters that step back from one prefix must not meet again.
			backoff := tick.Backoff{First: pollInterval, Max: maxRetryPause, Jitter: true}
			retry.at, retry.claim = time.Now().Add(backoff.Pause(retry.failures)), claim
			retry.failures++
		case <-ctx.Done():
			return
		}
	}
}

// backUpIfDue does what is due, and returns when to look again.
func (t *term) backUpIfDue(ctx context.Context) (time.Duration, error) {
	im := t.o.Quorum.Image()
	if t.o.Level() < metadata.ArchiveLevel || im.ClusterID().IsZero() {
		return tick.Base, nil
	}
	if err := t.prepare(ctx); err != nil {
		return 0, err
	}
	interval := t.settings(im).BackupInterval
	enabled := t.enabled(im)
	if !enabled {
		t.fail(nil)
	}
	if interval == 0 || !enabled || restoringCluster(im) {
		return tick.Until(time.Now(), pollInterval), nil
	}
	t.mu.Lock()
	age := time.Duration(t.o.Wall().UnixMilli()-t.mu.last.TimeMillis) * time.Millisecond
	t.mu.Unlock()
	if age < interval && age > -interval { // a clock that was set back must not stop the backups
		return min(interval-age, tick.Until(time.Now(), pollInterval)), nil
	}
	return 0, t.create(ctx, false, new(private.CreatedBackup))
}

// prepare claims an empty store, and reads the points once.
func (t *term) prepare(ctx context.Context) error {
	if im := t.o.Quorum.Image(); metadata.ArchivesOf(im).Claim().State == metadata.ClaimNone {
		if err := t.claimEmpty(ctx); err != nil {
			return err
		}
	}
	if !t.stale.Swap(false) {
		return nil
	}
	err := t.scan(ctx)
	if err != nil {
		t.stale.Store(true)
	}
	return err
}

// restoringCluster reports whether the cluster is being restored as a whole. A point would be of no use.
func restoringCluster(im *metadata.Image) bool {
	r := metadata.RestoreOf(im)
	return r.UnderWay() && r.Whole
}

// scan learns from the store when the last backups were made.
func (t *term) scan(ctx context.Context) error {
	t.mu.Lock()
	t.mu.last, t.mu.good, t.mu.scanned = archive.PointHead{}, archive.PointHead{}, false
	t.mu.Unlock()
	l, err := t.sweeper.Scan(ctx)
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, h := range l.Heads {
		t.recordPointLocked(h)
	}
	t.mu.scanned = true
	t.setFailedLocked(points.Describe(t.mu.last).Lagging)
	return nil
}

// recordPointLocked takes a point that is newer than those before.
func (t *term) recordPointLocked(h archive.PointHead) {
	if h.Interim || h.Cluster != t.o.Quorum.Image().ClusterID() {
		return
	}
	t.mu.last = h
	if !h.Partial {
		t.mu.good = h
	}
}

func (t *term) lock(ctx context.Context) (unlock func(), err error) {
	select {
	case t.writing <- struct{}{}:
		return func() { <-t.writing }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// sweep deletes at intervals.
func (t *term) sweep(ctx context.Context) {
	interval := t.settings(t.o.Quorum.Image()).SweepInterval
	for wait := min(interval, firstSweep); tick.Sleep(ctx.Done(), wait); wait = interval {
		if metadata.ArchivesOf(t.o.Quorum.Image()).Claim().State == metadata.ClaimNone {
			continue
		}
		err := t.sweeper.Sweep(ctx)
		if errors.Is(err, sweep.ErrRestoring) || ctx.Err() != nil {
			err = nil
		}
		t.o.Failures.Report(failing.Work{Part: failing.Sweep, Owner: t}, err)
		text := ""
		if err != nil {
			t.o.Logger.Warn("the sweep of the store failed", "err", err)
			text = err.Error()
		}
		t.mu.Lock()
		t.mu.sweepError = text
		t.mu.Unlock()
	}
}

// fail records why there is no new complete point; nil if there is one.
func (t *term) fail(notes []private.Note) {
	t.mu.Lock()
	repeated := slices.Equal(t.mu.failed, notes)
	t.setFailedLocked(notes)
	t.mu.Unlock()
	if len(notes) > 0 && !repeated {
		t.o.Logger.Warn("no complete backup can be made", "reason", notes[0].Text)
	}
}

func (t *term) setFailedLocked(notes []private.Note) {
	t.mu.failed = notes
	var err error
	switch {
	case len(notes) == 0:
	case notes[0].Topic == "":
		err = errors.New(notes[0].Text)
	default: // the note is only for those who may describe its topic
		err = errors.New("the last backup is partial; `kctl backup status` names the partitions")
	}
	t.o.Failures.Report(failing.Work{Part: failing.Backups, Owner: t}, err)
}

// Ended reports whether the term is over.
func (t *term) Ended() bool { return !t.isCurrent() }

func (t *term) status() private.BackupStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := private.BackupStatus{LastGoodMs: -1, Failed: slices.Clone(t.mu.failed), SweepError: t.mu.sweepError}
	if t.mu.scanned && !t.stale.Load() {
		if s.LastGoodMs = t.mu.good.TimeMillis; s.LastGoodMs != 0 {
			s.LastGood = archive.FormatName(t.mu.good.Name)
		}
	}
	return s
}

func (t *term) progress(waiting string, leftBytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.progress = private.CreatedBackup{Waiting: waiting, LeftBytes: leftBytes}
}

func (t *term) waiting() private.CreatedBackup {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.progress
}

// submit returns the job with that key, which is new unless it is remembered.
func (t *term) submit(key string, run func(context.Context, *job) error) (*job, error) {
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
		return nil, archive.Refusedf("%d requests for backups are waiting already", cap(t.jobs))
	}
}

func (t *term) forget(j *job) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.jobs = slices.DeleteFunc(t.mu.jobs, func(o *job) bool { return o == j })
}

// await waits for a job until ctx ends. The error is the job's, or says that the term has ended.
func (t *term) await(ctx context.Context, j *job) (done bool, err error) {
	select {
	case <-j.done:
		if j.err == nil || t.isCurrent() {
			return true, j.err
		}
	case <-t.ended:
	case <-ctx.Done():
		return false, nil
	}
	return false, &quorum.NotLeaderError{}
}
