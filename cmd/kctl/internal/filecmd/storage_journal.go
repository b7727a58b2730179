package filecmd

import (
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/inspect"
	"github.com/karstlog/karst/storage/journal"
)

// pendingJournals returns the log directories of the partitions that have a journal to replay, and
// the damage in those journals.
func pendingJournals(partitions []string) (roots []string, damage []repairedRange, err error) {
	var all []string
	for _, dir := range partitions {
		all = append(all, filepath.Join(dir, ".."))
	}
	slices.Sort(all)
	for _, root := range slices.Compact(all) {
		pending, err := journal.Read(vfs.OS(), root)
		if err != nil {
			return nil, nil, exit.About(root, err)
		}
		if pending == nil {
			continue
		}
		if err := refuseInUse(vfs.OS(), root); err != nil {
			return nil, nil, err
		}
		roots = append(roots, root)
		for _, d := range pending.Damage {
			damage = append(damage, repairedRange{root, commitlog.DamagedRange{
				File: filepath.Base(d.Path), Pos: d.Pos, Reason: d.Reason,
			}})
		}
	}
	return roots, damage, nil
}

// sayJournalsPending tells that the segments, which the command reads, may not have all records.
func sayJournalsPending(s *ui.Session, roots []string) {
	for _, root := range roots {
		s.Say("%s has a journal with records that its segments may lack; "+
			"a start or `kctl storage repair` replays it", root)
	}
}

// repairJournals replays the journals that a crash has left, and returns their damage. That loses
// nothing, so it asks only if there is damage. A dry run replays nothing.
func repairJournals(s *ui.Session, c *cli.Context, partitions []string) ([]repairedRange, error) {
	roots, damage, err := pendingJournals(partitions)
	if err != nil || c.Bool("dry-run") {
		sayJournalsPending(s, roots)
		return damage, err
	}
	if len(damage) > 0 {
		if err := s.Confirm(c, lossesOf(damage), "repair"); err != nil {
			return nil, err
		}
	}
	for _, root := range roots {
		if err := inspect.ReplayJournal(vfs.OS(), root); err != nil {
			return damage, exit.About(root, err)
		}
		s.Say("replayed the journal of %s", root)
	}
	return damage, nil
}
