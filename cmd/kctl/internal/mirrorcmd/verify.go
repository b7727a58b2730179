package mirrorcmd

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops/mirrorops/verify"
	"github.com/karstlog/karst/protocol/private"
)

func verifyCommand(s *ui.Session) *cli.Command {
	return cmdline.Reports.Command(&cli.Command{
		Name: "verify", Usage: "read both sides and compare every record, group, setting, ACL and quota", ArgsUsage: "NAME",
		Description: cmdline.Describe("Compares offset, timestamp, key, value and headers of all that the source holds "+
			"at the start, the outcomes of transactions, and the last value of each key in compacted topics. It also "+
			"compares the settings of topics, the offsets and settings of groups, ACLs and quotas; these get a row if "+
			"there is something to say, as does each thing that clients will miss here. "+
			"Both sides may be in use. It exits with 10 if something differs, and with 7 if "+
			"a part could not be compared. It needs Read and DescribeConfigs on the topics of both sides, and reports as "+
			"unknown what else the login may not read. Brokers never show secrets, so give the source's login again.",
			"kctl mirror verify old",
			"kctl mirror verify old --topics clicks --wait 1m -o json"),
		Flags: cmdline.FlagSet([]cli.Flag{
			topicsFlag(),
			&cli.StringFlag{
				Name: "wait", Value: "20s", Usage: "`DURATION` to wait for the copy to catch up and for transactions to end",
			},
		}, sourceFlags(), output.Flags(), admin.Flags()),
		Action: output.Listing(s, verifyColumns(), withTargetCluster(verifyMirror)),
	})
}

func verifyColumns() []output.Column[verify.Row] {
	number := func(key, doc string, wide bool, value func(verify.Row) int64) output.Column[verify.Row] {
		return output.Column[verify.Row]{
			Key: key, Doc: doc, Right: true, Wide: wide, Value: func(r verify.Row) any { return value(r) },
			Text: func(r verify.Row) string {
				if r.Subject != verify.Records && value(r) == 0 {
					return "-"
				}
				return strconv.FormatInt(value(r), 10)
			},
		}
	}
	return []output.Column[verify.Row]{
		{
			Key: "topic", Doc: "its name; empty: the row is about groups, ACLs or quotas",
			Value: func(r verify.Row) any { return r.Topic },
		},
		{
			Key: "partition", Head: "P", Right: true, Doc: "its number; null: the whole topic",
			Value: func(r verify.Row) any { return output.Known(int64(r.Partition)) },
		},
		{
			Key: "result", Doc: "equal; empty: nothing to compare; incomplete: a part was not compared; different; " +
				"unknown: the login or the brokers allow no comparison; missing: clients will miss it here",
			Value: func(r verify.Row) any { return string(r.Verdict) },
		},
		number("from", "the first offset that was compared", false, func(r verify.Row) int64 { return r.From }),
		number("to", "the offset after the last one that was compared", false, func(r verify.Row) int64 { return r.To }),
		number("records", "records that are equal on both sides", false, func(r verify.Row) int64 { return r.Records }),
		number("differences", "records, keys, ends and other things that differ", true,
			func(r verify.Row) int64 { return r.Differences }),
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
		{
			Key: "subject", Wide: true,
			Doc:   "records, topic-settings, group-offsets, group-settings, acls, quotas or missing",
			Value: func(r verify.Row) any { return string(r.Subject) },
		},
		missingColumn(func(r verify.Row) []private.Missing { return r.Missing }),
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
	job := b.comparison()
	job.Patterns, _ = topicPatterns(c) // open has checked them
	rows, err := job.Run(c.Context, wait)
	if err != nil {
		return nil, err
	}
	err = summarizeVerification(s, b.status.Name, rows)
	saysNothing := func(r verify.Row) bool { return r.Subject != verify.Records && len(r.Notes) == 0 }
	return slices.DeleteFunc(rows, saysNothing), err
}

// tally sums up the rows of a verification.
type tally struct {
	records    int64
	partitions map[verify.Verdict]int
	all        int                                 // partitions
	subjects   map[verify.Verdict][]verify.Subject // those other than records, each under its gravest verdict
}

func tallyOf(rows []verify.Row) tally {
	t := tally{partitions: map[verify.Verdict]int{}, subjects: map[verify.Verdict][]verify.Subject{}}
	for _, r := range rows {
		if r.Subject == verify.Records {
			t.records, t.all = t.records+r.Records, t.all+1
			t.partitions[r.Verdict]++
		}
	}
	counted := map[verify.Subject]bool{verify.Records: true}
	for _, verdict := range []verify.Verdict{verify.Different, verify.Incomplete, verify.Unknown, verify.Equal} {
		if verdict == verify.Equal && slices.ContainsFunc(rows, missesOffsets) {
			counted[verify.GroupOffsets] = true
		}
		for _, r := range rows {
			if r.Verdict == verdict && !counted[r.Subject] {
				counted[r.Subject], t.subjects[verdict] = true, append(t.subjects[verdict], r.Subject)
			}
		}
	}
	return t
}

// missesOffsets reports whether a row forbids calling the offsets of groups equal.
func missesOffsets(r verify.Row) bool {
	return slices.ContainsFunc(r.Missing, func(m private.Missing) bool {
		return m.Kind == private.MissingGroups || m.Kind == private.MissingJobs
	})
}

// named lists the subjects with a verdict, after the text about its partitions if there are any.
func (t tally) named(verdict verify.Verdict, partitions string) string {
	var names []string
	if t.partitions[verdict] > 0 && partitions != "" {
		names = append(names, partitions)
	}
	for _, s := range t.subjects[verdict] {
		names = append(names, s.Text())
	}
	return strings.Join(names, ", ")
}

// summarizeVerification says what was compared, or returns why the copy cannot be called equal.
func summarizeVerification(s *ui.Session, name string, rows []verify.Row) error {
	t := tallyOf(rows)
	if unknown := t.named(verify.Unknown, ""); unknown != "" {
		s.Warn("not compared, or not completely: %s", unknown)
	}
	if slices.ContainsFunc(rows, func(r verify.Row) bool { return r.Verdict == verify.Missing }) {
		s.Warn("only what a mirror copies is compared; clients will miss what the rows with the result missing name")
	}
	advice := humanize.Command("`kctl mirror status %s`", name) + " shows lag and failures"
	different := t.named(verify.Different, units.Count(t.partitions[verify.Different], "partition"))
	incomplete := t.named(verify.Incomplete,
		fmt.Sprintf("%d of %s", t.partitions[verify.Incomplete], units.Count(t.all, "partition")))
	switch {
	case different != "":
		return &exit.Error{Status: exit.Unhealthy, Advice: advice, Text: "the copy differs from the source in " + different}
	case incomplete != "":
		return &exit.Error{
			Status: exit.Precondition, Advice: advice + "; --wait gives the copy more time",
			Text: fmt.Sprintf("no difference in %s, but %s could not be compared to the end",
				units.Count(t.records, "record"), incomplete),
		}
	case t.records == 0:
		s.Say("no record was compared: none is on both sides")
	default:
		s.Say("equal on both sides: %s in %s",
			units.Count(t.records, "record"), units.Count(t.partitions[verify.Equal], "partition"))
	}
	hasNotes := func(r verify.Row) bool {
		return r.Subject != verify.Records && r.Verdict == verify.Equal && len(r.Notes) > 0
	}
	switch same := t.named(verify.Equal, ""); {
	case slices.ContainsFunc(rows, hasNotes):
		s.Say("no difference in %s, apart from those in the notes, which a cut-over keeps", same)
	case same != "":
		s.Say("no difference in %s", same)
	}
	return nil
}
