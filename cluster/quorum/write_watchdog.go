package quorum

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// watchStep is the timer interval in which a write's duration is counted. A suspension of the
	// process therefore adds only one step to that duration.
	watchStep = 250 * time.Millisecond
	// writeRetryInterval is the delay between retries of a write that must not fail.
	writeRetryInterval = 100 * time.Millisecond
	warnInterval       = time.Minute
)

// watchdog times the writes to the metadata log. A write is overdue after timeout and fatal after limit.
type watchdog struct {
	path    string
	timeout time.Duration
	limit   atomic.Int64 // a time.Duration
	fatal   func(error)
	logger  *slog.Logger

	overdue  atomic.Int32              // writes that are overdue now
	failure  atomic.Pointer[error]     // the last write's error, or nil
	warned   atomic.Pointer[time.Time] // when a failure was last logged
	stopping atomic.Bool               // Raft is shutting down, so retries end
}

// SetWriteStallLimit changes Options.StallLimit, also for a write in flight.
func (q *Quorum) SetWriteStallLimit(d time.Duration) {
	q.log.watch.limit.Store(int64(cmp.Or(d, defaultStallLimit)))
}

// LogWriteError is the error of the last write to the log, or a *StallError while one is overdue.
// It never blocks.
func (q *Quorum) LogWriteError() error { return q.log.watch.writeProblem(q.o.StoreTimeout) }

func (w *watchdog) stalled() bool { return w.overdue.Load() > 0 }

func (w *watchdog) writeProblem(age time.Duration) error {
	if err := w.failure.Load(); err != nil {
		return fmt.Errorf("the metadata log %s cannot be written: %w", w.path, *err)
	}
	if w.stalled() {
		return &StallError{Path: w.path, After: age}
	}
	return nil
}

// startWriteTimer times one write until the returned function is called. The channel late is closed
// when the write becomes overdue.
func (w *watchdog) startWriteTimer(late chan<- struct{}) (end func()) {
	var (
		mu             sync.Mutex
		timer          *time.Timer
		age            time.Duration
		overdue, ended bool
	)
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(watchStep, func() {
		mu.Lock()
		defer mu.Unlock()
		if ended {
			return
		}
		age += watchStep
		limit := time.Duration(w.limit.Load())
		if !overdue && age >= w.timeout {
			overdue = true
			w.overdue.Add(1)
			if late != nil {
				close(late)
			}
			w.logger.Warn("a write to the metadata log is taking too long", "path", w.path, "after", age, "exit_after", limit)
		}
		if overdue && age >= limit {
			w.fatal(fmt.Errorf("%w; writes have been blocked for longer than karst.metadata.stall.ms allows",
				w.writeProblem(age)))
			return
		}
		timer.Reset(watchStep)
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		ended = true
		timer.Stop()
		if overdue {
			w.overdue.Add(-1)
		}
	}
}

// recordWriteResult stores a write's result and returns it.
func (w *watchdog) recordWriteResult(err error) error {
	if err == nil {
		w.failure.Store(nil)
		return nil
	}
	w.failure.Store(&err)
	// Limit the warnings by time. On a full disk small writes succeed between the failures, so a
	// warning at each first failure would flood the log.
	if last := w.warned.Load(); last == nil || time.Since(*last) >= warnInterval {
		now := time.Now()
		w.warned.Store(&now)
		w.logger.Warn("the metadata log cannot be written", "path", w.path, "err", err)
	}
	return err
}

// write performs a timed write, and returns its error to Raft.
func (w *watchdog) write(op func() error) error {
	defer w.startWriteTimer(nil)()
	return w.recordWriteResult(op())
}

// retryWrite performs a write whose failure Raft cannot handle, and repeats it until it succeeds.
// It returns an error only when Raft shuts down, which happens after the stall limit at the latest.
// An I/O error is fatal immediately: waiting helps with a full disk, but after EIO a later success
// does not show that the data is durable.
func (w *watchdog) retryWrite(op func() error) error {
	defer w.startWriteTimer(nil)()
	for {
		err := w.recordWriteResult(op())
		if errors.Is(err, syscall.EIO) {
			w.fatal(fmt.Errorf("the metadata log %s cannot be written: %w", w.path, err))
			return err
		}
		if err == nil || w.stopping.Load() {
			return err
		}
		time.Sleep(writeRetryInterval)
	}
}
