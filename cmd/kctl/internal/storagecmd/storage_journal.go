package storagecmd

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/journal"
)

// pendingJournals returns the log directories that have a journal to replay, and the corrupt ranges
// in those journals. It searches the parents of the partition directories, and also the directories
// on the command line, whose last partition may have been deleted.
func pendingJournals(c *cli.Context, partitions []string) (roots []string, corruption []repairedRange, err error) {
	var all []string
	for _, dir := range partitions {
		all = append(all, filepath.Join(dir, ".."))
	}
	for _, dir := range givenDirs(c) {
		for _, root := range []string{filepath.Clean(dir), filepath.Join(dir, "log")} {
			if info, err := os.Stat(root); err == nil && info.IsDir() {
				all = append(all, root)
			}
		}
	}
	slices.Sort(all)
	for _, root := range slices.Compact(all) {
		pending, err := journal.Read(vfs.OS(), root)
		if err != nil {
			return nil, nil, exit.Wrap(root, err)
		}
		if pending == nil {
			continue
		}
		if err := checkNotInUse(vfs.OS(), root); err != nil {
			return nil, nil, err
		}
		roots = append(roots, root)
		for _, d := range pending.Corruptions {
			corruption = append(corruption, repairedRange{
				dir:  root,
				File: filepath.Base(d.Path), Pos: d.Pos, Reason: d.Reason,
			})
		}
	}
	return roots, corruption, nil
}

// notePendingJournals notifies the user that the segments, which are all that the command reads,
// may be missing records that are still in a journal.
func notePendingJournals(s *ui.Session, roots []string) {
	for _, root := range roots {
		s.Info("%s has a journal (write-ahead log) that has not been replayed, so its partitions may be missing "+
			"recent records; start the broker or run `kctl storage repair` to replay the journal", root)
	}
}

// repairJournals replays the journals that a crash has left behind, and returns their corrupt
// ranges. Replaying an intact journal loses nothing, so it asks for confirmation only if a journal
// is corrupt. A dry run replays nothing.
func repairJournals(s *ui.Session, c *cli.Context, partitions []string) ([]repairedRange, error) {
	roots, corruption, err := pendingJournals(c, partitions)
	if err != nil || c.Bool("dry-run") {
		notePendingJournals(s, roots)
		return corruption, err
	}
	if len(corruption) > 0 {
		if err := s.Confirm(c, lossesOf(corruption), ops.Change{ApprovalWord: "repair"}); err != nil {
			return nil, err
		}
	}
	for _, root := range roots {
		if err := inspect.ReplayJournal(vfs.OS(), root); err != nil {
			return corruption, exit.Wrap(root, err)
		}
		if slices.ContainsFunc(corruption, func(d repairedRange) bool { return d.dir == root }) {
			s.Warn("the journal of %s is corrupt; if the broker stopped because of a power loss or an I/O error, "+
				"partitions that have no other replica may have lost their newest records", root)
		} else {
			s.Info("replayed the journal of %s", root)
		}
	}
	return corruption, nil
}
