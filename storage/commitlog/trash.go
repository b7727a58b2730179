package commitlog

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/storage/files"
)

// Trash holds the files of deleted segments until file.delete.delay.ms has passed.
type Trash struct {
	*state
	mu struct {
		sync.Mutex
		entries []trashEntry
	}
}

// Trash returns the log's deleted files.
func (l *Log) Trash() *Trash { return &l.trash }

type trashEntry struct {
	name string
	due  time.Time
}

// put renames a file that is no longer needed to .deleted, and schedules it to be unlinked at the
// time due. A missing file is no error.
func (t *Trash) put(path string, due time.Time) error {
	err := t.fs().Rename(path, path+files.SuffixDeleted)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		t.add(path+files.SuffixDeleted, due)
	}
	return err
}

func (t *Trash) add(name string, due time.Time) {
	t.mu.Lock()
	t.mu.entries = append(t.mu.entries, trashEntry{name, due})
	t.mu.Unlock()
}

// HasFiles reports whether files wait to be unlinked.
func (t *Trash) HasFiles() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.mu.entries) > 0
}

// take returns the files that are due at now, or all of them if now is zero. A large backward jump
// of the clock does not prolong their delay.
func (t *Trash) take(now time.Time) (due []trashEntry) {
	latest := now.Add(t.config.Load().FileDeleteDelay).Add(time.Hour)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.entries = slices.DeleteFunc(t.mu.entries, func(f trashEntry) bool {
		if now.IsZero() || !now.Before(f.due) || f.due.After(latest) {
			due = append(due, f)
			return true
		}
		return false
	})
	return due
}

// UnlinkExpired unlinks the files whose delay is over, or all files if the disk is nearly full. A
// file that cannot be unlinked stays in the trash for the next call.
func (t *Trash) UnlinkExpired(now time.Time) error {
	if t.dir().space.NearlyFull() {
		now = time.Time{}
	}
	var err error
	for _, f := range t.take(now) {
		if rerr := t.fs().Remove(f.name); rerr != nil && !errors.Is(rerr, os.ErrNotExist) {
			err = cmp.Or(err, rerr)
			t.add(f.name, f.due)
		}
	}
	return err
}
