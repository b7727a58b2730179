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

// pendingJournals returns the log directories that have a journal to replay, and the damage in
// those journals. It looks where the partitions are, and also where the last one may have been
// deleted.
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

// notePendingJournals tells that the segments, which the command reads, may not have all records.
func notePendingJournals(s *ui.Session, roots []string) {
	for _, root := range roots {
		s.Info("%s has a journal (write-ahead log) that has not been replayed, so its partitions may be missing "+
			"recent records; start the broker or run `kctl storage repair` to replay the journal", root)
	}
}

// repairJournals replays the journals that a crash has left, and returns their damage. That loses
// nothing, so it asks only if there is damage. A dry run replays nothing.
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
