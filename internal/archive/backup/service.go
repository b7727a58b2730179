// Package backup creates the backups of a cluster. The controller takes ownership of the object
// store, creates backups on a schedule or on request, and runs garbage collection and the integrity
// check. For each backup, every broker chooses an end offset in the partitions that it leads, and
// uploads up to it. Package archive defines the terms and the formats.
//
// A controller has no state that its successor needs: the backups are in the store, and the
// ownership is in the metadata.
//
// # Consistency
//
// While the end offsets are chosen, the controller blocks transactions from ending, and the
// internal topics come first. So each transaction is either undecided or entirely within the
// backup, and no committed offset is ahead of its records. The schema registry's topic comes last,
// so that the backup has the schema of each record.
//
// # Ownership of the store
//
// Brokers upload and delete only while the cluster's claim is held and the owner object contains
// this cluster and generation. Each broker compares that object with its metadata image, which
// detects a second cluster, and a directory that is not shared. The claim changes as follows:
//
//   - A cluster without a claim acquires it immediately if the prefix is empty.
//   - A takeover or `kctl store claim` makes it pending, and increments the generation. A cluster
//     whose object store was taken over needs --other-loses-store for that.
//   - A pending claim becomes held once the owner object is written and the archive pointers are
//     adopted.
//   - `kctl cluster recover` and a cancelled takeover release it.
//
// The owner overwrites a heartbeat object every 10 s, and a takeover watches that object for
// changes. This works for an idle cluster, which uploads nothing else, and the clocks of the two
// clusters need not agree.
package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/repair"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Quorum is the metadata log. *quorum.Quorum implements it.
type Quorum interface {
	Image() *metadata.Image
	Propose(context.Context, ...metadata.Command) error
	Barrier(context.Context) error
	IsLeader() bool
	Leader() (metadata.BrokerID, bool)
	Term() uint64
	LeadershipChanged() <-chan struct{}
}

// Options configures a Service.
type Options struct {
	Self      metadata.BrokerID
	Quorum    Quorum
	Set       *replica.Set
	Peers     wire.Caller
	Gate      *TxnGate // the transaction coordinator proposes its commands through this gate
	Uploads   Uploader
	Deleted   *PendingTopicDeletions
	Store     objstore.Store
	Encrypted bool // the store's objects are encrypted
	// Wall is the clock that dates and schedules backups. Now is the clock by which they expire,
	// which may be far behind.
	Wall, Now func() time.Time
	Logger    *slog.Logger
	Failures  *taskhealth.Tracker
	Registry  prometheus.Registerer
}

// Service is one broker's part in backups. List and Verify work on any broker. The other requests
// fail with *quorum.NotLeaderError unless this broker is the controller.
type Service struct {
	o        Options
	metrics  *metrics
	leader   leader
	repairer repairer
	reporter reporter
	term     atomic.Pointer[term] // nil: this broker is not the controller

	taskInterval time.Duration // remote.log.manager.task.interval.ms
}

type metrics struct {
	held              prometheus.Histogram
	deleted, repaired prometheus.Counter
}

// New makes a Service. It starts nothing.
func New(o Options) *Service {
	s := &Service{o: o, metrics: &metrics{
		held: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "karst_backup_hold_seconds",
			Help:    "Time that each backup blocked transactions from committing or aborting.",
			Buckets: []float64{.005, .01, .025, .05, .1, .25, .5, 1},
		}),
		deleted: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_backup_deleted_objects_total",
			Help: "Objects that this broker has deleted from the object store.",
		}),
		repaired: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "karst_backup_mended_objects_total",
			Help: "Objects that were missing from the object store and were uploaded again at " +
				"this controller's request.",
		}),
	}}
	s.taskInterval = s.settings(o.Quorum.Image()).TaskInterval
	s.repairer.o, s.repairer.tasks, s.repairer.jobs = &s.o, tasks.NewGroup(), map[uint64]*repairJob{}
	s.reporter.wake = make(chan struct{}, 1)
	s.leader.o, s.leader.begun = &s.o, make(chan *leaderAttempt)
	o.Registry.MustRegister(s.metrics.held, s.metrics.deleted, s.metrics.repaired)
	return s
}

// Run serves the controller's backup steps until ctx ends. Whenever this broker is the controller,
// Run also makes the backups and collects garbage.
func (s *Service) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { s.leader.run(ctx) })
	running.Go(func() { _ = s.repairer.tasks.Run(ctx) }) // it ends only with ctx
	running.Go(func() { s.runReports(ctx) })
	running.Go(func() { s.recordDeletedTopics(ctx) })
	for ctx.Err() == nil {
		changed := s.o.Quorum.LeadershipChanged()
		if s.o.Quorum.IsLeader() {
			s.runAsController(ctx)
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
	return nil
}

// runAsController does the controller's work for one Raft term. It returns when the term has ended
// and all that work has stopped.
func (s *Service) runAsController(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := newTerm(s, ctx.Done())
	s.term.Store(t)
	defer s.term.Store(nil)
	running.Go(func() { t.runBackups(ctx) })
	running.Go(func() { t.runGarbageCollection(ctx) })
	running.Go(func() { t.runHeartbeats(ctx) })
	running.Go(func() { t.checker.Run(ctx) })
	running.Go(func() { t.census.Run(ctx) })
	for changed := s.o.Quorum.LeadershipChanged(); ctx.Err() == nil && t.isCurrent(); {
		select {
		case <-changed:
			changed = s.o.Quorum.LeadershipChanged()
		case <-ctx.Done():
		}
	}
}

// API returns the handler through which this broker receives a backup's steps from the controller,
// on the cluster port.
func (s *Service) API() protocol.API {
	return wire.BackupStepRPC.Handler(func(c *protocol.Call, q *wire.PbCutStep) {
		wire.BackupStepRPC.Reply(c, s.serveStep(c.Ctx(), q))
	})
}

// HandlerWithoutObjectStore replaces API on a broker that has no object store. Without a handler,
// that broker would close the connection, and the backup could not report why it is partial.
func HandlerWithoutObjectStore() protocol.API {
	return wire.BackupStepRPC.Handler(func(c *protocol.Call, _ *wire.PbCutStep) {
		wire.BackupStepRPC.Reply(c, &wire.PbCutAnswer{Failure: "the broker has no object store (karst.store)"})
	})
}

// sendStep sends one step of a backup to a broker, which may be this one.
func (s *Service) sendStep(ctx context.Context, to metadata.BrokerID, q *wire.PbCutStep,
) (a *wire.PbCutAnswer, err error) {
	if to == s.o.Self {
		a = s.serveStep(ctx, q)
	} else {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		a, err = wire.BackupStepRPC.Call(ctx, s.o.Peers, to, q)
	}
	if a.GetFailure() != "" {
		return nil, errors.New(a.GetFailure())
	}
	return a, err
}

// List returns the backups in the object store.
func (s *Service) List(ctx context.Context, q kctlmsg.ListBackupsRequest) (kctlmsg.BackupList, error) {
	return backupstore.ListPage(ctx, s.o.Store, q)
}

// Verify checks that a backup's objects are intact; see backupstore.Verify. It reports those that are
// not to the controller.
func (s *Service) Verify(ctx context.Context, q kctlmsg.VerifyBackupRequest) (kctlmsg.VerifyBackupResponse, error) {
	a, err := backupstore.Verify(ctx, s.o.Store, q)
	report := &wire.PbCutStep{Step: stepReportLost, Objects: a.CorruptObjects, Backup: a.Backup.Name}
	if corruption, ok := errors.AsType[*archive.CorruptionError](err); ok { // in the backup's own object
		k, _ := archive.ParseObjectKey(corruption.Key)
		report.Objects, report.Backup = []string{corruption.Key}, archive.FormatObjectName(k.Name)
	}
	if len(report.GetObjects()) > 0 {
		if err := s.report(ctx, report); err != nil {
			s.o.Logger.Warn("backup verification found missing or corrupt objects, but failed to report them to "+
				"the controller for repair", "err", err)
		}
	}
	return a, err
}

// Status reports the state of backups from memory. It makes no request to the object store.
func (s *Service) Status() kctlmsg.BackupStatus {
	im := s.o.Quorum.Image()
	status := kctlmsg.BackupStatus{LastGoodMs: -1}
	if t := s.term.Load(); t != nil {
		status = t.status()
	}
	status.Enabled, status.IntervalMs = s.enabled(im), s.settings(im).BackupInterval.Milliseconds()
	status.HashesUnencrypted = s.exposesPasswords(im)
	return status
}

// Create begins a backup, and waits briefly for it. The client repeats the request with the same
// q.Ticket to get the progress, and finally the result.
func (s *Service) Create(ctx context.Context, q kctlmsg.CreateBackupRequest) (a kctlmsg.CreatedBackup, err error) {
	t, err := s.controllerTerm()
	if err != nil {
		return a, err
	}
	j, err := t.submitJob("create "+q.Ticket, func(ctx context.Context, j *job) error {
		err := t.createBackup(ctx, q.Keep, repair.CheckDepthFull, &j.created)
		im := t.o.Quorum.Image()
		if err != nil && ctx.Err() == nil && t.enabled(im) && !restoringCluster(im) {
			// Show the failure in the status too, in case a script has ignored the error. A
			// rejected request is not a failure while backups are disabled or the cluster is being
			// restored.
			t.recordFailure([]kctlmsg.Note{{Text: err.Error()}})
		}
		return err
	})
	if err != nil {
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*uploadWait)
	defer cancel()
	if done, err := t.awaitJob(ctx, j); done {
		return j.created, err
	} else if err != nil {
		return a, err
	}
	return t.currentProgress(), nil
}

// Claim makes the cluster the owner of its object store again. If ctx ends first, the work
// continues in the background, and the next call gets its result.
func (s *Service) Claim(ctx context.Context, q kctlmsg.ClaimStoreRequest) (a kctlmsg.ClaimStoreResponse, err error) {
	t, err := s.controllerTerm()
	if err != nil {
		return a, err
	}
	j, err := t.submitJob(fmt.Sprint("claim ", q), func(ctx context.Context, j *job) error {
		return t.reclaimStore(ctx, q, &j.claimed)
	})
	if err != nil {
		return a, err
	}
	if done, err := t.awaitJob(ctx, j); done {
		t.forgetJob(j)
		return j.claimed, err
	} else if err != nil {
		return a, err
	}
	return a, &archive.TimeoutError{Reason: "the cluster is still taking ownership of the object store; run the command " +
		"again to get the result"}
}

// Delete removes a backup.
func (s *Service) Delete(ctx context.Context, q kctlmsg.DeleteBackupRequest) (kctlmsg.Backup, error) {
	t, err := s.controllerTerm()
	if err != nil {
		return kctlmsg.Backup{}, err
	}
	p, err := t.collector.DeleteBackup(ctx, q)
	if q.DryRun {
		return p, err
	}
	t.census.RequestCount()
	if status := t.status(); status.LastGood == q.Backup || status.LastGood == "" {
		t.stale.Store(true)
		t.checker.RequireFullCheck()
	} else if status.CorruptBackups > 0 {
		t.checker.RequestCheck(repair.CheckDepthSuspectPartitions)
	}
	return p, err
}

// WriteInterim writes an interim backup: a partial backup of whatever has been uploaded so far. The
// leaders are not asked to upload anything for it.
func (s *Service) WriteInterim(ctx context.Context) error {
	t, err := s.controllerTerm()
	if err != nil {
		return err
	}
	return t.writeInterim(ctx)
}

func (s *Service) controllerTerm() (*term, error) {
	if t := s.term.Load(); t != nil {
		return t, nil
	}
	return nil, &quorum.NotLeaderError{Leader: metadata.NoBroker}
}
