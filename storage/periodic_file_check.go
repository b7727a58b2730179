package storage

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/storage/files"
)

var errDirDisappeared = errors.New("it was removed, emptied or replaced while the broker was running")

// fileCheckInterval returns the time between two file checks of the given number of logs. It grows
// with that number, so that the checks stay cheap, but is short enough for a check to finish within
// a minute.
func fileCheckInterval(logs int) time.Duration {
	return min(max(time.Duration(logs)*5*time.Millisecond, 4*time.Second), 45*time.Second)
}

// runFileChecks detects files that are deleted or replaced while the broker is running, until ctx
// ends. An affected log fails as corrupt. It stays in the manifest and the checkpoints, from which
// the next startup learns what is missing. If the log directory itself is gone, it goes offline.
func (dir *directory) runFileChecks(ctx context.Context) {
	for timeutil.Sleep(ctx.Done(), fileCheckInterval(len(dir.table.slotsOf(dir)))) && dir.checkRoot() == nil {
		for _, l := range dir.table.logsOf(dir) {
			if ctx.Err() == nil {
				l.CheckSegmentFiles()
			}
		}
	}
}

// checkRoot takes the log directory offline if its path no longer refers to the directory that was
// opened. It returns the directory's error if it is offline.
func (dir *directory) checkRoot() error {
	now, err := dir.fs.Stat(dir.path)
	if err == nil && dir.device != "" && !os.SameFile(dir.root, now) { // without a device id, files cannot be compared
		err = fs.ErrNotExist
	} else if err == nil {
		_, err = dir.fs.Stat(filepath.Join(dir.path, files.MetaPropertiesFile))
	}
	if errors.Is(err, fs.ErrNotExist) {
		dir.watch.fail(errDirDisappeared)
	}
	return dir.offline()
}
