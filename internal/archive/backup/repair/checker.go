// Package repair implements the integrity check of the object store: it finds the objects that the
// cluster or its backups need but that are missing or corrupt, and has them stored again. It runs
// on the controller. A Checker runs one pass at a time, and an EncryptionKeyCounter counts the
// objects by encryption key.
//
// A listing reveals objects that are missing or have the wrong size. Only a read reveals a changed
// byte, so such data objects are reported by readers, by `kctl backup verify` and by a small random
// sample. The check confirms each report, and writes a corruption mark to the store, which the next
// listing shows. All results can therefore be derived again: a new controller needs no state from
// the previous one, and reports no backup as good until it has run a check. Nothing is written to
// the metadata log.
//
// A lost catalog is rebuilt from the data objects, and a lost data object is uploaded again by a
// replica. Both keep their names where possible, which also repairs the existing backups.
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
	// maxSuspects limits the reports that wait for a pass. Dropping one is harmless, because
	// readers repeat their reports.
	maxSuspects = 10_000
	// maxBackoffFactor is the longest backoff before a loss or a failure is checked again, as a
	// multiple of Options.RetryBackoff. That is 15 minutes by default.
	maxBackoffFactor = 180
)

// errNotReady ends a pass while the cluster's archive pointers may not match the store.
var errNotReady = errors.New("the cluster does not own the object store yet, or is being restored")

// Options configures a Checker.
type Options struct {
	Store objstore.Store
	// Image returns a metadata image with all changes committed before the call. It fails if this
	// broker is no longer the controller.
	Image func(context.Context) (*metadata.Image, error)
	Scan  func(context.Context) (backupstore.Listing, error)
	// Repair sends m to a broker, and returns the data objects that the broker has stored under
	// their original names.
	Repair       func(_ context.Context, to metadata.BrokerID, m archive.RepairRequest) ([]metadata.ObjectName, error)
	Compacted    func(im *metadata.Image, topic string) bool
	Now          func() time.Time
	RetryBackoff time.Duration // the initial backoff before a loss or a failure is checked again
	Logger       *slog.Logger
	OnRepaired   func(objects int)
}

// CheckDepth determines how much a pass checks. Each depth includes the preceding ones.
type CheckDepth int

const (
	// CheckDepthSuspectPartitions covers only the partitions with a known or reported loss.
	CheckDepthSuspectPartitions CheckDepth = iota
	// CheckDepthListAndSample lists the store, and reads a sample. It skips the catalogs of a
	// partition whose objects were intact in the last pass and have not changed.
	CheckDepthListAndSample
	// CheckDepthFull reads those catalogs too.
	CheckDepthFull
)

// Checker checks and repairs the store for one controller in one Raft term.
type Checker struct {
	o    Options
	wake chan struct{}

	// Only Run uses these fields. clean has a hash of the objects of each partition that was
	// intact. corrupt has the data objects that must be read again, each with an offset in its
	// corrupt block. retry has the partitions that the next pass covers regardless of its depth.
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
	depth    CheckDepth
	suspects map[archive.ObjectKey]bool
	backups  map[metadata.ObjectName]bool // the backups in which suspects were found
	// invalidates indicates that no backup counts as good until this pass has published its
	// results.
	invalidates bool
	done        chan struct{}
}

// New returns a Checker, which does nothing until Run is called.
func New(o Options) *Checker {
	return &Checker{
		o: o, wake: make(chan struct{}, 1), clean: map[metadata.PartitionID]uint64{},
		corrupt: map[metadata.PartitionID]map[metadata.ObjectName]int64{}, retry: map[metadata.PartitionID]bool{},
	}
}

// Run executes the requested passes, one at a time, until ctx ends. After a pass that has failed or
// has left a loss unrepaired, it schedules further passes automatically.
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

// RequestCheck requests a pass that begins after the call. The returned channel is closed when that
// pass has ended.
func (a *Checker) RequestCheck(depth CheckDepth) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	q.depth = max(q.depth, depth)
	timeutil.Wake(a.wake)
	return q.done
}

// RequireFullCheck requests a pass over the whole store. No backup counts as good until that pass
// has run.
func (a *Checker) RequireFullCheck() {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	q.depth, q.invalidates = max(q.depth, CheckDepthListAndSample), true
	timeutil.Wake(a.wake)
}

// ReportLostObjects reports objects that were found to be missing or corrupt, either in a backup
// or, if backup is the zero name, in the cluster's archive. Without keys, it only triggers a check
// of the store's owner.
func (a *Checker) ReportLostObjects(backup metadata.ObjectName, keys []archive.ObjectKey) {
	a.mu.Lock()
	defer a.mu.Unlock()
	newKeys := slices.DeleteFunc(slices.Clone(keys), func(k archive.ObjectKey) bool {
		return slices.ContainsFunc(a.mu.found, func(l LostObject) bool { return l.Object == k && l.Backup == backup })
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
			suspects: map[archive.ObjectKey]bool{}, backups: map[metadata.ObjectName]bool{}, done: make(chan struct{}),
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

// end records the outcome of a pass. The request of a failed pass is carried over to the next one.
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
	} else if errors.As(err, new(*archive.RejectedError)) { // this may be a different store now
		a.mu.claim = metadata.StoreOwnership{}
	}
}
