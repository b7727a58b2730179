package commitlog

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A log's mark records that the log may be incomplete; see incomplete.Mark. Like a gapMark, it is stored
// as the name of an empty file. So it needs no disk space, and at startup it is found in the
// directory listing that is read anyway.

var noMark incomplete.Mark // shared by all logs without a mark

// IncompleteMark returns what is known about records that may be missing from the log. It does not
// load the log.
func (l *Log) IncompleteMark() incomplete.Mark {
	if m := l.mark.Load(); m != nil {
		return *m
	}
	return noMark
}

// UpdateIncompleteMark changes the log's mark durably. After an error the log has its old mark.
func (l *Log) UpdateIncompleteMark(change func(incomplete.Mark) incomplete.Mark) error {
	if m := l.IncompleteMark(); change(m) == m {
		return nil
	}
	if err := l.dir().stallError(); err != nil {
		return err
	}
	l.writer.mu.Lock() // so that a move cannot switch directories meanwhile
	defer l.writer.mu.Unlock()
	if err := l.health.check(); err != nil { // another log may have the directory's name by now
		return err
	}
	next := change(l.IncompleteMark())
	err := UpdateIncompleteMarkOffline(l.fs(), l.path(), func(incomplete.Mark) incomplete.Mark { return next })
	if err == nil {
		l.mark.Store(&next)
	}
	return err
}

// loadMark takes the mark from the first listing of the log's directory.
func (s *state) loadMark(entries []fs.DirEntry) {
	if m, names := markIn(entries); len(names) > 0 {
		s.mark.CompareAndSwap(nil, new(m))
	}
	s.mark.CompareAndSwap(nil, &noMark)
}

// markIn returns the mark in a listing, and its files. An interrupted change leaves several.
func markIn(entries []fs.DirEntry) (all incomplete.Mark, names []string) {
	for _, e := range entries {
		if m, ok := incomplete.ParseFileName(e.Name()); ok {
			all, names = all.Merge(m), append(names, e.Name())
		}
	}
	return all, names
}

// ReadIncompleteMarkOffline returns the mark of a log that is not open.
func ReadIncompleteMarkOffline(fsys vfs.FS, dir string) (incomplete.Mark, error) {
	entries, err := fsys.ReadDir(dir)
	m, _ := markIn(entries)
	return m, err
}

// UpdateIncompleteMarkOffline durably changes the mark of a log that is not open.
func UpdateIncompleteMarkOffline(fsys vfs.FS, dir string, change func(incomplete.Mark) incomplete.Mark) error {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return err
	}
	m, old := markIn(entries)
	next := change(m).FileName()
	if next != "" {
		if err := errors.Join(files.WriteUnsynced(fsys, filepath.Join(dir, next), nil), fsys.SyncDir(dir)); err != nil {
			return err
		}
	}
	for _, name := range old {
		if name != next {
			err = errors.Join(err, fsys.Remove(filepath.Join(dir, name)), fsys.SyncDir(dir))
		}
	}
	return err
}
