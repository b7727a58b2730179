package mirrorcmd

import (
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/ops/mirrorops/verify"
)

func verifyCommand(s *ui.Session) *cli.Command {
	return &cli.Command{
		Name: "verify", Usage: "read both sides and compare every record", ArgsUsage: "NAME",
		Description: cmdline.Describe("Compares offset, timestamp, key, value and headers of all that the source holds "+
			"at the start, and the last value of each key in compacted topics. Both sides may be in use. It exits with 10 "+
			"if something differs, and with 7 if a part could not be compared. It needs Read and DescribeConfigs on the "+
			"topics of both sides. Brokers never show secrets, so give the source's login again.",
			"kctl mirror verify old",
			"kctl mirror verify old --topics clicks --wait 1m -o json"),
		Flags: cmdline.FlagSet([]cli.Flag{
			topicsFlag(),
			&cli.StringFlag{
				Name: "wait", Value: "10s", Usage: "`DURATION` to wait for the copy to catch up and for transactions to end",
			},
		}, sourceFlags(), output.Flags(), admin.Flags()),
		Action: output.Listing(s, verifyColumns(), withTargetCluster(verifyMirror)),
	}
}

func verifyColumns() []output.Column[verify.Row] {
	number := func(key, doc string, wide bool, value func(verify.Row) int64) output.Column[verify.Row] {
		return output.Column[verify.Row]{
			Key: key, Doc: doc, Right: true, Wide: wide, Value: func(r verify.Row) any { return value(r) },
		}
	}
	return []output.Column[verify.Row]{
		{Key: "topic", Doc: "its name", Value: func(r verify.Row) any { return r.Topic }},
		{
			Key: "partition", Head: "P", Right: true, Doc: "its number; null: the whole topic",
			Value: func(r verify.Row) any { return output.Known(int64(r.Partition)) },
		},
		{
			Key: "result", Doc: "equal; empty: nothing to compare; incomplete: a part was not compared; different",
			Value: func(r verify.Row) any { return string(r.Verdict) },
		},
		number("from", "the first offset that was compared", false, func(r verify.Row) int64 { return r.From }),
		number("to", "the offset after the last one that was compared", false, func(r verify.Row) int64 { return r.To }),
		number("records", "records that are equal on both sides", false, func(r verify.Row) int64 { return r.Records }),
		number("differences", "records, keys and ends that differ", true, func(r verify.Row) int64 { return r.Differences }),
		number("compacted", "records that compaction has removed from one side", true,
			func(r verify.Row) int64 { return r.Compacted }),
		number("trimmed", "records that only one side has deleted", true, func(r verify.Row) int64 { return r.Trimmed }),
		number("left", "offsets of the source from `to` on that were not compared", true,
			func(r verify.Row) int64 { return r.Left }),
		{
			Key: "notes", Doc: "the first differences, and what was not compared",
			Value: func(r verify.Row) any { return append([]string{}, r.Notes...) },
			Text:  func(r verify.Row) string { return strings.Join(r.Notes, "; ") },
		},
	}
}

func verifyMirror(s *ui.Session, c *cli.Context, b *bothSides) ([]verify.Row, error) {
	wait, err := units.ParseDuration(c.String("wait"))
	if err != nil {
		return nil, err
	}
	closeSource, err := b.connectSource(s, c)
	if err != nil {
		return nil, err
	}
	defer closeSource()
	uncopied, err := verify.Uncopied(c.Context, b.Source, b.status.Topics, b.selects)
	if err != nil {
		return nil, err
	}
	rows := append(verify.Topics(c.Context, b.Sides, b.status.Topics, wait), uncopied...)
	if err := c.Context.Err(); err != nil {
		return nil, err
	}
	return rows, summarizeVerification(s, b.status.Name, rows)
}

// summarizeVerification says what was compared, or returns why the copy cannot be called equal.
func summarizeVerification(s *ui.Session, name string, rows []verify.Row) error {
	var records int64
	verdicts := map[verify.Verdict]int{}
	for _, r := range rows {
		records += r.Records
		verdicts[r.Verdict]++
	}
	advice := "`kctl mirror status " + name + "` shows lag and failures"
	switch {
	case verdicts[verify.Different] > 0:
		return &exit.Error{
			Status: exit.Unhealthy, Advice: advice,
			Text: "the copy differs from the source in " + units.Count(verdicts[verify.Different], "partition"),
		}
	case verdicts[verify.Incomplete] > 0:
		return &exit.Error{
			Status: exit.Precondition, Advice: advice + "; --wait gives the copy more time",
			Text: fmt.Sprintf("no difference in %s, but %d of %s could not be compared to the end",
				units.Count(records, "record"), verdicts[verify.Incomplete], units.Count(len(rows), "partition")),
		}
	case records == 0:
		s.Say("nothing was compared: no record is on both sides")
	default:
		s.Say("equal on both sides: %s in %s",
			units.Count(records, "record"), units.Count(verdicts[verify.Equal], "partition"))
	}
	return nil
}
