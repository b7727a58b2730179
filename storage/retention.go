package storage

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/commitlog"
)

// unlinkInterval is how often deleted segments are checked for the end of their delay, while there are any.
const unlinkInterval = time.Second

// retentionRetry is the delay before retention is retried after a failure.
const retentionRetry = 30 * time.Second

// logQueue holds the logs of a directory that need some work without delay.
type logQueue struct {
	logs sync.Map // keys are *Log
	wake chan struct{}
}

func (q *logQueue) add(l *commitlog.Log) {
	q.logs.Store(l, nil)
	timeutil.Wake(q.wake)
}

func (q *logQueue) take() (logs []*commitlog.Log) {
	for l := range q.logs.Range {
		q.logs.Delete(l)
		logs = append(logs, l.(*commitlog.Log))
	}
	return logs
}

// runRetention applies retention to all logs of a directory once per RetentionInterval, beginning
// soon after startup. It applies retention to a trimmed log immediately. It also unlinks deleted
// segments when their delay is over. If either step fails for a log, it is retried after
// retentionRetry.
//
// While the disk is running out of space (commitlog.DiskSpace.RunningOut), retention and compaction do not
// wait for their intervals. A disk can stay full for weeks, so these early rounds are limited to a
// small share of the time.
func (dir *directory) runRetention(ctx context.Context) {
	round := time.After(min(30*time.Second, dir.o.RetentionInterval))
	var unlink, retry <-chan time.Time
	var earlyRoundBackoff backoff        // delay after a round that was triggered by low disk space
	waiting := map[*commitlog.Log]bool{} // logs with files to unlink
	failed := map[*commitlog.Log]bool{}
	finished := func(l *commitlog.Log, err error) {
		dir.report(taskhealth.KindRetention, l, err)
		delete(waiting, l)
		delete(failed, l)
		if err != nil && !errors.Is(err, commitlog.ErrClosed) {
			dir.o.Logger.Warn("retention failed", "dir", l.Dir(), "err", err)
		}
		switch {
		case l.Err() != nil:
		case err != nil:
			failed[l] = true
		case l.Trash().HasFiles():
			waiting[l] = true
		}
	}
	apply := func(logs []*commitlog.Log) {
		for _, l := range logs {
			if ctx.Err() != nil || dir.offline() != nil {
				return
			}
			finished(l, l.ApplyRetention(dir.o.ExpiryClock()))
		}
	}
	for dir.offline() == nil {
		select {
		case <-ctx.Done():
			return
		case <-round:
			apply(dir.table.logsOf(dir))
			round = time.After(dir.o.RetentionInterval)
		case <-dir.watch.lowOnSpace:
			if began := dir.o.Mono(); earlyRoundBackoff.isOver(began, dir) {
				timeutil.Wake(dir.wakeCleaner)
				logs := dir.table.logsOf(dir)
				apply(slices.DeleteFunc(logs, func(l *commitlog.Log) bool { return failed[l] }))
				earlyRoundBackoff = backoffAfter(began, dir.o.Mono())
			}
		case <-dir.trims.wake:
			apply(dir.trims.take())
		case <-dir.compacted.wake:
			for _, l := range dir.compacted.take() {
				if !failed[l] {
					waiting[l] = true
				}
			}
		case <-retry:
			retry = nil
			apply(slices.Collect(maps.Keys(failed)))
		case <-unlink:
			unlink = nil
			for _, l := range slices.Collect(maps.Keys(waiting)) {
				finished(l, dir.unlinkDueFiles(l))
			}
		}
		if unlink == nil && len(waiting) > 0 {
			unlink = time.After(unlinkInterval)
		}
		if retry == nil && len(failed) > 0 {
			retry = time.After(retentionRetry)
		}
	}
}

// backoff is a delay of background work, which can end sooner while producers are waiting for disk
// space.
type backoff struct{ until, untilIfFull time.Time }

// backoffAfter returns the delay that follows work which was triggered by low disk space.
func backoffAfter(began, ended time.Time) backoff {
	const least = time.Second / 2
	took := ended.Sub(began)
	return backoff{ended.Add(max(least, 25*took)), ended.Add(max(least, 5*took))}
}

func (r backoff) isOver(now time.Time, dir *directory) bool {
	return !now.Before(r.until) || dir.watch.space.Full() && !now.Before(r.untilIfFull)
}

// unlinkDueFiles unlinks a log's deleted segment files once file.delete.delay.ms has passed.
func (dir *directory) unlinkDueFiles(l *commitlog.Log) error {
	if l.Err() != nil {
		return nil // the files were removed with the log, or the next Open removes them
	}
	return l.Trash().UnlinkExpired(dir.o.Wall())
}
