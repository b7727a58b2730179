package mirrorcmd

import (
	"fmt"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func groupsACLsQuotasText(x kctlmsg.MirrorMetadata) string {
	return fmt.Sprintf("%s, %s and %s",
		humanize.Count(x.Groups, "group"), humanize.Count(x.ACLs, "ACL"), humanize.Count(x.Quotas, "quota"))
}

// settingText returns a setting's value for a table, in which a certificate is not shown in full.
func settingText(value string) string {
	if n := strings.Count(value, "-----BEGIN "); n > 0 {
		return "(" + humanize.Count(n, "certificate") + ")"
	}
	return value
}

func printNotes(s *ui.Session, notes []mirrorops.StatusNote, all bool) error {
	return output.WriteAligned(s.Out, noteLines(notes, all), nil)
}

// noteLines returns a line with the kind and the text of each note. Unless all is set, it
// keeps only the first ten notes of each kind.
func noteLines(notes []mirrorops.StatusNote, all bool) (lines [][]string) {
	const most = 10
	seen, left := map[string]int{}, 0
	for _, n := range notes {
		if seen[n.Kind]++; seen[n.Kind] > most && !all {
			left++
		} else {
			lines = append(lines, []string{n.Kind + ":", ui.EscapeControlChars(n.Text)})
		}
	}
	if left > 0 {
		lines = append(lines, []string{
			"more:",
			fmt.Sprintf("%s not shown; run `kctl mirror create` or `kctl mirror status` with -o wide to show all",
				humanize.Count(left, "note")),
		})
	}
	return lines
}

func reportNotes(s *ui.Session, notes []kctlmsg.MirrorNote) {
	for _, n := range notes {
		s.Info("%s", ui.EscapeControlChars(n.Text))
	}
}

// progress is the lag of a mirror, a topic or a partition. Null is "unknown".
type progress struct {
	Records          int64                       `json:"records"`
	LagRecords       *int64                      `json:"lag_records"`
	LagMs            *int64                      `json:"lag_ms"`
	RecordsPerSecond float64                     `json:"records_per_second"`
	BytesPerSecond   float64                     `json:"bytes_per_second"`
	LeftMs           *int64                      `json:"left_ms"`
	Unchecked        int                         `json:"unchecked_partitions,omitempty"`
	ended            bool                        // mirroring has ended, so there is no lag
	last             *kctlmsg.LastKnownMirrorLag // set while the source does not respond
	copied           float64                     // see mirror.PercentCopied
	obstacles        []mirror.CatchUpBlocker
}

func mirrorProgress(m kctlmsg.Mirror) progress {
	return newProgress(m.State, m.MirrorLag, mirror.CatchUpBlockers(m, 0))
}

// topicOrPartitionProgress is the progress of a topic or a partition.
func topicOrPartitionProgress(state string, l kctlmsg.MirrorLag) progress {
	return newProgress(state, l, mirror.LagBlockers(l, 0))
}

func newProgress(state string, l kctlmsg.MirrorLag, obstacles []mirror.CatchUpBlocker) progress {
	return progress{
		max(0, l.Records), output.NilIfNegative(l.LagRecords), output.NilIfNegative(l.LagMs), max(0, l.RecordsPerSecond),
		max(0, l.BytesPerSecond), output.NilIfNegative(l.LeftMs), l.UncheckedPartitions, mirror.IsEndedState(state), l.Last,
		mirror.PercentCopied(l, obstacles), obstacles,
	}
}

func (p progress) percent() string {
	return output.FormatOrUnknown(output.NilIfNegative(int64(p.copied)), func(n int64) string { return fmt.Sprint(n, "%") })
}

func (p progress) lag() string {
	if p.last != nil {
		return output.FormatStaleCount(p.last.Records)
	}
	return output.FormatOrUnknown(p.LagRecords, humanize.Number)
}

func (p progress) rate() string { return humanize.Size(int64(p.BytesPerSecond)) + "/s" }

// line describes the progress in one line.
func (p progress) line() string {
	switch {
	case p.ended:
		return "mirroring has ended"
	case len(p.obstacles) == 0:
		return "caught up, " + p.rate()
	case p.last != nil:
		return "lag unknown (" + mirrorops.FormatLastKnownLag(*p.last) + ")"
	case p.LagRecords == nil:
		return "lag unknown, " + p.rate()
	case *p.LagRecords == 0:
		return p.obstacles[0].Reason
	}
	return fmt.Sprintf("%s copied, lag %s, time lag %s, %s, time left %s", p.percent(),
		humanize.Count(*p.LagRecords, "record"), output.FormatOrUnknown(p.LagMs, units.FormatDurationMillis), p.rate(),
		output.FormatOrUnknown(p.LeftMs, units.FormatDurationMillis))
}

// progressColumns returns the columns about lag and progress, for any type of row that has a
// progress.
func progressColumns[T any](of func(T) progress) []output.Column[T] {
	column := func(key, head, doc string, value func(progress) any, text func(progress) string) output.Column[T] {
		return output.Column[T]{
			Key: key, Head: head, Doc: doc, Right: true, Value: func(r T) any { return value(of(r)) },
			Text: func(r T) string {
				if of(r).ended {
					return ""
				}
				return text(of(r))
			},
		}
	}
	return []output.Column[T]{
		column("records", "COPIED", "number of offsets in the mirror topics; 0 after mirroring has ended",
			func(p progress) any { return p.Records }, progress.percent),
		column("lag_records", "LAG", "number of offsets not yet copied (a lower bound); null if unknown",
			func(p progress) any { return p.LagRecords },
			progress.lag),
		column("lag_ms", "BEHIND", "the lag in milliseconds; null if unknown",
			func(p progress) any { return p.LagMs },
			func(p progress) string { return output.FormatOrUnknown(p.LagMs, units.FormatDurationMillis) }),
		column("records_per_second", "-", "offsets copied per second",
			func(p progress) any { return p.RecordsPerSecond }, nil),
		column("bytes_per_second", "RATE", "bytes copied per second",
			func(p progress) any { return p.BytesPerSecond }, progress.rate),
		column("left_ms", "TIME LEFT", "estimated time to catch up, in milliseconds; null if unknown or if the lag "+
			"is not decreasing",
			func(p progress) any { return p.LeftMs },
			func(p progress) string { return output.FormatOrUnknown(p.LeftMs, units.FormatDurationMillis) }),
	}
}
