package storage

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/ratelimit"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
)

// ScrubOptions configure the background verification of checksums. The zero value disables it.
type ScrubOptions struct {
	Interval       time.Duration // time between the starts of two passes over all logs; 0 is a week
	BytesPerSecond int64         // read rate in each directory; 0 turns scrubbing off
}

// scrubDelay is the time before the first round of scrubbing, and before a log that could not be
// read is tried again.
const scrubDelay = time.Minute

// runScrubber slowly verifies the checksums of a directory's closed segments.
func (dir *directory) runScrubber(ctx context.Context) {
	o := dir.o.Scrub
	if o.BytesPerSecond <= 0 {
		return
	}
	if o.Interval <= 0 {
		o.Interval = 7 * 24 * time.Hour
	}
	limiter := ratelimit.Limiter{Clock: dir.o.Mono, Slack: time.Millisecond}
	limiter.SetRate(float64(o.BytesPerSecond))
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { dir.scrubOnRequest(ctx, &limiter) })
	var began time.Time // when the last pass over all logs began
	var logs []*commitlog.Log
	for wait := min(scrubDelay, o.Interval); timeutil.Sleep(ctx.Done(), wait); {
		if now := dir.o.Mono(); len(logs) == 0 || now.Sub(began) >= o.Interval {
			began, logs = now, slices.Clone(dir.table.logsOf(dir))
		}
		logs = slices.DeleteFunc(logs, func(l *commitlog.Log) bool { return dir.scrubLog(ctx, l, &limiter, false) == nil })
		if dir.offline() != nil {
			return
		}
		wait = max(time.Second, o.Interval-dir.o.Mono().Sub(began))
		if len(logs) > 0 { // before the next pass, retry the logs that could not be read
			wait = min(wait, scrubDelay)
		}
	}
}

// ScheduleScrub schedules the verification of a whole log in the background, without waiting for
// the next pass.
func (d *Dirs) ScheduleScrub(l *commitlog.Log) {
	if s := d.table.slotOf(l); s != nil && d.o.Scrub.BytesPerSecond > 0 {
		s.dir.scrubs.add(l)
	}
}

func (dir *directory) scrubOnRequest(ctx context.Context, limiter *ratelimit.Limiter) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-dir.scrubs.wake:
		}
		for _, l := range dir.scrubs.take() {
			_ = dir.scrubLog(ctx, l, limiter, true) // scrubLog reports the error, and the next pass retries
		}
	}
}

// scrubLog scrubs one log, and returns an error if the log could not be read. Corruption is passed
// to reportCorruption and is not returned as an error.
func (dir *directory) scrubLog(ctx context.Context, l *commitlog.Log, limiter *ratelimit.Limiter, active bool) error {
	if ctx.Err() != nil || dir.offline() != nil {
		return nil
	}
	corruption, err := l.Scrub(ctx, commitlog.ScrubHooks{
		Active: active,
		Throttle: func(n int64) error {
			dir.metrics.scrubbed.Add(float64(n))
			return limiter.Wait(ctx, n)
		},
		Verified: func(s commitlog.RangeChecksum) {
			if dir.o.OnVerified != nil && !l.Config().Compact {
				dir.o.OnVerified(ctx, l, s)
			}
		},
	})
	dir.report(taskhealth.KindScrubber, l, err)
	if corruption != nil {
		dir.reportCorruption(l, *corruption)
	} else if err != nil {
		dir.logger(l).Warn("cannot verify the log", "err", err)
	}
	return err
}

// reportCorruption flags a log as corrupt and calls OnCorruption, unless the log is flagged
// already.
func (e *env) reportCorruption(l *commitlog.Log, corruption commitlog.Corruption) {
	if !l.MarkCorrupt(corruption) {
		return
	}
	e.logger(l).Error("log is corrupt", "offset", corruption.From, "end", corruption.To, "err", corruption.Err)
	if e.o.OnCorruption != nil {
		e.o.OnCorruption(l, corruption)
	}
}
