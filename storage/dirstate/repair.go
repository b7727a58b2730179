package dirstate

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// BeginRepair records that the log directory may have lost records, and removes the clean shutdown
// markers, before the log in dir is changed.
func (s *State) BeginRepair(fsys vfs.FS, dir string) error {
	if _, err := fsys.Stat(filepath.Join(s.path, files.MetaPropertiesFile)); errors.Is(err, fs.ErrNotExist) {
		return nil // the log is a copy outside any log directory
	}
	var d SuspectedLosses
	return errors.Join(d.Load(fsys, s.path), d.Add(fsys, s.path, dir+repairedSuffix), RemoveShutdownMarkers(fsys, s.path))
}

// EndRepair rewrites the clean shutdown marker without the repaired log. The marker's offsets and
// sizes may be the only evidence that another log is corrupt.
func (s *State) EndRepair(fsys vfs.FS, dir string) error {
	logs := s.Shutdown.Logs
	delete(logs, files.PartitionOfDir(dir))
	if len(logs) == 0 {
		return nil
	}
	return writeShutdownRecord(fsys, s.path, s.Start, logs)
}
