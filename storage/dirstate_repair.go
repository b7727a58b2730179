package storage

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/karstlog/karst/internal/vfs"
)

// BeginRepair tells the next start that the log is neither complete nor as a clean stop left it.
func (s *DirState) BeginRepair(fsys vfs.FS, dir string) error {
	if _, err := fsys.Stat(filepath.Join(s.path, metaPropertiesFile)); errors.Is(err, fs.ErrNotExist) {
		return nil // a copy outside of any log directory
	}
	var d doubts
	return errors.Join(d.load(fsys, s.path), d.add(fsys, s.path, dir+" was repaired"), removeMarkers(fsys, s.path))
}

// EndRepair writes the marker of a clean stop again for the other logs: it may be the only evidence of their damage.
func (s *DirState) EndRepair(fsys vfs.FS, dir string) error {
	logs := s.clean.logs
	if delete(logs, partitionOf(dir)); len(logs) == 0 {
		return nil
	}
	return writeStopRecord(fsys, s.path, s.start, logs)
}
