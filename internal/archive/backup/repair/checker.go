// Package repair finds the objects that the cluster or its backups need and that the object store
// has lost, and has them stored again. It runs on the controller.
//
// A listing shows what is missing or has another size. Only a read shows a changed byte, so
// readers, `kctl backup verify` and a small sample report such pieces. The audit confirms each
// report, and leaves a damage mark in the store, which the next listing shows. So all that it knows
// can be found again: a new controller needs nothing from the last one, and calls no backup good
// until it has looked. Nothing goes into the metadata log.
//
// A lost catalog is rebuilt from the pieces, and a lost piece is uploaded again by a replica. Both
// keep their names where they can, which mends the existing backups too.
package repair

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// maxSuspects bounds the reports that wait for a pass. Readers repeat theirs.
	maxSuspects = 10_000
	// maxBackoffFactor is the longest pause before a loss or a failure is looked at again, in units of
	// Options.RetryBackoff. That is 15 minutes by default.
	maxBackoffFactor = 180
)

// errNotReady ends a pass while the archive pointers may not be those of the store.
var errNotReady = errors.New("the cluster does not own the object store yet, or is being restored")

// Options configures an Checker.
type Options struct {
	Store objstore.Store
	// Image returns a metadata image with all changes committed before the call. It fails if this
	// broker is no longer the controller.
	Image func(context.Context) (*metadata.Image, error)
	Scan  func(context.Context) (backupstore.Listing, error)
	// Repair has a broker carry out m, and returns the pieces that it has stored under their own names.
	Repair       func(_ context.Context, to metadata.BrokerID, m archive.RepairRequest) ([]metadata.ObjectName, error)
	Compacted    func(im *metadata.Image, topic string) bool
	Now          func() time.Time
	RetryBackoff time.Duration // the first pause before a loss or a failure is looked at again
	Logger       *slog.Logger
	OnRepaired   func(objects int)
}

// Depth says how much a pass looks at. Each depth includes those before it.
type Depth int

const (
	// DepthSuspects covers the partitions that have a loss or a report.
	DepthSuspects Depth = iota
	// DepthListing lists the store, and reads a sample. It reads no catalog of a partition whose objects
	// were in order at the last pass, and are the same.
	DepthListing
	// DepthFull reads those catalogs too.
	DepthFull
)

// Checker audits the store for one controller in one Raft term.
type Checker struct {
	o    Options
	wake chan struct{}

	// Only Run uses these fields. clean has a hash of the objects of each partition that was in order.
	// damaged has the pieces that are to be read again, each with an offset of its bad block. retry
	// has the partitions that the next pass covers at any depth.
	clean   map[metadata.PartitionID]uint64
	corrupt map[metadata.PartitionID]map[metadata.ObjectName]int64
	retry   map[metadata.PartitionID]bool
	covered []archive.BackupHeader // the backups of the last pass

	mu struct {
		sync.Mutex
		next, running *request
		state
	}
}

// request is what one pass is asked to do.
type request struct {
	depth    Depth
	suspects map[archive.Key]bool
	backups  map[metadata.ObjectName]bool // in which suspects were found
	// invalidates says that no backup counts as good until the pass has looked.
	invalidates bool
	done        chan struct{}
}

// New makes an Checker. Run runs it.
func New(o Options) *Checker {
	return &Checker{
		o: o, wake: make(chan struct{}, 1), clean: map[metadata.PartitionID]uint64{},
		corrupt: map[metadata.PartitionID]map[metadata.ObjectName]int64{}, retry: map[metadata.PartitionID]bool{},
	}
}

// Run makes the passes that are asked for, one at a time, until ctx ends. After a pass that has
// failed or left something lost, it makes further ones by itself.
func (a *Checker) Run(ctx context.Context) {
	backoff := timeutil.Backoff{First: a.o.RetryBackoff, Max: maxBackoffFactor * a.o.RetryBackoff}
	var again <-chan time.Time
	for retries := 0; ; {
		select {
		case <-a.wake:
		case <-again:
		case <-ctx.Done():
			return
		}
		q := a.begin()
		err := a.pass(ctx, q)
		if ctx.Err() != nil {
			return
		}
		a.end(q, err)
		if errors.Is(err, errNotReady) || err == nil && len(a.retry) == 0 {
			again, retries = nil, 0
		} else {
			again, retries = time.After(backoff.Delay(retries)), retries+1
		}
	}
}

// Request asks for a pass that begins after the call. The channel is closed when it has ended.
func (a *Checker) Request(depth Depth) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	q.depth = max(q.depth, depth)
	timeutil.Wake(a.wake)
	return q.done
}

// Invalidate asks for a pass over the whole store, and lets no backup count as good until then.
func (a *Checker) Invalidate() {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	q.depth, q.invalidates = max(q.depth, DepthListing), true
	timeutil.Wake(a.wake)
}

// ReportLost reports objects that somebody has found missing or damaged, in a backup or, if that is
// the zero name, in the cluster's archive. Without keys it has only the store's owner checked.
func (a *Checker) ReportLost(backup metadata.ObjectName, keys []archive.Key) {
	a.mu.Lock()
	defer a.mu.Unlock()
	newKeys := slices.DeleteFunc(slices.Clone(keys), func(k archive.Key) bool {
		return slices.ContainsFunc(a.mu.found, func(l Loss) bool { return l.Object == k && l.Backup == backup })
	})
	if len(keys) > 0 && len(newKeys) == 0 {
		return
	}
	q := a.nextLocked()
	for _, k := range newKeys[:min(len(newKeys), max(0, maxSuspects-len(q.suspects)))] {
		q.suspects[k], q.backups[backup], q.invalidates = true, true, true
	}
	timeutil.Wake(a.wake)
}

func (a *Checker) nextLocked() *request {
	if a.mu.next == nil {
		a.mu.next = &request{
			suspects: map[archive.Key]bool{}, backups: map[metadata.ObjectName]bool{}, done: make(chan struct{}),
		}
	}
	return a.mu.next
}

func (a *Checker) begin() *request {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	a.mu.next, a.mu.running, a.mu.written = nil, q, archive.BackupHeader{}
	return q
}

// end records the outcome of a pass. What a failed pass was asked to do is left for the next one.
func (a *Checker) end(q *request, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer close(q.done)
	a.mu.running, a.mu.err = nil, err
	if err == nil {
		return
	}
	next := a.nextLocked()
	next.depth, next.invalidates = max(next.depth, q.depth), next.invalidates || q.invalidates
	maps.Copy(next.suspects, q.suspects)
	maps.Copy(next.backups, q.backups)
	if errors.Is(err, errNotReady) {
		a.mu.state = state{}
	} else if errors.As(err, new(*archive.RejectedError)) { // the store may be another one now
		a.mu.claim = metadata.StoreOwnership{}
	}
}
