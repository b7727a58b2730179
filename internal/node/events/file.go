package events

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/vfs"
)

// FileName is the event history's file in the data directory. That directory is often a log
// directory too, in which Kafka ignores files but treats every subdirectory as a partition.
const FileName = "karst.events"

const (
	syncDelay      = time.Second
	retryInterval  = 3 * time.Second
	expiryInterval = 12 * time.Hour
)

// file is the append position in the event history's file. The file is open only while it has
// unsynced lines.
type file struct {
	open vfs.File
	size int64
}

func (l *Log) path() string { return filepath.Join(l.o.Dir, FileName) }

// Run writes each event immediately, so that it survives a killed process, and syncs it soon after.
// It returns no error, because a broker must keep running without its event history.
func (l *Log) Run(ctx context.Context) error {
	expiry := time.NewTicker(expiryInterval)
	defer expiry.Stop()
	var syncDue <-chan time.Time
	l.expire()
	for err := l.write(); ctx.Err() == nil; {
		l.o.Failures.Report(taskhealth.Task{Kind: taskhealth.KindEventHistory, Name: l.path()}, err)
		if err != nil {
			timeutil.Sleep(ctx.Done(), retryInterval)
			timeutil.Wake(l.wake)
		}
		if syncDue == nil && l.file.open != nil {
			syncDue = time.After(syncDelay)
		}
		var syncErr error
		select {
		case <-l.wake:
		case <-syncDue:
			syncDue, syncErr = nil, l.sync()
		case <-expiry.C:
			l.expire()
		case <-ctx.Done():
		}
		err = cmp.Or(syncErr, l.write())
	}
	_, _ = l.write(), l.sync() // errors can no longer be reported
	return nil
}

func (l *Log) expire() {
	oldest, now := normalizeTime(l.o.Cutoff(maxAge)), l.o.Wall()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.rewrite = l.mu.expire(oldest, now) || l.mu.rewrite
}

// load reads the file, unless it has been read. The stored events are placed before those that were
// appended in the meantime.
func (l *Log) load() error {
	if l.mu.loaded { // only this function sets it
		return nil
	}
	b, _, err := vfs.ReadFile(l.o.FS, l.path())
	if err != nil {
		return err
	}
	s, entries, intact := decode(b, normalizeTime(l.o.Wall()))
	l.file.size = int64(len(b))
	l.mu.Lock()
	defer l.mu.Unlock()
	s.EvictedUntil = later(s.EvictedUntil, l.mu.EvictedUntil)
	meanwhile := l.mu.entries
	l.mu.contents, l.mu.loaded, l.mu.saved = contents{state: s}, true, len(entries)
	l.mu.rewrite = l.mu.rewrite || !intact
	l.add(append(entries, meanwhile...)...)
	return nil
}

// write brings the file up to date.
func (l *Log) write() (err error) {
	if err := l.load(); err != nil {
		return err
	}
	l.mu.Lock()
	var b []byte
	whole := l.mu.rewrite
	if whole {
		b, l.mu.saved, l.mu.rewrite = appendLine(nil, line{State: &l.mu.state}), 0, false
	}
	entries := slices.Clone(l.mu.entries[l.mu.saved:])
	l.mu.Unlock()
	for _, e := range entries {
		b = appendLine(b, line{entry: *e})
	}
	if whole {
		err = l.replace(b)
	} else if len(b) > 0 {
		err = l.extend(b)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.mu.saved += len(entries)
	} else if whole || errors.Is(err, fs.ErrNotExist) {
		l.mu.rewrite = true
	}
	return err
}

// extend appends lines. After a failure, the same lines are written to the same position again, so
// that retries use no additional space on a full disk.
func (l *Log) extend(b []byte) error {
	if l.file.open == nil {
		f, err := l.o.FS.OpenFile(l.path(), os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		l.file.open = f
	}
	if _, err := l.file.open.WriteAt(b, l.file.size); err != nil {
		return err
	}
	l.file.size += int64(len(b))
	return nil
}

func (l *Log) replace(b []byte) error {
	if l.file.open != nil {
		_ = l.file.open.Close() // b contains all its lines
	}
	l.file = file{size: int64(len(b))}
	err := vfs.WriteAtomic(l.o.FS, l.path(), b)
	if err != nil {
		_ = l.o.FS.Remove(l.path() + ".tmp") // it must not use up the last free space
	}
	return err
}

// sync makes the appended lines durable. A failed sync may have dropped them, so the file is then
// rewritten.
func (l *Log) sync() error {
	if l.file.open == nil {
		return nil
	}
	err := cmp.Or(l.file.open.Sync(), l.file.open.Close())
	l.file.open = nil
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.rewrite = l.mu.rewrite || err != nil
	return err
}
