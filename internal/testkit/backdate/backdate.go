// Package backdate makes segment files look older, for tests of retention.
package backdate

import (
	"errors"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/util/vfs"
)

// SegmentsPastGracePeriod makes the segments of all logs below dir look as if they had been written
// more than a day ago, so that retention depends only on their timestamps. A running broker undoes
// this once after each write, so call it repeatedly while you wait for retention.
func SegmentsPastGracePeriod(fsys vfs.FS, dir string) error {
	entries, err := fsys.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if e.IsDir() {
			err = errors.Join(err, SegmentsPastGracePeriod(fsys, path))
		} else if filepath.Ext(path) == ".log" {
			if failed := fsys.SetModTime(path, time.Now().Add(-25*time.Hour)); !errors.Is(failed, fs.ErrNotExist) {
				err = errors.Join(err, failed)
			}
		}
	}
	return err
}
