package storagecmd

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/inspect"
)

// repairedRange is a corrupt range of a log that the repair discards, with the partition's
// directory.
type repairedRange struct {
	dir string
	commitlog.CorruptRange
	transactional bool // the log has transactions
}

func repairColumns() []output.Column[repairedRange] {
	return []output.Column[repairedRange]{
		{Key: "directory", Doc: "the partition's directory", Value: func(r repairedRange) any { return r.dir }},
		{Key: "file", Doc: "name of the corrupt file", Value: func(r repairedRange) any { return r.File }},
		{
			Key: "position", Right: true, Doc: "byte position at which the corrupt region starts",
			Value: func(r repairedRange) any { return r.Pos },
		},
		{
			Key: "bytes", Right: true, Doc: "size of the corrupt region in bytes",
			Value: func(r repairedRange) any { return r.Bytes },
		},
		{Key: "from", Right: true, Doc: "first offset that is discarded", Value: func(r repairedRange) any { return r.From }},
		{
			Key: "to", Right: true, Doc: "first offset after the corrupt region; equal to the \"from\" field if the " +
				"region is an incomplete write at the end of the log",
			Value: func(r repairedRange) any { return r.To },
		},
		{Key: "reason", Doc: "description of the problem", Value: func(r repairedRange) any { return r.Reason }},
	}
}

func storageRepairCommand(s *ui.Session) *cli.Command {
	return cmdline.KindDestructive.Command(&cli.Command{
		Name:      "repair",
		Usage:     "discard corrupt records from logs that have no other replica",
		ArgsUsage: "[DIRECTORY...]",
		Description: cmdline.BuildDescription("Replaces corrupt and missing batches with empty batches that cover the same "+
			"offsets, and truncates an incomplete write at the end of a log. All other records are kept. The broker "+
			"must not be running.\n\n"+
			"If another replica is in sync, no repair is needed: the broker automatically replicates the partition "+
			"from the leader again, whether or not you run this command.\n\n"+
			"A journal left by a crash is replayed first, as it would be at startup.\n\n"+
			"The original corrupt files are kept next to the repaired files, with the suffix .damaged.",
			"kctl storage repair --dry-run --data karst-data",
			"kctl storage repair --yes karst-data/log/orders-0"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringSliceFlag{Name: "data", Usage: "`DIRECTORY` to repair; repeatable (default: karst-data)"},
			&cli.BoolFlag{Name: "dry-run", Usage: "show what would be discarded, without changing anything"},
		}, output.Flags()),
		Before: rejectOnWindows,
		Action: output.PrintListAction(s, repairColumns(), storageRepair),
	})
}

func storageRepair(s *ui.Session, c *cli.Context) ([]repairedRange, error) {
	dirs, err := dataDirs(s, c)
	if err != nil {
		return nil, err
	}
	journalCorruption, err := repairJournals(s, c, dirs)
	if err != nil {
		return journalCorruption, err
	}
	found, err := repairAll(c, dirs, true)
	if slices.ContainsFunc(found, func(r repairedRange) bool { return r.transactional }) {
		s.Warn("a corrupt log contains transactions; if a transaction's commit or abort marker was lost, the next " +
			"marker from the same producer determines whether the transaction is committed or aborted")
	}
	if err == nil && len(found) > 0 && !c.Bool("dry-run") {
		if err := s.Confirm(c, lossesOf(found), ops.Change{ApprovalWord: "repair"}); err != nil {
			return journalCorruption, err
		}
		found, err = repairAll(c, dirs, false)
	}
	found = append(journalCorruption, found...)
	places := humanize.Count(len(found), "corrupt region")
	if len(found) > 0 && !c.Bool("dry-run") && err == nil {
		places += " discarded"
	}
	s.Info("%s in %s", places, humanize.Count(len(dirs), "partition"))
	return found, err
}

// lossesOf describes the records that a repair of the ranges discards.
func lossesOf(ranges []repairedRange) (losses []string) {
	for _, r := range ranges {
		loss := fmt.Sprintf("at most %s will be discarded (offsets %d to %d)",
			humanize.Count(r.To-r.From, "record"), r.From, r.To-1)
		if r.To == r.From {
			loss = "an unknown number of records will be discarded: " + r.Reason
		}
		losses = append(losses, filepath.Join(r.dir, r.File)+": "+loss)
	}
	return losses
}

func repairAll(c *cli.Context, dirs []string, check bool) ([]repairedRange, error) {
	var out []repairedRange
	states := dirStates{}
	for _, dir := range dirs {
		if c.Context.Err() != nil {
			return out, c.Context.Err()
		}
		report, err := states.verify(dir, false)
		if err != nil {
			return out, exit.Wrap(dir, err)
		} else if !report.Corrupt() {
			continue
		}
		if _, err := os.Stat(filepath.Join(dir, "..", ".lock")); err == nil && !check {
			if err := checkNotInUse(vfs.OS(), filepath.Join(dir, "..")); err != nil {
				return out, err
			}
		}
		rs, err := inspect.Repair(vfs.OS(), dir, check)
		for _, r := range rs {
			out = append(out, repairedRange{dir, r, report.Transactional})
		}
		if err != nil {
			return out, exit.Wrap(dir, err)
		}
	}
	return out, nil
}
