// Package eventscmd implements `kctl events`, which prints the cluster's event history: findings,
// administrative changes, and broker startups and shutdowns.
package eventscmd

import (
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/timeparse"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Command returns `kctl events`.
func Command(s *ui.Session) *cli.Command {
	return cmdline.KindReadOnly.Command(&cli.Command{
		Name:  "events",
		Usage: "show the cluster's event history: findings, changes, broker startups and shutdowns",
		Description: cmdline.BuildDescription("Prints the cluster's event history, oldest first: findings (problems that the "+
			"brokers detected), administrative changes, and broker startups and shutdowns. By default, it covers the "+
			"last 24 hours.\n\n"+
			"Each broker retains its own events for 30 days. A warning is printed if part of the history is missing. "+
			"The command works without a controller.\n\n"+
			"The table format groups identical findings, and lists secondary findings below their root cause. All "+
			"other formats include every event.",
			"kctl events",
			"kctl events --since 7d --until 1d",
			"kctl events --since 2h -o jsonl"),
		Flags: cmdline.JoinFlags([]cli.Flag{
			&cli.StringFlag{Name: "since", Value: "24h", Usage: "show events since `TIME`, which is either a date or " +
				"an age such as 2h (default: 24h)"},
			&cli.StringFlag{Name: "until", Usage: "show only events before `TIME`"},
		}, output.Flags(), admin.ConnectionFlags()),
		Action: output.PrintListAction(s, columns(), list),
	})
}

// row is an event, or a gap in the history.
type row struct {
	kctlmsg.Event
	effect bool // this event was caused by the one in the row above
}

func list(s *ui.Session, c *cli.Context) ([]row, error) {
	if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
		return nil, err
	}
	since, until, err := parseTimeRange(c, s.Now())
	if err != nil {
		return nil, err
	}
	p, err := output.NewPrinter(s, c)
	if err != nil {
		return nil, err
	}
	l, _, closeClient, err := admin.Open(s, c)
	if err != nil {
		return nil, err
	}
	defer closeClient()
	history, err := l.OpsClient().Events(c.Context, since, until)
	if err != nil {
		return nil, err
	}
	var rows []row
	for _, n := range health.HistoryGapNotes(history.Gaps) {
		if n.Expected {
			s.Info("%s", n.Text)
			continue
		}
		s.Warn("%s", n.Text)
		rows = append(rows, row{
			ID: string(n.Reason), Kind: "gap", Time: since, Broker: -1, Name: string(n.Reason), Text: n.Text,
		})
	}
	if p.Format == "table" {
		return groupedRows(history.Events), nil
	}
	for _, e := range slices.Backward(history.Events) {
		rows = append(rows, row{Event: e})
	}
	return rows, nil
}

func groupedRows(events []kctlmsg.Event) (rows []row) {
	for _, in := range slices.Backward(health.MergeEvents(events)) {
		rows = append(rows, row{Event: in.Event})
		for _, e := range slices.Backward(in.Effects) {
			rows = append(rows, row{e, true})
		}
	}
	return rows
}

func parseTimeRange(c *cli.Context, now time.Time) (since, until time.Time, err error) {
	if since, err = parseTimeFlag(c, "since", now); err == nil && c.IsSet("until") {
		until, err = parseTimeFlag(c, "until", now)
	}
	switch {
	case err != nil:
	case since.After(now.Add(time.Minute)):
		err = exit.Usagef("--since is in the future; a date without a time zone is interpreted as UTC")
	case !until.IsZero() && !until.After(since):
		err = exit.Usagef("--until must be later than --since, which is %s", humanize.Timestamp(since.UnixMilli()))
	}
	return since, until, err
}

func parseTimeFlag(c *cli.Context, flag string, now time.Time) (time.Time, error) {
	text := strings.TrimPrefix(strings.TrimSpace(c.String(flag)), "@")
	if age, err := timeparse.Duration(text); err == nil && strings.Trim(text, "+0123456789") != "" {
		return now.Add(-age.Abs()), nil
	}
	t, err := timeparse.Time(text, now)
	switch {
	case err != nil:
		return t, exit.Usagef("--%s: %s", flag, err)
	case t.Year() == 1970 && t.UnixMilli() > 0:
		return t, exit.Usagef("--%s: %.40s is interpreted as a time in 1970, because a plain number means "+
			"milliseconds since the Unix epoch; for an age, add a unit, as in 2h", flag, text)
	}
	return t, nil
}

func (r row) line() string {
	text := health.EventText(r.Event)
	if r.effect {
		text = "- " + text
	}
	if who := health.RequestedBy(r.Event); who != "" {
		text += " (by " + who + ")"
	}
	return text
}

func (r row) label() string {
	if r.Kind == kctlmsg.EventKindFindingBegan {
		return r.Severity
	}
	return string(r.Kind)
}

func timestamp(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return humanize.Timestamp(t.UnixMilli())
}

// detailColumn returns a column that tables omit. Its value is null for an event to which it does
// not apply.
func detailColumn(key, doc string, text func(row) string) output.Column[row] {
	return output.Column[row]{Key: key, Head: "-", Doc: doc, Value: func(r row) any {
		if text(r) == "" {
			return nil
		}
		return text(r)
	}}
}

func columns() []output.Column[row] {
	return []output.Column[row]{
		detailColumn("id", "event id; the events for the start and end of a finding share the same id",
			func(r row) string { return r.ID }),
		{
			Key: "time", Doc: "when the event occurred, according to the clock of the broker that recorded it",
			Value: func(r row) any { return timestamp(r.Time) },
			Text:  func(r row) string { return r.Time.UTC().Format(time.RFC3339) },
		},
		{
			Key: "kind", Doc: "type of event: began or ended (a finding), change (an administrative change), broker " +
				"(such as a broker startup or shutdown), or gap (a missing part of the history)",
			Value: func(r row) any { return string(r.Kind) }, Text: row.label,
		},
		{
			Key: "broker", Wide: true, Right: true, Doc: "the broker that recorded the event; -1 for a gap",
			Value: func(r row) any { return r.Broker },
		},
		detailColumn("name", "the id of a finding, or a name such as topic-deleted", func(r row) string { return r.Name }),
		detailColumn("severity", "critical, warning or info", func(r row) string { return r.Severity }),
		detailColumn("subject", "the resource that the event concerns", func(r row) string { return r.Subject }),
		{
			Key: "text", Head: "EVENT", Doc: "description of the event, or the evidence for a finding",
			Value: func(r row) any { return r.Text }, Text: row.line,
		},
		detailColumn("topic", "the affected topic", func(r row) string { return r.Topic }),
		detailColumn("group", "the affected group", func(r row) string { return r.Group }),
		detailColumn("mirror", "the affected mirror", func(r row) string { return r.Mirror }),
		detailColumn("cause", "the underlying cause of a finding", func(r row) string { return r.Cause }),
		detailColumn("fix", "the fix that the finding suggested at the time", func(r row) string { return r.Fix }),
		detailColumn("since", "for a finding that ended, when it began", func(r row) string { return timestamp(r.Since) }),
		detailColumn("user", "the principal that requested the change", func(r row) string { return r.User }),
		detailColumn("address", "the IP address that the change was requested from", func(r row) string { return r.Address }),
		detailColumn("client_id", "the client id that requested the change", func(r row) string { return r.ClientID }),
		{
			Key: "outcome_unknown", Head: "-", Doc: "whether the request timed out, in which case the change may or " +
				"may not have been made",
			Value: func(r row) any { return r.Unconfirmed },
		},
	}
}
