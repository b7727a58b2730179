package quorum

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/karstlog/karst/internal/tick"
)

// fileCheck is how often a server checks that its files are still there.
const fileCheck = 4 * time.Second

// watchFiles stops this node if somebody removes or replaces its files. Writes to the open log
// would still succeed, so it would go on to vote and to acknowledge entries that no start finds.
func (q *Quorum) watchFiles(stop <-chan struct{}) {
	for q.o.Dir != "" && tick.Sleep(stop, tick.Until(time.Now(), fileCheck)) {
		name := q.vanishedFile()
		if name == "" && q.journal.vanished() {
			name = journalName // Close can still move its entries from memory to the database
		}
		if name != "" {
			err := errors.New("it was removed or replaced while the broker was running")
			q.fail(&DamageError{Path: filepath.Join(q.o.Dir, name), Err: err})
			return
		}
	}
}

// vanishedFile returns the name of a permanent file that was removed or replaced, or "".
func (q *Quorum) vanishedFile() string {
	for _, name := range []string{boltName, serverIDName, snapshotsDir} {
		now, err := os.Stat(filepath.Join(q.o.Dir, name))
		if errors.Is(err, os.ErrNotExist) || err == nil && name == boltName && !os.SameFile(q.file, now) {
			return name
		}
	}
	return ""
}

// Gone reports whether a directory lacks the log of a server, or that server's id.
func Gone(dir string) bool {
	_, noID := os.Stat(filepath.Join(dir, serverIDName))
	_, noLog := os.Stat(filepath.Join(dir, boltName))
	return errors.Is(errors.Join(noID, noLog), os.ErrNotExist)
}
