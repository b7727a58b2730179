// Package taskhealth tracks which of a broker's background tasks are failing, since when, and why.
//
// A retry loop, or a component that must load before it serves requests, has no caller to return
// its error to. Instead it reports the outcome of each attempt to the broker's Tracker. The
// karst_background_* metrics, their alerts and the findings of `kctl doctor` are all derived from
// the Tracker.
//
// Every failure must eventually be cleared, or its finding would remain after the cause is gone. A
// failure is cleared when the same Task succeeds, when its Owner ends, or when its Expiry elapses.
// A task that runs only for a client's request uses Tracker.Retry, because otherwise nothing would
// detect that the cause is gone.
package taskhealth

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// FailoverGrace is a value for Task.Grace that is longer than a leader failover takes.
	FailoverGrace = 5 * time.Second
	// RetryExpiry is a value for Task.Expiry that is longer than the interval between two retries.
	RetryExpiry = 30 * time.Second

	retryInterval = time.Second
)

// Task identifies one background task of some Kind. Reports with equal Task values refer to the
// same task.
type Task struct {
	Kind Kind
	// Topic and Partition identify the partition that the task works on, if Topic is set.
	Topic     string
	Partition int32
	Group     string // the group that the task works on, if any
	Name      string // any other subject of the task: a file, a listener, a mirror
	Owner     Owner  // nil: the task is needed for as long as the broker runs

	// Grace is how long the task must keep failing before the failure is reported. It hides errors
	// that also occur in a healthy cluster.
	Grace time.Duration
	// Expiry, if set, clears a failure that has not been reported again for that long. It is for a
	// task that may be abandoned without ever succeeding. Grace is then measured from the first
	// failed attempt to the last one.
	Expiry time.Duration
}

// Subject returns the name by which messages refer to the task.
func (w Task) Subject() string {
	if w.Name != "" || w.Topic == "" {
		return w.Name
	}
	return fmt.Sprintf("%s-%d", w.Topic, w.Partition)
}

// Owner is the object whose lifetime bounds a Task, such as a log or a term of leadership. Its
// values must be comparable.
type Owner interface {
	// MirroringEnded reports whether the task is no longer needed. It is called without any lock
	// held.
	MirroringEnded() bool
}

// OwnerWhile returns an Owner that lasts as long as wanted returns true. Each call returns a
// distinct Owner.
func OwnerWhile(wanted func() bool) Owner { return &conditionOwner{wanted} }

type conditionOwner struct{ wanted func() bool }

func (c *conditionOwner) MirroringEnded() bool { return !c.wanted() }

// OwnerFromContext returns an Owner that ends with ctx.
func OwnerFromContext(ctx context.Context) Owner { return contextOwner{ctx.Done()} }

type contextOwner struct{ done <-chan struct{} }

func (o contextOwner) MirroringEnded() bool {
	select {
	case <-o.done:
		return true
	default:
		return false
	}
}

// Failure describes a task whose last attempt has failed.
type Failure struct {
	Task
	Err error         // the error of the last attempt
	For time.Duration // since the first failed attempt after the last success
}

// Tracker holds the failures of one broker. A nil Tracker ignores all reports.
type Tracker struct {
	retries *tasks.Group
	count   atomic.Int64 // len(mu.failed), so that a success takes no lock while nothing fails

	mu struct {
		sync.Mutex
		failed   map[Task]failedAttempts
		retrying map[Task]bool
	}
}

// failedAttempts describes consecutive failed attempts of one task.
type failedAttempts struct {
	first, last time.Time
	err         error
}

func (a failedAttempts) expired(w Task, now time.Time) bool {
	return w.Expiry > 0 && now.Sub(a.last) > w.Expiry
}

func (a failedAttempts) exceedsGrace(w Task, now time.Time) bool {
	if w.Expiry > 0 {
		now = a.last
	}
	return now.Sub(a.first) >= w.Grace
}

// NewTracker returns a Tracker without failures.
func NewTracker() *Tracker {
	t := &Tracker{retries: tasks.NewGroup()}
	t.mu.failed, t.mu.retrying = map[Task]failedAttempts{}, map[Task]bool{}
	return t
}

// Run waits for ctx to end, and then stops the goroutines that Retry has started.
func (t *Tracker) Run(ctx context.Context) error { return t.retries.Run(ctx) }

// Report records the outcome of an attempt; nil is a success. The caller may hold any lock.
func (t *Tracker) Report(w Task, err error) {
	if t == nil || err == nil && t.count.Load() == 0 {
		return
	}
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		delete(t.mu.failed, w)
	} else {
		a, failed := t.mu.failed[w]
		if !failed || a.expired(w, now) {
			a.first = now
		}
		a.last, a.err = now, err
		t.mu.failed[w] = a
	}
	t.count.Store(int64(len(t.mu.failed)))
}

// Retry reports a failure, and then calls attempt once a second until the task succeeds or its
// Owner ends. While this retry loop runs, further calls of Retry for the task only report their
// error.
func (t *Tracker) Retry(w Task, err error, attempt func(context.Context) error) {
	if t == nil {
		return
	}
	t.Report(w, err)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.retrying[w] {
		return
	}
	t.mu.retrying[w] = true
	t.retries.Go(func(ctx context.Context) {
		for timeutil.Sleep(ctx.Done(), retryInterval) {
			var err error
			if w.Owner == nil || !w.Owner.MirroringEnded() {
				err = attempt(ctx)
			}
			t.Report(w, err)
			if t.endRetry(w) {
				return
			}
		}
	})
}

// endRetry ends the retry loop of w unless w is still failing, and reports whether it did. The next
// failure can then start a new loop.
func (t *Tracker) endRetry(w Task) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, failed := t.mu.failed[w]; failed {
		return false
	}
	delete(t.mu.retrying, w)
	return true
}

// Failures lists the tasks that have been failing for at least their Grace, oldest failure first.
func (t *Tracker) Failures() (out []Failure) {
	if t == nil || t.count.Load() == 0 {
		return nil
	}
	now := time.Now()
	t.mu.Lock()
	maps.DeleteFunc(t.mu.failed, func(w Task, a failedAttempts) bool { return a.expired(w, now) })
	t.count.Store(int64(len(t.mu.failed)))
	failed := maps.Clone(t.mu.failed)
	t.mu.Unlock()
	for w, a := range failed {
		switch {
		case w.Owner != nil && w.Owner.MirroringEnded():
			t.Report(w, nil)
		case a.exceedsGrace(w, now):
			out = append(out, Failure{Task: w, Err: a.err, For: now.Sub(a.first)})
		}
	}
	slices.SortFunc(out, func(a, b Failure) int {
		return cmp.Or(cmp.Compare(b.For, a.For), cmp.Compare(a.Subject(), b.Subject()))
	})
	return out
}
