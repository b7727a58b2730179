// Package restore brings topics back from a backup. Package plan makes the decisions.
//
// A restore begins with one command, which creates its topics as copies (metadata.Copy). Each
// leader then appends the batches of its partition's catalog, and ends their transactions. The
// controller asks the leaders how far they are, and opens the topics once all logs are complete and
// synced. Every step follows from the image and the logs, so any broker may be killed at any time.
//
//	start.go   the requests of users
//	source.go  finds and reads the points
//	leader.go  copies the partitions that this broker leads
//	steer.go   the controller's steps
//	groups.go  the offsets of groups, for the restore of a topic
package restore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/mirror/link/extras"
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

// Groups commits the offsets of groups in a restored topic. *extras.Service implements it.
type Groups interface {
	CommitRestored(ctx context.Context, version uint64, groups []extras.RestoredGroup) []*wire.PbGroupCopied
}

// Options names the parts that a Service uses.
type Options struct {
	Self     metadata.BrokerID
	Quorum   Quorum
	Cluster  Decider
	Replicas *replica.Set
	Peers    wire.Caller
	Groups   Groups

	Store    objects.Store // the cluster's own; nil: it has none
	StoreURL string
	// Open opens another prefix for reading. It takes the endpoint and the keys from the broker's
	// settings, so no request can send them elsewhere.
	Open func(url string) (*objects.Client, error)
	// WritePoint records the image's pointers in the store. It is called on the controller.
	WritePoint func(context.Context) error

	Wall   func() time.Time
	Logger *slog.Logger
}

// Service is one broker's part in restores. Without one it does nothing.
type Service struct {
	o       Options
	changed chan struct{}
	running atomic.Pointer[attempt]
}

// New starts nothing; Run does.
func New(o Options) *Service { return &Service{o: o, changed: make(chan struct{}, 1)} }

// Changed must be called when the image's restore has changed.
func (s *Service) Changed() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Run works on each restore until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if r := metadata.RestoreOf(s.o.Quorum.Image()); r.Runs() {
			(&attempt{Service: s, first: r}).run(ctx)
			continue
		}
		select {
		case <-ctx.Done():
		case <-s.changed:
		}
	}
	return nil
}

// attempt is the work on a restore until it ends or fails.
type attempt struct {
	*Service
	first       *metadata.Restore // as it was when this broker began
	source      atomic.Pointer[backupReader]
	sourceError atomic.Pointer[string] // why there is no source yet
	leaders     leaders
	// These two are the controller's. Only steer uses groups, which is nil until they are read.
	lastProgress atomic.Pointer[progress]
	groups       *[]extras.RestoredGroup
}

// The pauses between two looks at the partitions, and after an error.
const (
	minPause   = 20 * time.Millisecond
	errorPause = 500 * time.Millisecond
)

func (a *attempt) run(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	a.running.Store(a)
	var all sync.WaitGroup
	all.Go(func() { a.coordinate(ctx) })
	all.Go(func() { a.lead(ctx) })
	for ctx.Err() == nil && a.current(a.o.Quorum.Image()) != nil {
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

// in returns the image's restore if the attempt is still at work on it, and else nil.
func (a *attempt) current(im *metadata.Image) *metadata.Restore {
	if r := metadata.RestoreOf(im); r.Runs() && r.ID == a.first.ID && r.Attempt == a.first.Attempt {
		return r
	}
	return nil
}

// repeat calls round until ctx ends. The pause grows with its time, to bound its share of a core.
func repeat(ctx context.Context, round func() error) {
	for {
		began := time.Now()
		pause := errorPause
		if round() == nil {
			pause = min(max(minPause, 5*time.Since(began)), time.Second)
		}
		if !tick.Sleep(ctx.Done(), pause) {
			return
		}
	}
}

// alter changes the restore, unless the attempt is over or change returns an error.
func (a *attempt) alter(ctx context.Context, change func(*metadata.Image, *metadata.AlterRestore) error) error {
	return a.o.Cluster.Decide(ctx, func(v controller.View) (metadata.Command, error) {
		r := a.current(v.Image)
		if r == nil {
			return nil, nil
		}
		c := metadata.AlterRestore{Restore: *r}
		err := change(v.Image, &c)
		return c, err
	})
}

// failIfLasting stops the restore if no retry can mend err. topic is the one that it names.
func (a *attempt) failIfLasting(ctx context.Context, topic string, err error) {
	if !points.Lost(err) && !errors.Is(err, objects.ErrDenied) && !errors.Is(err, objects.ErrRefused) &&
		!errors.As(err, new(*archive.RefusedError)) && !errors.As(err, new(*commitlog.ContinuityError)) {
		return
	}
	a.o.Logger.Error("restore has failed", "topic", topic, "err", err)
	_ = a.alter(ctx, func(_ *metadata.Image, c *metadata.AlterRestore) error { // the next try fails again
		c.Restore.Failure = metadata.RestoreNote{Topic: topic, Text: fmt.Sprintf("broker %d: %v", a.o.Self, err)}
		return nil
	})
}
