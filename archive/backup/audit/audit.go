// Package audit finds the objects that the cluster or its backups need and that the object store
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
package audit

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/backup/points"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/tick"
)

const (
	// maxSuspects bounds the reports that wait for a pass. Readers repeat theirs.
	maxSuspects = 10_000
	// maxRetryPauses is the longest pause before a loss or a failure is looked at again, in units of
	// Options.RetryPause. That is 15 minutes by default.
	maxRetryPauses = 180
)

// errNotNow ends a pass while the archive pointers may not be those of the store.
var errNotNow = errors.New("the cluster does not own the object store yet, or is being restored")

// Options configures an Auditor.
type Options struct {
	Store objects.Store
	// Image returns a metadata image with all changes committed before the call. It fails if this
	// broker is no longer the controller.
	Image func(context.Context) (*metadata.Image, error)
	Scan  func(context.Context) (points.Listing, error)
	// Mend has a broker carry out m, and returns the pieces that it has stored under their own names.
	Mend       func(_ context.Context, to metadata.BrokerID, m archive.Mending) ([]metadata.ObjectName, error)
	Compacted  func(im *metadata.Image, topic string) bool
	Now        func() time.Time
	RetryPause time.Duration // the first pause before a loss or a failure is looked at again
	Logger     *slog.Logger
	Mended     func(objects int)
}

// Depth says how much a pass looks at. Each depth includes those before it.
type Depth int

const (
	// Known covers the partitions that have a loss or a report.
	Known Depth = iota
	// Listed lists the store, and reads a sample. It reads no catalog of a partition whose objects
	// were in order at the last pass, and are the same.
	Listed
	// Thorough reads those catalogs too.
	Thorough
)

// Auditor audits the store for one controller in one Raft term.
type Auditor struct {
	o    Options
	wake chan struct{}

	// Only Run uses these fields. clean has a hash of the objects of each partition that was in order.
	// damaged has the pieces that are to be read again, each with an offset of its bad block. retry
	// has the partitions that the next pass covers at any depth.
	clean   map[metadata.PartitionID]uint64
	damaged map[metadata.PartitionID]map[metadata.ObjectName]int64
	retry   map[metadata.PartitionID]bool
	covered []archive.PointHead // the backups of the last pass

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
	// doubts says that no backup counts as good until the pass has looked.
	doubts bool
	done   chan struct{}
}

// New makes an Auditor. Run runs it.
func New(o Options) *Auditor {
	return &Auditor{
		o: o, wake: make(chan struct{}, 1), clean: map[metadata.PartitionID]uint64{},
		damaged: map[metadata.PartitionID]map[metadata.ObjectName]int64{}, retry: map[metadata.PartitionID]bool{},
	}
}

// Run makes the passes that are asked for, one at a time, until ctx ends. After a pass that has
// failed or left something lost, it makes further ones by itself.
func (a *Auditor) Run(ctx context.Context) {
	backoff := tick.Backoff{First: a.o.RetryPause, Max: maxRetryPauses * a.o.RetryPause}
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
		if errors.Is(err, errNotNow) || err == nil && len(a.retry) == 0 {
			again, retries = nil, 0
		} else {
			again, retries = time.After(backoff.Pause(retries)), retries+1
		}
	}
}

// Request asks for a pass that begins after the call. The channel is closed when it has ended.
func (a *Auditor) Request(depth Depth) <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	q.depth = max(q.depth, depth)
	tick.Wake(a.wake)
	return q.done
}

// Doubt asks for a pass over the whole store, and lets no backup count as good until then.
func (a *Auditor) Doubt() {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	q.depth, q.doubts = max(q.depth, Listed), true
	tick.Wake(a.wake)
}

// Suspect reports objects that somebody has found missing or damaged, in a backup or, if that is
// the zero name, in the cluster's archive. Without keys it has only the store's owner checked.
func (a *Auditor) Suspect(backup metadata.ObjectName, keys []archive.Key) {
	a.mu.Lock()
	defer a.mu.Unlock()
	news := slices.DeleteFunc(slices.Clone(keys), func(k archive.Key) bool {
		return slices.ContainsFunc(a.mu.found, func(l Loss) bool { return l.Object == k && l.Backup == backup })
	})
	if len(keys) > 0 && len(news) == 0 {
		return
	}
	q := a.nextLocked()
	for _, k := range news[:min(len(news), max(0, maxSuspects-len(q.suspects)))] {
		q.suspects[k], q.backups[backup], q.doubts = true, true, true
	}
	tick.Wake(a.wake)
}

func (a *Auditor) nextLocked() *request {
	if a.mu.next == nil {
		a.mu.next = &request{
			suspects: map[archive.Key]bool{}, backups: map[metadata.ObjectName]bool{}, done: make(chan struct{}),
		}
	}
	return a.mu.next
}

func (a *Auditor) begin() *request {
	a.mu.Lock()
	defer a.mu.Unlock()
	q := a.nextLocked()
	a.mu.next, a.mu.running, a.mu.written = nil, q, archive.PointHead{}
	return q
}

// end records the outcome of a pass. What a failed pass was asked to do is left for the next one.
func (a *Auditor) end(q *request, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	defer close(q.done)
	a.mu.running, a.mu.err = nil, err
	if err == nil {
		return
	}
	next := a.nextLocked()
	next.depth, next.doubts = max(next.depth, q.depth), next.doubts || q.doubts
	maps.Copy(next.suspects, q.suspects)
	maps.Copy(next.backups, q.backups)
	if errors.Is(err, errNotNow) {
		a.mu.state = state{}
	} else if errors.As(err, new(*archive.RefusedError)) { // the store may be another one now
		a.mu.claim = metadata.Claim{}
	}
}
