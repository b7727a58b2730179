// Package findings caches the result of a broker's last health check of its cluster, which is what
// `kctl doctor` would report. The metrics, the console and the notifications all read that one
// result, so a new finding reaches each of them.
//
// A health check queries every broker, and takes seconds if one is unresponsive. So a caller gets
// the last result, and triggers the next check in the background. Without callers and without a
// timer, nothing runs.
package findings

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// The interval between health checks is intervalFactor times the duration of one check, within
	// these bounds.
	intervalFactor           = 200
	minInterval, maxInterval = time.Second, 30 * time.Second
	// costSamples is the number of recent health checks from which the cost is estimated. The
	// fastest of them counts, because a check that waited for an unresponsive broker was slow but
	// not expensive.
	costSamples = 8
	timeout     = 30 * time.Second
	// intervalPerPartition bounds the interval between on-demand checks, so that the console of a
	// small cluster is current even if its machines are busy or far apart.
	intervalPerPartition = 3 * time.Millisecond
	// maxAge is how long a result stays valid. It allows for a scrape every two minutes.
	maxAge = 150 * time.Second
)

// Result is the outcome of one health check.
type Result = health.Result

// Options configures a Checker.
type Options struct {
	// Check runs one health check. It need not set Began.
	Check func(context.Context) Result
	// ExportsMetrics reports whether this broker currently exports the findings as metrics.
	ExportsMetrics func() bool
	// Interval is the time between the timer's health checks, which is up to tripled if they are
	// expensive. It also caps the interval between on-demand checks.
	Interval time.Duration
	// TimerActive reports whether the timer should currently run health checks. If it is nil, there
	// is no timer.
	TimerActive func() bool
	// Observe receives each result, whatever triggered the check. It must not block, and may be
	// nil.
	Observe func(Result)
}

// Checker runs health checks, one at a time, and holds the last result.
type Checker struct {
	o    Options
	wake chan struct{}

	// Only Run uses these.
	ended time.Time
	took  []time.Duration

	mu        sync.Mutex
	last      Result
	due       time.Time     // earliest time of the next on-demand check
	refreshed chan struct{} // closed when last is replaced
}

// New returns a Checker without a result.
func New(o Options) *Checker {
	return &Checker{o: o, wake: make(chan struct{}, 1), refreshed: make(chan struct{})}
}

// Run runs the health checks that callers and the timer trigger, until ctx ends.
func (e *Checker) Run(ctx context.Context) error {
	var ticks <-chan time.Time
	if e.o.TimerActive != nil { // it ticks more often than it checks, so that a new controller begins soon
		ticker := time.NewTicker(e.o.Interval / 5)
		defer ticker.Stop()
		ticks, e.ended = ticker.C, time.Now()
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-e.wake:
			if _, due, _ := e.state(); due {
				e.refresh(ctx)
			}
		case <-ticks:
			if time.Since(e.ended) >= max(e.costInterval(), e.o.Interval)-e.o.Interval/5 && e.o.TimerActive() {
				e.refresh(ctx)
			}
		}
	}
}

// costInterval returns the time between two health checks that their cost requires.
func (e *Checker) costInterval() time.Duration {
	if len(e.took) == 0 {
		return 0
	}
	return min(max(intervalFactor*slices.Min(e.took), minInterval), 3*e.o.Interval, maxInterval)
}

func (e *Checker) refresh(ctx context.Context) {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	began := time.Now()
	r := e.o.Check(limited)
	if ctx.Err() != nil { // to a stopping broker, all others look dead
		return
	}
	if err := limited.Err(); err != nil {
		r = Result{Err: err}
	}
	r.Began, e.ended = began, time.Now()
	e.took = append(e.took[max(0, len(e.took)+1-costSamples):], e.ended.Sub(began))
	interval := min(e.costInterval(), minInterval+time.Duration(r.Partitions)*intervalPerPartition)
	e.mu.Lock()
	close(e.refreshed)
	e.last, e.due, e.refreshed = r, e.ended.Add(interval), make(chan struct{})
	e.mu.Unlock()
	if e.o.Observe != nil {
		e.o.Observe(r)
	}
}

func (e *Checker) state() (r Result, due bool, refreshed <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.last.Began) <= maxAge {
		r = e.last
	}
	return r, !time.Now().Before(e.due), e.refreshed
}

// LastResult returns the last result immediately, and triggers the next health check if it is due.
// It returns the zero Result if there is no result, or if it is too old.
func (e *Checker) LastResult() Result {
	r, _, _ := e.state()
	timeutil.Wake(e.wake)
	return r
}

// AwaitResult is like LastResult, for a caller that will not ask again soon. If a health check is
// due, it waits for that check or until ctx ends.
func (e *Checker) AwaitResult(ctx context.Context) Result {
	if _, due, refreshed := e.state(); due {
		timeutil.Wake(e.wake)
		select {
		case <-refreshed:
		case <-ctx.Done():
		}
	}
	return e.LastResult()
}
