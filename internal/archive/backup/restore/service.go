// Package restore brings topics back from a backup, or from the logs that the brokers retain of a
// deleted topic. Package plan makes the decisions.
//
// A restore begins with one metadata command, which creates its topics in a state that refuses
// producers (metadata.Ingest). Each leader then appends its partition's batches from the object
// store, and ends the transactions that are open in them. The controller asks the leaders how far
// they are, and opens the topics once all logs are complete and synced. Every step follows from the
// metadata and the logs, so any broker may be killed at any time.
//
//	start.go       the requests of users; start_pending.go runs them
//	choose_backup.go      finds the backups; exact.go and takeover.go check them
//	scan.go        reads their batches, and goes past lost objects
//	ingest.go      copies the partitions that this broker leads
//	takeover_verify.go     checks the objects that a take-over leaves in the store
//	controller.go  the controller's steps
//	group_offsets.go      the offsets of groups, for the restore of a single topic
//	undelete.go    the differences for a deleted topic; undelete_logs.go chooses its logs
//
// Nothing expires or is compacted in the topics until they open. The controller's steps are:
//
//  1. A take-over writes the owner object.
//  2. Leaders copy up to the cut. They commit the transactions that the backup has decided to
//     commit, and abort the others.
//  3. The replicas sync. Up to here the restore can be cancelled.
//  4. The topics of users open, and then the internal ones, so coordinators load their groups last.
//  5. A take-over makes a backup.
//
// A missing or damaged object, a wrong key or a denied request fails the restore until the command
// is repeated. With --partial, a leader records the lost offsets in the image before its log passes
// them. So other records keep their offsets, and no crash leaves a loss unnamed.
//
// A binary search over the objects' names finds the backup in a few dozen requests, however many
// backups exist. Each take-over and claim records which state it continues, and backups are chosen
// along that line: the newest backup may belong to a history that was abandoned.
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
	"github.com/karstlog/karst/internal/mirror/metasync"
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
	Decide(context.Context, func(controller.View) (metadata.Command, error)) error
}

// Groups commits the offsets of groups in a restored topic. *metasync.Service implements it.
type Groups interface {
	CommitRestored(ctx context.Context, version uint64, groups []metasync.RestoredGroup) []*wire.PbGroupCopied
}

// Options names the parts that a Service uses.
type Options struct {
	Self     metadata.BrokerID
	Quorum   Quorum
	Cluster  Decider
	Replicas *replica.Set
	Peers    wire.Caller
	Groups   Groups

	// An undelete needs these.
	Retained *retained.Service
	Levels   func() metadata.LevelSupport
	AbortTxn func(context.Context, *metadata.Txn) error

	Store    objstore.Store // the cluster's own object store; nil: it has none
	StoreURL string
	// Open opens another object store for reading. It takes the endpoint and the credentials from
	// the broker's settings, so a user's request cannot send the credentials to another server.
	Open func(url string) (*objstore.Client, error)
	// WriteBackup writes a partial backup that records the cluster's archive pointers. The
	// controller calls it at the end of a take-over.
	WriteBackup func(context.Context) error
	// Halted returns why this broker does not upload, and WakeUploader makes it upload what is due.
	// DataObjectBytes is karst.store.readDataObject.bytes. All three are needed only with a Store.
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
	staleHeartbeat atomic.Pointer[backupstore.StaleHeartbeat] // the result of the last watch of the store's owner
}

// New returns a Service, which does nothing until Run is called.
func New(o Options) *Service {
	s := &Service{o: o, changed: make(chan struct{}, 1), starts: tasks.New()}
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
	groups       *[]metasync.RestoredGroup
}

// minPollInterval is the shortest pause between two calls that repeat makes, and errorBackoff is the pause
// after an error.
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

// repeat calls the function round again and again until ctx ends. After a slow call it pauses
// longer, so that polling many partitions takes only a small share of a CPU.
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
	return a.o.Cluster.Decide(ctx, func(v controller.View) (metadata.Command, error) {
		r := a.runningRestore(v.Image)
		if r == nil {
			return nil, nil
		}
		c := metadata.AlterRestore{Restore: *r}
		err := change(v.Image, &c)
		return c, err
	})
}

// withRecoveryHint adds to the error of a lost object how the restore can go on.
func (a *attempt) withRecoveryHint(err error) error {
	if a.initial.SkipUnreadable || a.initial.IsUndelete() || !backupstore.IsLost(err) {
		return err
	}
	const resume = "`kctl backup restore --resume --partial` continues without the unreadable data and lists what is lost"
	if a.initial.Generation == 0 {
		return fmt.Errorf("%w; %s", err, resume)
	}
	return fmt.Errorf("%w; to restore everything that the object store still has, run `kctl backup cancel --yes` and "+
		"repeat the takeover with --partial. If the restore plan omits no data, %s", err, resume)
}

// failIfPermanent marks the restore as failed if no retry can mend err. topic is the topic that the
// error is about, or "".
func (a *attempt) failIfPermanent(ctx context.Context, topic string, err error) {
	if !backupstore.IsLost(err) && !errors.Is(err, objstore.ErrDenied) && !errors.Is(err, objstore.ErrRejected) &&
		!errors.As(err, new(*archive.RejectedError)) && !errors.As(err, new(*commitlog.ContinuityError)) {
		return
	}
	a.o.Logger.Error("restore has failed", "topic", topic, "err", err)
	_ = a.proposeChange(ctx, func(im *metadata.Image, c *metadata.AlterRestore) error {
		// If this proposal fails, the next try meets the same error and proposes again.
		c.Restore.Failure = metadata.RestoreNote{Topic: topic, Text: fmt.Sprintf("broker %d: %v", a.o.Self, err)}
		if c.Restore.IsUndelete() && c.Restore.Phase == metadata.RestoreIngesting { // a new one can choose other logs
			a.cancel(im, c)
		}
		return nil
	})
}
