package storage

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
)

// CleanerOptions configure log compaction. The zero value disables it.
type CleanerOptions struct {
	Threads        int           // log.cleaner.threads: logs that are compacted concurrently; 0 disables compaction
	DedupeBytes    int64         // log.cleaner.dedupe.buffer.size: memory for keys, shared by all threads; 0 is 128 MiB
	LoadFactor     float64       // log.cleaner.io.buffer.load.factor: how full a table of keys may become; 0 is 0.9
	BytesPerSecond float64       // log.cleaner.io.max.bytes.per.second: reads and writes of all threads; 0 is unlimited
	Backoff        time.Duration // log.cleaner.backoff.ms: delay when no log needs cleaning; 0 is 15 s
}

func (o CleanerOptions) withDefaults() *CleanerOptions {
	o.DedupeBytes = cmp.Or(o.DedupeBytes, 128<<20)
	o.Backoff = cmp.Or(o.Backoff, 15*time.Second)
	if o.BytesPerSecond <= 0 {
		o.BytesPerSecond = math.MaxFloat64
	}
	return &o
}

// SetCleanerOptions replaces the cleaner's options. The rate limit applies immediately, and the
// other options from the next pass.
func (d *Dirs) SetCleanerOptions(o CleanerOptions) {
	d.cleaner.configure(o.withDefaults())
	timeutil.Wake(d.cleaner.wake)
}

// cleaner chooses the logs to compact and runs the passes; commitlog.Compactor does the compaction
// itself. There is one cleaner for all log directories, because the memory for keys and the rate
// limit are settings of the whole broker.
//
// Whenever a thread is free, it takes the log that needs compaction most, and no log has two passes
// at a time. A log whose pass failed or made no progress is skipped for a while, so that it cannot
// starve the others by staying the dirtiest.
type cleaner struct {
	*env
	options atomic.Pointer[CleanerOptions]
	wake    chan struct{}
	limiter ratelimit.Limiter // limits the I/O of all passes together
	dirty   atomic.Uint64     // largest dirty ratio at the last check

	mu struct {
		sync.Mutex
		notBefore map[*commitlog.Log]backoff // the logs whose last pass failed or freed little
	}
}

func (c *cleaner) configure(o *CleanerOptions) {
	c.options.Store(o)
	c.limiter.SetRate(o.BytesPerSecond)
}

// run compacts logs, several at a time, the dirtiest first, until ctx ends.
func (c *cleaner) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	done := make(chan *commitlog.Log)
	running := map[*commitlog.Log]bool{}
	for {
		o := c.options.Load()
		for len(running) < o.Threads {
			l := c.dirtiest(ctx, running, o)
			if l == nil {
				break
			}
			running[l] = true
			wg.Go(func() {
				c.cleanOne(ctx, l, o)
				select {
				case done <- l:
				case <-ctx.Done():
				}
			})
		}
		timer := time.NewTimer(o.Backoff)
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case l := <-done:
			delete(running, l)
		case <-c.wake:
		case <-timer.C:
		}
		timer.Stop()
	}
}

// dirtiest returns the log that needs compaction most, or nil if no log needs it. A log that
// exceeds max.compaction.lag.ms comes first. Otherwise it is the log with the highest dirty ratio,
// among those that are above min.cleanable.dirty.ratio or on a disk that is running out of space.
func (c *cleaner) dirtiest(ctx context.Context, running map[*commitlog.Log]bool, o *CleanerOptions) *commitlog.Log {
	var best *commitlog.Log
	maximum, largest, now := 0.0, 0.0, c.o.ExpiryClock()
	for _, dir := range c.dirs {
		for _, l := range c.table.logsOf(dir) {
			if ctx.Err() != nil {
				return nil
			}
			if !l.Config().Compact || running[l] || dir.offline() != nil || c.backingOff(l, dir, c.o.Mono()) {
				continue
			}
			need, ratio, err := l.Compactor().Urgency(now)
			if err != nil {
				c.cleanFailed(l, err, o)
			} else if need == 0 {
				c.setFailure(l, nil) // no compaction is due, so none would clear an earlier failure
			}
			largest = max(largest, ratio)
			if need > maximum {
				best, maximum = l, need
			}
		}
	}
	c.dirty.Store(math.Float64bits(largest))
	return best
}

// cleanOne compacts a log once and checkpoints the progress.
func (c *cleaner) cleanOne(ctx context.Context, l *commitlog.Log, o *CleanerOptions) {
	began := c.o.Mono()
	stats, err := l.Compactor().Run(ctx, commitlog.CompactOptions{
		Now: c.o.ExpiryClock(), MaxBytes: o.DedupeBytes / int64(max(1, o.Threads)), LoadFactor: o.LoadFactor,
		Throttle: c.limiter.Wait,
	})
	c.metrics.observeCompaction(stats, c.o.Mono().Sub(began), err)
	freed, s := stats.Before-stats.After, c.table.slotOf(l)
	if s != nil && l.Trash().HasFiles() {
		s.dir.compacted.add(l)
	}
	if errors.As(err, new(*files.FullError)) && freed > 0 {
		return // the freed space lets the next pass compact what this one skipped
	}
	if s != nil && s.dir.watch.space.RunningOut() && freed <= stats.Before/16 && (err != nil || !stats.KeyMapFull) {
		c.postpone(l, backoffAfter(began, c.o.Mono())) // otherwise early passes would reread the log continuously
	}
	if err == nil && stats.To <= stats.From {
		err = commitlog.ErrSegmentReplaced // no progress: back off
	}
	if err != nil {
		c.cleanFailed(l, err, o)
		return
	}
	c.setFailure(l, nil)
	c.logger(l).Debug("log compacted", "offset", stats.From, "end", stats.To,
		"keys", stats.Keys, "before", stats.Before, "after", stats.After, "full", stats.KeyMapFull)
	if s != nil {
		dir := s.dir
		if err := dir.checkpoints.write(dirstate.CheckpointCleanerOffset); err != nil && dir.offline() == nil {
			c.o.Logger.Warn("failed to write a checkpoint file", "dir", dir.path, "err", err)
		}
	}
}

// cleanFailed postpones the log's next pass. A corrupt log is skipped until it is rebuilt or
// reopened.
func (c *cleaner) cleanFailed(l *commitlog.Log, err error, o *CleanerOptions) {
	retry := c.o.Mono().Add(max(o.Backoff, time.Second))
	c.postpone(l, backoff{retry, retry})
	var bad *files.CorruptError
	switch {
	case errors.As(err, &bad):
		c.reportCorruption(l, commitlog.Corruption{From: l.Start(), To: l.End(), Err: bad})
	case errors.Is(err, commitlog.ErrSegmentReplaced), errors.Is(err, context.Canceled), l.Err() != nil:
	default:
		c.setFailure(l, err)
		c.logger(l).Warn("compaction failed", "err", err)
	}
}

func (c *cleaner) setFailure(l *commitlog.Log, err error) {
	l.Compactor().SetFailure(err)
	c.report(taskhealth.KindCompaction, l, err)
}

func (c *cleaner) postpone(l *commitlog.Log, r backoff) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.notBefore == nil {
		c.mu.notBefore = map[*commitlog.Log]backoff{}
	}
	if r.untilIfFull.After(c.mu.notBefore[l].untilIfFull) {
		c.mu.notBefore[l] = r
	}
}

// backingOff reports whether a log must still wait before its next pass.
func (c *cleaner) backingOff(l *commitlog.Log, dir *directory, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, ok := c.mu.notBefore[l]
	if ok && r.isOver(now, dir) {
		delete(c.mu.notBefore, l)
		ok = false
	}
	return ok
}
