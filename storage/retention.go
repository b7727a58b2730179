package storage

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/karstlog/karst/storage/commitlog"
)

// unlinkInterval is how often deleted segments are checked for the end of their delay, while there are any.
const unlinkInterval = time.Second

// trimQueue holds the logs of a directory whose start has passed the end of a segment.
type trimQueue struct {
	logs sync.Map // keys are *Log
	wake chan struct{}
}

func (q *trimQueue) add(l *commitlog.Log) {
	q.logs.Store(l, nil)
	notify(q.wake)
}

func (q *trimQueue) take() (logs []*commitlog.Log) {
	for l := range q.logs.Range {
		q.logs.Delete(l)
		logs = append(logs, l.(*commitlog.Log))
	}
	return logs
}

// runRetention applies retention to all logs of a directory once per interval, the first time soon after the start, and to a
// trimmed log at once. It unlinks deleted segments when their delay is over.
func (dir *directory) runRetention(ctx context.Context) {
	round := time.After(min(30*time.Second, dir.o.RetentionInterval))
	var unlink <-chan time.Time
	waiting := map[*commitlog.Log]bool{} // logs with files to unlink
	apply := func(logs []*commitlog.Log) {
		for _, l := range logs {
			if ctx.Err() != nil || dir.offline() != nil {
				return
			}
			if err := l.ApplyRetention(dir.clock.checkedNow()); err != nil && !errors.Is(err, commitlog.ErrClosed) {
				dir.o.Logger.Warn("retention failed", "dir", l.Dir(), "err", err)
			}
			if l.Trash().Pending() {
				waiting[l] = true
			}
		}
	}
	for dir.offline() == nil {
		select {
		case <-ctx.Done():
			return
		case <-round:
			apply(dir.table.logsOf(dir))
			round = time.After(dir.o.RetentionInterval)
		case <-dir.trims.wake:
			apply(dir.trims.take())
		case <-unlink:
			unlink = nil
			maps.DeleteFunc(waiting, func(l *commitlog.Log, _ bool) bool { return dir.unlinkDue(l) })
		}
		if unlink == nil && len(waiting) > 0 {
			unlink = time.After(unlinkInterval)
		}
	}
}

// unlinkDue unlinks the files of a log whose delay is over, and reports whether none are left.
func (dir *directory) unlinkDue(l *commitlog.Log) (done bool) {
	if l.Err() != nil {
		return true
	}
	if err := l.Trash().Unlink(dir.clock.checkedNow()); err != nil {
		dir.o.Logger.Warn("cannot unlink a deleted segment", "dir", l.Dir(), "err", err)
	}
	return !l.Trash().Pending()
}
