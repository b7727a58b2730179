package quorum

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// fileCheckInterval is how often a server checks that its files are still there.
const fileCheckInterval = 4 * time.Second

// watchFiles stops this node if its files are removed or replaced. Writes to the open log would
// still succeed, so the node would otherwise continue to vote and to acknowledge entries that are
// lost at the next restart.
func (q *Quorum) watchFiles(stop <-chan struct{}) {
	for q.o.Dir != "" && timeutil.Sleep(stop, timeutil.UntilTick(time.Now(), fileCheckInterval)) {
		name := q.replacedFile()
		if name == "" && q.journal.fileReplaced() {
			name = journalName // Close can still move its entries from memory to the database
		}
		if name != "" {
			err := errors.New("it was removed or replaced while the broker was running")
			q.fail(&CorruptionError{Path: filepath.Join(q.o.Dir, name), Err: err})
			return
		}
	}
}

// replacedFile returns the name of a permanent file that was removed or replaced, or "".
func (q *Quorum) replacedFile() string {
	for _, name := range []string{boltName, serverIDName, snapshotsDir} {
		now, err := os.Stat(filepath.Join(q.o.Dir, name))
		if errors.Is(err, os.ErrNotExist) || err == nil && name == boltName && !os.SameFile(q.file, now) {
			return name
		}
	}
	return ""
}

// RaftFilesMissing reports whether a directory is missing raft.db or the server-id file.
func RaftFilesMissing(dir string) bool {
	_, noID := os.Stat(filepath.Join(dir, serverIDName))
	_, noLog := os.Stat(filepath.Join(dir, boltName))
	return errors.Is(errors.Join(noID, noLog), os.ErrNotExist)
}
