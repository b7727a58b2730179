// Package restore restores topics from a backup, or from the retained logs of a deleted topic. It
// does the I/O, and package plan makes the decisions.
//
// A restore begins with one metadata command, which creates its topics in a state that rejects
// producers (metadata.Ingest). Each leader then ingests its partition's batches from the object
// store, and ends the transactions that are open in them. The controller polls the leaders for
// their progress, and opens the topics once all logs are complete and synced. Every step is derived
// from the metadata and the logs, so any broker may be killed at any time.
//
//	start.go                  handles users' requests; start_request.go runs them
//	choose_backup.go          finds the backups
//	exact_time_checks.go      checks them for a restore to an exact time
//	store_takeover.go         checks them for a takeover of the object store
//	scan_archive.go           reads their batches, and skips lost objects
//	ingest.go                 ingests the partitions that this broker leads
//	store_takeover_verify.go  verifies the objects that a takeover leaves in the store
//	controller.go             executes the controller's steps
//	group_offsets.go          restores group offsets for a single topic
//	undelete.go               restores a deleted topic; undelete_logs.go chooses its logs
//
// Retention and compaction are suspended in the topics until they open. The steps are:
//
//  1. A takeover, in which this cluster replaces the store's owner, writes the owner object.
//  2. Leaders ingest up to the backup's end offsets. They commit the transactions that the backup
//     shows as decided to commit, and abort the others.
//  3. The replicas sync. Up to here the restore can be cancelled.
//  4. User topics open, and then the internal ones, so coordinators load their groups last.
//  5. A takeover writes a backup.
//
// A missing or corrupt object, a wrong key or a denied request fails the restore until the command
// is repeated. With --partial, a leader records the lost offsets in the metadata before its log
// advances past them. So other records keep their offsets, and no crash leaves a loss unreported.
//
// A binary search over the object names finds the backup in a few dozen requests, however many
// backups exist. Each takeover and claim records which state it continues, and backups are chosen
// within that lineage, because the newest backup may belong to an abandoned history.
package restore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/commitlog"
)

// Quorum is the metadata log. *quorum.Quorum implements it.
type Quorum interface {
	Image() *metadata.Image
	Propose(context.Context, ...metadata.Command) error
	Barrier(context.Context) error
	IsLeader() bool
}

// Decider proposes a command that is computed from the current metadata. *cluster.Cluster
// implements it.
type Decider interface {
	ProposeDecision(context.Context, func(controller.View) (metadata.Command, error)) error
}

// Groups commits the offsets of groups in a restored topic. *metasync.Service implements it.
type Groups interface {
	CommitRestoredOffsets(ctx context.Context, version uint64, groups []group.RestoredOffsets) []*wire.PbGroupCopied
}

// Options contains the dependencies of a Service.
type Options struct {
	Self     metadata.BrokerID
	Quorum   Quorum
	Cluster  Decider
	Replicas *replica.Set
	Peers    wire.Caller
	Groups   Groups

	// An undelete needs these.
	Retained *retained.Service
	Levels   func() metadata.SupportedLevels
	AbortTxn func(context.Context, *metadata.Txn) error

	Store    objstore.Store // the cluster's own object store, or nil
	StoreURL string
	// Open opens another object store for reading. It takes the endpoint and the credentials from
	// the broker's settings, so a user's request cannot send the credentials to another server.
	Open func(url string) (*objstore.Client, error)
	// WriteBackup writes a partial backup that records the cluster's archive pointers. The
	// controller calls it at the end of a takeover.
	WriteBackup func(context.Context) error
	// Halted returns why this broker does not upload, and WakeUploader makes it upload what is due.
	// DataObjectBytes is karst.store.piece.bytes. All three are needed only with a Store.
	Halted          func() error
	WakeUploader    func()
	DataObjectBytes int64

	Wall   func() time.Time
	Logger *slog.Logger
}

// Service is one broker's part in restores. It is idle while no restore runs.
type Service struct {
	o              Options
	changed        chan struct{}
	running        atomic.Pointer[attempt]
	starts         *tasks.Group
	pending        pendingStarts
	staleHeartbeat atomic.Pointer[backupstore.StaleHeartbeat] // the result of the last wait for the owner's heartbeat
}

// New returns a Service, which does nothing until Run is called.
func New(o Options) *Service {
	s := &Service{o: o, changed: make(chan struct{}, 1), starts: tasks.NewGroup()}
	s.pending.byRequest = map[kctlmsg.RestoreRequest]*pendingStart{}
	return s
}

// canUpload reports whether this broker can upload now.
func (s *Service) canUpload() bool { return s.o.Store != nil && s.o.Halted() == nil }

// Changed must be called whenever the state of the restore changes in the metadata.
func (s *Service) Changed() { timeutil.Wake(s.changed) }

// Run works on each restore until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if r := metadata.RestoreOf(s.o.Quorum.Image()); r.IsRunning() {
			(&attempt{Service: s, initial: r}).run(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.changed:
		}
	}
	return s.starts.Run(ctx)
}

// attempt is this broker's work on a restore, until the restore ends or fails. Resuming a failed
// restore begins a new attempt.
type attempt struct {
	*Service
	initial     *metadata.Restore // the restore's state when this broker began the attempt
	source      atomic.Pointer[backupReader]
	sourceError atomic.Pointer[string] // why the backup could not be read yet
	ingests     ingestOutcomes
	checked     sync.Map // the keys are the partitions whose adopted archive this broker has checked
	// lastProgress and groups are used only on the controller. groups belongs to the goroutine of
	// coordinate, and is nil until the groups' offsets have been read from the backup.
	lastProgress atomic.Pointer[progress]
	groups       *[]group.RestoredOffsets
}

// minPollInterval is the shortest delay between two calls that repeat makes, and errorBackoff is
// the delay after an error.
const (
	minPollInterval = 20 * time.Millisecond
	errorBackoff    = 500 * time.Millisecond
)

func (a *attempt) run(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	a.running.Store(a)
	var all sync.WaitGroup
	all.Go(func() { a.coordinate(ctx) })
	all.Go(func() { a.ingestLedPartitions(ctx) })
	for ctx.Err() == nil && a.runningRestore(a.o.Quorum.Image()) != nil {
		select {
		case <-ctx.Done():
		case <-a.changed:
		}
	}
	stop()
	all.Wait()
	a.running.Store(nil)
	if s := a.source.Load(); s != nil {
		s.close()
	}
}

// runningRestore returns the restore's state from a metadata image. It returns nil if the restore
// that this attempt works on is no longer running.
func (a *attempt) runningRestore(im *metadata.Image) *metadata.Restore {
	if r := metadata.RestoreOf(im); r.IsRunning() && r.ID == a.initial.ID && r.Attempt == a.initial.Attempt {
		return r
	}
	return nil
}

// repeat calls the function round in a loop until ctx ends. After a slow call it waits longer, so
// that polling many partitions takes only a small share of a CPU.
func repeat(ctx context.Context, round func() error) {
	for {
		began := time.Now()
		delay := errorBackoff
		if round() == nil {
			delay = min(max(minPollInterval, 5*time.Since(began)), time.Second)
		}
		if !timeutil.Sleep(ctx.Done(), delay) {
			return
		}
	}
}

// proposeChange proposes a change of the restore's state to the metadata log. It proposes nothing
// if the attempt is over, or if change returns an error.
func (a *attempt) proposeChange(ctx context.Context, change func(*metadata.Image, *metadata.AlterRestore) error) error {
	return a.o.Cluster.ProposeDecision(ctx, func(v controller.View) (metadata.Command, error) {
		r := a.runningRestore(v.Image)
		if r == nil {
			return nil, nil
		}
		c := metadata.AlterRestore{Restore: *r}
		err := change(v.Image, &c)
		return c, err
	})
}

// withRecoveryHint extends the error of a lost object with advice on how to continue the restore.
func (a *attempt) withRecoveryHint(err error) error {
	if a.initial.SkipUnreadable || a.initial.IsUndelete() || !backupstore.IsPermanentlyUnreadable(err) {
		return err
	}
	const resume = "`kctl backup restore --resume --partial` continues without the unreadable data and lists what is lost"
	if a.initial.Generation == 0 {
		return fmt.Errorf("%w; %s", err, resume)
	}
	return fmt.Errorf("%w; to restore everything that the object store still has, run `kctl backup cancel --yes` and "+
		"repeat the takeover with --partial. If the restore plan omits no data, %s", err, resume)
}

// failIfPermanent marks the restore as failed if retrying cannot resolve err. topic is the topic
// that the error is about, or "".
func (a *attempt) failIfPermanent(ctx context.Context, topic string, err error) {
	if !backupstore.IsPermanentlyUnreadable(err) && !errors.Is(err, objstore.ErrDenied) && !errors.Is(err, objstore.ErrRejected) &&
		!errors.As(err, new(*archive.RejectedError)) && !errors.As(err, new(*commitlog.ContinuityError)) {
		return
	}
	a.o.Logger.Error("restore has failed", "topic", topic, "err", err)
	_ = a.proposeChange(ctx, func(im *metadata.Image, c *metadata.AlterRestore) error {
		// If this proposal fails, the next try meets the same error and proposes again.
		c.Restore.Failure = metadata.RestoreNote{Topic: topic, Text: fmt.Sprintf("broker %d: %v", a.o.Self, err)}
		if c.Restore.IsUndelete() && c.Restore.Phase == metadata.RestorePhaseIngesting { // a new undelete can choose other logs
			a.cancel(im, c)
		}
		return nil
	})
}
