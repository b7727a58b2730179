package storage

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"
)

// doomedFiles wait for being unlinked.
type doomedFiles struct {
	sync.Mutex
	files []doomedFile
}

type doomedFile struct {
	name string
	due  time.Time
}

// doom renames a file that is not needed any more; it is unlinked when due. A missing one is no error.
func (l *Log) doom(path string, due time.Time) error {
	err := l.fs().Rename(path, path+suffixDeleted)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		l.doomed.add(path+suffixDeleted, due)
	}
	return err
}

func (d *doomedFiles) add(name string, due time.Time) {
	d.Lock()
	d.files = append(d.files, doomedFile{name, due})
	d.Unlock()
}

func (d *doomedFiles) waiting() bool {
	d.Lock()
	defer d.Unlock()
	return len(d.files) > 0
}

// take returns the files that are due at now; all of them when now is zero.
func (d *doomedFiles) take(now time.Time) (due []doomedFile) {
	d.Lock()
	defer d.Unlock()
	d.files = slices.DeleteFunc(d.files, func(f doomedFile) bool {
		if now.IsZero() || !now.Before(f.due) {
			due = append(due, f)
			return true
		}
		return false
	})
	return due
}

// unlinkDoomed unlinks the files that are due, and on a full disk all. The next Open removes those that fail.
func (l *Log) unlinkDoomed(now time.Time) error {
	if l.home.Load().fullError() != nil {
		now = time.Time{}
	}
	var err error
	for _, f := range l.doomed.take(now) {
		if rerr := l.fs().Remove(f.name); rerr != nil && !errors.Is(rerr, os.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
	}
	return err
}
