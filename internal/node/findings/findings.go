// Package findings keeps the result of a broker's last examination of its cluster: what
// `kctl doctor` would find. The metrics, the console and the notifications all read that one
// result, so a new finding reaches each of them.
//
// An examination asks every broker, and takes seconds if one is in trouble. So a reader gets the
// last result, and orders the next. Without readers and without a timer, nothing runs.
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
	// The pause after an examination is intervalFactor times as long as one takes, within these bounds.
	intervalFactor           = 200
	minInterval, maxInterval = time.Second, 30 * time.Second
	// costSamples is how many examinations the cost is taken from. The fastest of them counts,
	// because one that has waited for a broker in trouble was slow but not costly.
	costSamples = 8
	timeout     = 30 * time.Second
	// intervalPerPartition bounds the pause for readers, so that the pages of a small cluster are
	// current even if its machines are busy or far apart.
	intervalPerPartition = 3 * time.Millisecond
	// maxAge is how long a result counts. It allows for a scrape every two minutes.
	maxAge = 150 * time.Second
)

// Result is the outcome of one examination.
type Result = health.Result

// Options configure an Checker.
type Options struct {
	// Check makes one examination. It need not set Began.
	Check func(context.Context) Result
	// ExportsMetrics reports whether this broker has the metrics now.
	ExportsMetrics func() bool
	// Interval is the pause between the examinations of the timer. Costly ones get up to three times
	// as much. It also shortens the pause between those that readers order.
	Interval time.Duration
	// TimerActive reports whether the timer examines now. If it is nil, there is no timer.
	TimerActive func() bool
	// Observe gets each result, whoever has ordered it. It must not block, and may be nil.
	Observe func(Result)
}

// Checker makes examinations, one at a time, and holds the last result.
type Checker struct {
	o    Options
	wake chan struct{}

	// Only Run uses these.
	ended time.Time
	took  []time.Duration

	mu        sync.Mutex
	last      Result
	due       time.Time     // from when a reader can order the next examination
	refreshed chan struct{} // closed when last is replaced
}

// New returns an Checker without a result.
func New(o Options) *Checker {
	return &Checker{o: o, wake: make(chan struct{}, 1), refreshed: make(chan struct{})}
}

// Run makes the examinations that readers and the timer order, until ctx ends.
func (e *Checker) Run(ctx context.Context) error {
	var ticks <-chan time.Time
	if e.o.TimerActive != nil { // it ticks more often than it examines, so that a new controller begins soon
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

// costInterval is the time between two examinations that their cost asks for.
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
	if ctx.Err() != nil { // to a broker that stops, all others look dead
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

// Last returns the last result at once, and orders the next if that is due. It returns the zero
// Result if there is none, or only one that is too old.
func (e *Checker) Last() Result {
	r, _, _ := e.state()
	timeutil.Wake(e.wake)
	return r
}

// Await is Last for a reader that will not ask again soon. If an examination is due, it waits for
// that until ctx ends.
func (e *Checker) Await(ctx context.Context) Result {
	if _, due, refreshed := e.state(); due {
		timeutil.Wake(e.wake)
		select {
		case <-refreshed:
		case <-ctx.Done():
		}
	}
	return e.Last()
}
