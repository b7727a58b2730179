package dirstate

import (
	"cmp"
	"io/fs"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// probeWorkers is the number of partitions that WritesFailed checks concurrently.
const probeWorkers = 8

// WritesFailed reports whether any write of the last run failed. A run that was killed may not have
// seen the error, so the kernel is queried too. The kernel reports such an error only once, so if
// the result is true, the caller must call DiscardWriteErrors.
func (s *State) WritesFailed(fsys vfs.FS) bool {
	simulated := vfs.BootID(fsys) != ""
	if !s.PageCacheSurvived() || s.Shutdown.Clean || simulated {
		return s.HadIOError
	}
	var failed atomic.Bool
	dirs := s.partitionDirs(fsys)
	tasks.RunParallel(probeWorkers, len(dirs), func(i int) {
		entries, _ := fsys.ReadDir(dirs[i]) // recovery reports an error
		logs := slices.DeleteFunc(entries, func(e fs.DirEntry) bool {
			return filepath.Ext(e.Name()) != files.SuffixLog
		})
		for _, e := range logs[max(0, len(logs)-2):] { // the log may just have rolled
			if writeBackFailed(filepath.Join(dirs[i], e.Name())) {
				failed.Store(true)
			}
		}
	})
	return failed.Load()
}

// DiscardWriteErrors clears the write-back errors of the last run in the kernel. Linux keeps such
// an error for the file system and for each file, until that particular file or file system is
// synced. Each affected file would therefore fail one more startup, even though the disk works
// again.
//
// The errors are the evidence that pages were dropped, so the failure marker is written first.
// Recovery then trusts no cached page, and its own syncs show whether the disk works.
func (s *State) DiscardWriteErrors(fsys vfs.FS) error {
	if !s.HadIOError && s.Start != nil {
		marker := filepath.Join(s.path, IOErrorMarkerName(s.Start.Meta.DirectoryID))
		if err := files.WriteUnsynced(fsys, marker, nil); err != nil {
			return err
		}
	}
	s.HadIOError = true
	_ = s.SyncFiles(fsys)
	if disk, err := fsys.OpenDisk(s.path); err == nil {
		_, _ = disk.Sync(), disk.Close()
	}
	return nil
}

// SyncFiles syncs each file of the log directory and of its partitions. It continues after an
// error.
func (s *State) SyncFiles(fsys vfs.FS) error {
	err := syncFilesIn(fsys, s.path)
	for _, dir := range s.partitionDirs(fsys) {
		err = cmp.Or(err, syncFilesIn(fsys, dir))
	}
	return err
}

func (s *State) partitionDirs(fsys vfs.FS) (dirs []string) {
	for _, e := range s.Entries {
		if _, kind := files.ParseDirName(e.Name()); kind == "" && vfs.IsDir(fsys, s.path, e) {
			dirs = append(dirs, filepath.Join(s.path, e.Name()))
		}
	}
	return dirs
}

func syncFilesIn(fsys vfs.FS, dir string) error {
	entries, err := fsys.ReadDir(dir)
	for _, e := range entries {
		if e.Type().IsRegular() {
			err = cmp.Or(err, files.Sync(fsys, filepath.Join(dir, e.Name())))
		}
	}
	return cmp.Or(err, vfs.SyncDirIfPossible(fsys, dir))
}
