package commitlog

import (
	"errors"
	"io/fs"
	"os"

	"github.com/karstlog/karst/storage/files"
)

// CheckSegmentFiles fails the log as corrupt if another program has removed, replaced or shortened
// one of its segments. Appends and syncs do not notice that, because they use a file that is
// already open.
//
// It costs one stat for each segment. The first check takes no lock, so it may see a change that
// the log itself is making. A difference counts only if a second check, under the locks that
// exclude such changes, confirms it.
func (l *Log) CheckSegmentFiles() {
	if l.Err() == nil && l.findMissingFiles() != nil {
		l.syncing.Lock()
		l.loader.mu.Lock()
		if bad := l.findMissingFiles(); bad != nil {
			l.health.failFilesMissing(bad)
		}
		l.loader.mu.Unlock()
		l.syncing.Unlock()
	}
	l.health.reportOffline()
}

// FilesMissing reports whether the log has failed because its files were removed, replaced or
// shortened.
func (l *Log) FilesMissing() bool {
	f := l.health.failed.Load()
	return f != nil && f.filesMissing
}

func errFilesMissing(path, how string) *files.CorruptError {
	return &files.CorruptError{Path: path, Pos: -1, Reason: "it was " + how + " while the broker was running"}
}

// findMissingFiles returns the first difference between the log and its files. It ignores I/O
// errors.
func (s *state) findMissingFiles() *files.CorruptError {
	if !s.segments.loaded() {
		return s.findMissingFilesBySize()
	}
	for _, seg := range s.segments.all() {
		size := seg.size.Load() // before the stat, because appends continue
		info, err := seg.dir.fs.Stat(seg.path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return errFilesMissing(seg.path, "removed")
		case err != nil:
		case info.Size() < size || seg.hasOtherFileOpen(info):
			return errFilesMissing(seg.path, "replaced or shortened")
		}
	}
	return nil
}

// findMissingFilesBySize checks a log that is not loaded, of which only the size is known.
func (s *state) findMissingFilesBySize() *files.CorruptError {
	size := s.segments.bytes.Load()
	first, err := s.fs().Stat(files.SegmentPath(s.path(), s.segments.base.Load(), files.SuffixLog))
	if err == nil && first.Size() == size {
		return nil
	}
	entries, err := s.fs().ReadDir(s.path())
	if errors.Is(err, fs.ErrNotExist) {
		return errFilesMissing(s.path(), "removed")
	}
	if y, lerr := parseDirListing(entries); err == nil && lerr == nil && y.Size < size {
		return errFilesMissing(s.path(), "partly removed")
	}
	return nil
}

// hasOtherFileOpen reports whether the segment's open file is not the one that has its name.
func (s *segment) hasOtherFileOpen(named fs.FileInfo) bool {
	r := s.file
	r.mu.Lock() // keeps the file open; acquire would open it, and count as a use
	defer r.mu.Unlock()
	if r.state.Load() == 0 || r.retired() {
		return false
	}
	open, err := r.v.OSFile().Stat() // an error if there is no descriptor
	return err == nil && !os.SameFile(open, named)
}
