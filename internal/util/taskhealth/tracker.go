// Package taskhealth knows which of a broker's background work fails, since when, and why.
//
// A retry loop, or a component that must load before it serves, has no caller to return its error
// to. It reports the outcome of each attempt to the broker's Tracker. The metrics
// karst_background_*, their alerts and doctor's findings all come from there.
//
// A failure must also end, or the finding would outlive its cause. It ends when the same Task
// succeeds, when its Owner ends, or by its Expiry. Work that runs only for a client's request is
// repeated by Retry, because otherwise nobody would notice that the cause is gone.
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
	// FailoverGrace is a value for Task.Grace that is longer than a change of leader takes.
	FailoverGrace = 5 * time.Second
	// RetryExpiry is a value for Task.Expiry that is longer than the pause between two retries.
	RetryExpiry = 30 * time.Second

	retryInterval = time.Second
)

// Task identifies one job of a kind of background work (a Kind). Reports with equal Task values are
// about the same job.
type Task struct {
	Kind Kind
	// Topic and Partition say which partition the job is for, if Topic is set.
	Topic     string
	Partition int32
	Group     string // the group that it is for, if any
	Name      string // anything else that the job is for: a file, a listener, a mirror
	Owner     Owner  // nil: the work is wanted for as long as the broker runs

	// Grace is how long the work must fail before the failure is reported. It is for errors that a
	// healthy cluster has too.
	Grace time.Duration
	// Expiry, if set, ends a failure that is not reported again for so long. It is for work that
	// may be dropped without a success. Grace then counts from the first failed attempt to the
	// last.
	Expiry time.Duration
}

// Subject names the work in a message.
func (w Task) Subject() string {
	if w.Name != "" || w.Topic == "" {
		return w.Name
	}
	return fmt.Sprintf("%s-%d", w.Topic, w.Partition)
}

// Owner is what a Task is done for, such as a log or a leadership. Its values must be comparable.
type Owner interface {
	// Ended reports whether the work is no longer wanted. It is called without any lock held.
	Ended() bool
}

// While returns an Owner that lasts while wanted returns true. Each call returns a different one.
func While(wanted func() bool) Owner { return &conditionOwner{wanted} }

type conditionOwner struct{ wanted func() bool }

func (c *conditionOwner) Ended() bool { return !c.wanted() }

// Until returns an Owner that ends with ctx.
func Until(ctx context.Context) Owner { return contextOwner{ctx.Done()} }

type contextOwner struct{ done <-chan struct{} }

func (o contextOwner) Ended() bool {
	select {
	case <-o.done:
		return true
	default:
		return false
	}
}

// Failure is work whose last attempt has failed.
type Failure struct {
	Task
	Err error         // of the last attempt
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

// failedAttempts describes consecutive failed attempts of one job.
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
	t := &Tracker{retries: tasks.New()}
	t.mu.failed, t.mu.retrying = map[Task]failedAttempts{}, map[Task]bool{}
	return t
}

// Run owns the goroutines of Retry until ctx ends.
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

// Retry reports a failure, and then calls the function again once a second until the work succeeds
// or its Owner ends. While such a retry runs, further calls of Retry only report.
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
			if w.Owner == nil || !w.Owner.Ended() {
				err = attempt(ctx)
			}
			t.Report(w, err)
			if t.endRetry(w) {
				return
			}
		}
	})
}

// endRetry ends the retry of w, unless w is still failing, and reports whether it did. The next
// failure can then start a new retry.
func (t *Tracker) endRetry(w Task) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, failed := t.mu.failed[w]; failed {
		return false
	}
	delete(t.mu.retrying, w)
	return true
}

// Failures lists the work that has been failing for at least its Task.Grace, oldest failure first.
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
		case w.Owner != nil && w.Owner.Ended():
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
