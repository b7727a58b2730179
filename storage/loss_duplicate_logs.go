package storage

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// A broker that runs without one of its log directories recreates that directory's partitions in
// another one. When the directory returns, such a partition has two logs, and the longer one is
// served. If the new log became the leader without the old records, each log has records that the
// other does not have. Their marks then have different loss points, which distinguishes this case
// from the two logs that an interrupted move leaves.

// quarantineDuplicateLogs turns each diverged duplicate that is not served into a stray log that
// does not expire, and reports the loss.
func (st *startup) quarantineDuplicateLogs() {
	for _, s := range st.table.mu.slots {
		s.duplicates = slices.DeleteFunc(s.duplicates, func(second *slot) bool {
			if second.id != s.id || !s.dir.scanned || !second.dir.scanned {
				return false
			}
			kept, err := second.quarantineIfDivergedFrom(s)
			if err != nil {
				st.o.Logger.Error("the partition has logs in two log directories; failed to mark the unused copy "+
					"as a stray log", "dir", second.path(), "err", err)
			}
			return kept
		})
	}
}

func (s *slot) quarantineIfDivergedFrom(served *slot) (kept bool, err error) {
	fsys := s.dir.fs
	own, err := commitlog.ReadIncompleteMarkOffline(fsys, s.path())
	other, otherErr := commitlog.ReadIncompleteMarkOffline(served.dir.fs, served.path())
	base, size := s.lastSegment()
	if err = errors.Join(err, otherErr); err != nil || own.LossPoint == other.LossPoint || base <= 0 && size == 0 {
		return false, err
	}
	lost := incomplete.Loss{
		From: incomplete.UnknownOffset, To: incomplete.UnknownOffset, Certain: true,
		Reason: "the broker found two conflicting copies of the partition in different log directories",
	}
	if last, err := commitlog.ReadEndOffsetOffline(fsys, s.path()); err == nil && last.End > 0 {
		lost.To = last.End
	}
	sum := sha256.Sum256(fmt.Appendln(nil, s.id, s.tp, own.LossPoint, base, size)) // a retry after a crash gets the same name
	name := files.SuffixedDirName(s.tp, uuid.UUID(sum[:]), files.DirSuffixStray)
	strayPath := filepath.Join(s.dir.path, name)
	err = errors.Join(files.WriteUnsynced(fsys, filepath.Join(s.path(), dirstate.KeepStrayLogFile), nil),
		fsys.SyncDir(s.path()), s.dir.reportLoss(name, s.tp, lost, LossDetails{StrayPath: strayPath}))
	if err == nil {
		err = fsys.Rename(s.path(), strayPath)
	}
	if err != nil {
		return false, err
	}
	s.dir.addStray(strayPath, nil)
	return true, fsys.SyncDir(s.dir.path)
}
