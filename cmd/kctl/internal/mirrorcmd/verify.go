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
	"github.com/karstlog/karst/internal/ops/mirrorops/verify"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func verifyCommand(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name: "verify", Usage: "compare every record, group, setting, ACL and quota in the source and destination clusters",
		ArgsUsage: "NAME",
		Description: cmdline.BuildDescription("Reads both clusters and compares their records, topic settings, group "+
			"offsets, group settings, ACLs and quotas. Both clusters can be in use. Exits with 10 if anything "+
			"differs, and with 7 if something could not be compared.\n\n"+
			"The command compares the offset, timestamp, key, value and headers of every record that the source has "+
			"when the command starts. It also compares transaction outcomes, and the last value of each key in "+
			"compacted topics.\n\n"+
			"Settings, groups, ACLs and quotas are listed only if there is something to report. The output also "+
			"lists resources that clients may need after a cutover but that are missing from the destination, such "+
			"as schemas or permissions.\n\n"+
			"Requires Read and DescribeConfigs on the topics in both clusters. Anything else that the user is not "+
			"authorized to read is reported as unknown. Brokers never return secrets, so you must specify the source "+
			"credentials again.",
			"kctl mirror verify old",
			"kctl mirror verify old --topics clicks --wait 1m -o json"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			topicsFlag(),
			&cli.StringFlag{
				Name: "wait", Value: "20s", Usage: "`DURATION` to wait for the mirror to catch up and for transactions to end",
			},
		}, sourceFlags(), output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, verifyColumns(), withDestinationCluster(verifyMirror)),
	})
}

func verifyColumns() []output.Column[verify.ReportRow] {
	number := func(key, doc string, wide bool, value func(verify.ReportRow) int64) output.Column[verify.ReportRow] {
		return output.Column[verify.ReportRow]{
			Key: key, Doc: doc, Right: true, Wide: wide, Value: func(r verify.ReportRow) any { return value(r) },
			Text: func(r verify.ReportRow) string {
				if r.Subject != verify.CategoryRecords && value(r) == 0 {
					return "-"
				}
				return strconv.FormatInt(value(r), 10)
			},
		}
	}
	return []output.Column[verify.ReportRow]{
		{
			Key: "topic", Doc: "topic name; empty if the row is about groups, ACLs or quotas",
			Value: func(r verify.ReportRow) any { return r.Topic },
		},
		{
			Key: "partition", Head: "P", Right: true,
			Doc:   "partition number; null if the row is not about a single partition",
			Value: func(r verify.ReportRow) any { return output.NilIfNegative(int64(r.Partition)) },
		},
		{
			Key: "result", Doc: "equal, different, empty (nothing to compare), incomplete (only partly compared), " +
				"unknown (the user's permissions or the brokers do not allow a comparison) or missing (clients need " +
				"an item that is missing from this cluster)",
			Value: func(r verify.ReportRow) any { return string(r.Outcome) },
		},
		number("from", "the first offset that was compared", false, func(r verify.ReportRow) int64 { return r.From }),
		number("to", "the offset after the last one that was compared", false, func(r verify.ReportRow) int64 { return r.To }),
		number("records", "number of records that are identical in both clusters",
			false, func(r verify.ReportRow) int64 { return r.Records }),
		number("differences", "number of differences in records, keys, end offsets and other items", true,
			func(r verify.ReportRow) int64 { return r.Differences }),
		number("compacted", "number of records that compaction removed from one cluster only", true,
			func(r verify.ReportRow) int64 { return r.Compacted }),
		number("trimmed", "number of records that were deleted from one cluster only",
			true, func(r verify.ReportRow) int64 { return r.Trimmed }),
		number("left", "number of source offsets, starting at `to`, that were not compared", true,
			func(r verify.ReportRow) int64 { return r.Remaining }),
		{
			Key: "notes", Doc: "the first differences found, and anything that was not compared",
			Value: func(r verify.ReportRow) any { return append([]string{}, r.Notes...) },
			Text:  func(r verify.ReportRow) string { return strings.Join(r.Notes, "; ") },
		},
		{
			Key: "subject", Wide: true,
			Doc: "what the row compares: records, topic-settings, group-offsets, group-settings, acls " +
				"or quotas; the value missing marks resources that clients need but that are not mirrored",
			Value: func(r verify.ReportRow) any { return string(r.Subject) },
		},
		missingColumn(func(r verify.ReportRow) []kctlmsg.UnmirroredItem { return r.Missing }),
	}
}

func verifyMirror(s *ui.Session, c *cli.Context, b *clusterPair) ([]verify.ReportRow, error) {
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
	hasNothingToReport := func(r verify.ReportRow) bool { return r.Subject != verify.CategoryRecords && len(r.Notes) == 0 }
	return slices.DeleteFunc(rows, hasNothingToReport), err
}

// verifySummary holds the totals of a verification's rows.
type verifySummary struct {
	records    int64
	partitions map[verify.Outcome]int
	all        int                                  // partitions
	subjects   map[verify.Outcome][]verify.Category // resources other than records, grouped by their worst outcome
}

func summarizeRows(rows []verify.ReportRow) verifySummary {
	t := verifySummary{partitions: map[verify.Outcome]int{}, subjects: map[verify.Outcome][]verify.Category{}}
	for _, r := range rows {
		if r.Subject == verify.CategoryRecords {
			t.records, t.all = t.records+r.Records, t.all+1
			t.partitions[r.Outcome]++
		}
	}
	counted := map[verify.Category]bool{verify.CategoryRecords: true}
	for _, outcome := range []verify.Outcome{verify.OutcomeDifferent, verify.OutcomeIncomplete, verify.OutcomeUnknown, verify.OutcomeEqual} {
		if outcome == verify.OutcomeEqual && slices.ContainsFunc(rows, hasMissingOffsets) {
			counted[verify.CategoryGroupOffsets] = true
		}
		for _, r := range rows {
			if r.Outcome == outcome && !counted[r.Subject] {
				counted[r.Subject], t.subjects[outcome] = true, append(t.subjects[outcome], r.Subject)
			}
		}
	}
	return t
}

// hasMissingOffsets reports whether a row lists missing group offsets or share group progress, in
// which case group offsets must not be reported as equal.
func hasMissingOffsets(r verify.ReportRow) bool {
	return slices.ContainsFunc(r.Missing, func(m kctlmsg.UnmirroredItem) bool {
		return m.Kind == kctlmsg.UnmirroredGroups || m.Kind == kctlmsg.UnmirroredShareAcks
	})
}

// describe lists the subjects that have the given outcome. If any partition has that outcome, the
// list begins with the text in partitions.
func (t verifySummary) describe(outcome verify.Outcome, partitions string) string {
	var names []string
	if t.partitions[outcome] > 0 && partitions != "" {
		names = append(names, partitions)
	}
	for _, s := range t.subjects[outcome] {
		names = append(names, s.Text())
	}
	return strings.Join(names, ", ")
}

// summarizeVerification prints what was compared, or returns an error if the clusters differ or
// could not be fully compared.
func summarizeVerification(s *ui.Session, name string, rows []verify.ReportRow) error {
	t := summarizeRows(rows)
	if unknown := t.describe(verify.OutcomeUnknown, ""); unknown != "" {
		s.Warn("not compared, or only partly compared: %s", unknown)
	}
	if slices.ContainsFunc(rows, func(r verify.ReportRow) bool { return r.Outcome == verify.OutcomeMissing }) {
		s.Warn("after a cutover, clients may need resources that the mirror does not copy; see the rows with the " +
			"result \"missing\" (only mirrored data is compared)")
	}
	advice := "run " + humanize.Command("`kctl mirror status %s`", name) + " to check for lag and failures"
	different := t.describe(verify.OutcomeDifferent, humanize.Count(t.partitions[verify.OutcomeDifferent], "partition"))
	incomplete := t.describe(verify.OutcomeIncomplete,
		fmt.Sprintf("%d of %s", t.partitions[verify.OutcomeIncomplete], humanize.Count(t.all, "partition")))
	switch {
	case different != "":
		return &exit.Error{Status: exit.Unhealthy, Advice: advice, Text: "the destination differs from the source in " +
			different}
	case incomplete != "":
		return &exit.Error{
			Status: exit.PreconditionFailed, Advice: advice + "; increase --wait to give the mirror more time",
			Text: fmt.Sprintf("no difference in %s, but %s could not be fully compared",
				humanize.Count(t.records, "record"), incomplete),
		}
	case t.records == 0:
		s.Info("no records were compared, because no record exists in both clusters")
	default:
		s.Info("identical in both clusters: %s in %s",
			humanize.Count(t.records, "record"), humanize.Count(t.partitions[verify.OutcomeEqual], "partition"))
	}
	hasNotes := func(r verify.ReportRow) bool {
		return r.Subject != verify.CategoryRecords && r.Outcome == verify.OutcomeEqual && len(r.Notes) > 0
	}
	switch same := t.describe(verify.OutcomeEqual, ""); {
	case slices.ContainsFunc(rows, hasNotes):
		s.Info("no difference in %s, except as listed in the notes; those differences remain after a cutover", same)
	case same != "":
		s.Info("no difference in %s", same)
	}
	return nil
}
