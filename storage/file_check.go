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

// fileCheckInterval is the time between two checks of that many logs. It grows with their number, so
// that the checks cost little, but leaves a check the time to end within a minute.
func fileCheckInterval(logs int) time.Duration {
	return min(max(time.Duration(logs)*5*time.Millisecond, 4*time.Second), 45*time.Second)
}

// runFileChecks notices files that somebody takes away under the running broker, until ctx ends. A
// log then fails as damaged, and stays in the manifest and the checkpoints, which tell the next
// start what it lacks. If the log directory itself is gone, it goes offline.
func (dir *directory) runFileChecks(ctx context.Context) {
	for timeutil.Sleep(ctx.Done(), fileCheckInterval(len(dir.table.slotsOf(dir)))) && dir.checkRoot() == nil {
		for _, l := range dir.table.logsOf(dir) {
			if ctx.Err() == nil {
				l.CheckFiles()
			}
		}
	}
}

// checkRoot takes the log directory offline if its path no longer leads to it. It returns the error
// of a directory that is offline.
func (dir *directory) checkRoot() error {
	now, err := dir.fs.Stat(dir.path)
	if err == nil && dir.device != "" && !os.SameFile(dir.root, now) { // without a device, files have no identity
		err = fs.ErrNotExist
	} else if err == nil {
		_, err = dir.fs.Stat(filepath.Join(dir.path, files.MetaPropertiesFile))
	}
	if errors.Is(err, fs.ErrNotExist) {
		dir.watch.fail(errDirDisappeared)
	}
	return dir.offline()
}
