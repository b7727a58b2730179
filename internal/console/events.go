package console

import (
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	recentEvents  = 15 // rows on the overview
	maxEventPages = 20 // pages of the event history per console page
	eventColumns  = "Time, Kind, Event, By"
)

// events reads the part of the event history that the user may see.
func (v *request) events(since, until time.Time, maxPages int) kctlmsg.EventPage {
	read := func(q kctlmsg.EventQuery) (kctlmsg.EventPage, error) {
		return v.Events(v.ctx, q, v.decideForReader), nil
	}
	history, _ := ops.ReadEvents(since, until, maxPages, read) // read has no errors, only gaps
	return history
}

func eventsPage(v *request) error {
	v.addQueryForm("Show",
		page.Field{Name: "since", Label: "Since", Hint: "30d, or 2026-01-31 14:30", Time: true},
		page.Field{Name: "until", Label: "Until", Hint: "now", Time: true})
	since := time.Now().AddDate(0, 0, -30)
	var until time.Time
	var err error
	if v.param("since") != "" {
		since, err = v.timeParam("since")
	}
	if err == nil && v.param("until") != "" {
		if until, err = v.timeParam("until"); err == nil && !until.After(since) {
			err = invalid("The Until time must be later than the Since time.")
		}
	}
	if err != nil {
		return err
	}
	history := v.events(since, until, maxEventPages)
	for _, n := range health.HistoryGapNotes(history.Gaps) {
		if n.Expected {
			v.AddNote(page.ToneInfo, asSentence(n.Text))
		} else {
			v.MarkIncomplete(asSentence(n.Text))
		}
	}
	if history.Next != nil {
		v.MarkIncomplete("There are too many events for one page. To see older events, enter " +
			history.Next.Time.Add(time.Second).Format(time.RFC3339) + " in the Until field.")
	}
	v.AddTable("Events", eventColumns, eventRows(v, history.Events)).Empty = "No events were found in this time range."
	v.Command = "kctl events --since " + humanize.ShellQuote(since.UTC().Format(time.RFC3339))
	if !until.IsZero() {
		v.Command += " --until " + until.UTC().Format(time.RFC3339)
	}
	return nil
}

// eventsTable adds the overview's table of recent events. A broker whose history is unavailable
// gets a row in the table, because a banner would suggest that the whole page is unreliable.
func eventsTable(v *request) {
	history := v.events(time.Time{}, time.Time{}, 1)
	var rows [][]any
	unknown := slices.DeleteFunc(history.Gaps, func(g kctlmsg.EventGap) bool { return !g.Reason.CoversAllEvents() })
	for _, n := range health.HistoryGapNotes(unknown) {
		rows = append(rows, []any{time.Now(), badge(page.ToneWarn, "gap"), asSentence(n.Text), nil})
	}
	rows = append(rows, eventRows(v, history.Events)...)
	if v.ExportFormat() == "" {
		rows = rows[:min(len(rows), recentEvents)]
	}
	t := v.AddTable("Recent events", eventColumns, rows)
	t.Empty, t.All = "No recent events were found.", "/events"
}

// eventRows merges the events of equal findings, and lists related events under their cause.
// Exports have one row for each event.
func eventRows(v *request, events []kctlmsg.Event) (rows [][]any) {
	add := func(e kctlmsg.Event, text any) {
		var by any
		if e.User != "" {
			by = health.RequestedBy(e)
		}
		rows = append(rows, []any{e.Time, badge(eventTone(e), eventKind(e)), text, by})
	}
	if v.ExportFormat() != "" {
		for _, e := range events {
			add(e, health.EventText(e))
		}
		return rows
	}
	for _, in := range health.MergeEvents(events) {
		var effects []string
		for _, e := range slices.Backward(in.Effects) {
			effects = append(effects, e.Name+" ("+e.Subject+")")
		}
		text := health.EventText(in.Event)
		cell := page.ValueWithHint{Value: text}
		if len(effects) > 0 {
			cell.Hint = page.Truncate("Related events: "+strings.Join(effects, "; "), 1000)
		}
		add(in.Event, page.DisplayValue{As: cell, Export: text + " " + cell.Hint}) // a search also finds effects
	}
	return rows
}

// eventKind is "finding", or what the event is about: broker, topic, config, user and so on.
func eventKind(e kctlmsg.Event) string {
	if e.IsFinding() {
		return "finding"
	}
	kind, _, _ := strings.Cut(e.Name, "-")
	return kind
}

func eventTone(e kctlmsg.Event) page.Tone {
	switch {
	case e.Kind == kctlmsg.EventKindFindingEnded:
		return page.ToneGood
	case e.Severity == string(health.Critical):
		return page.ToneBad
	case e.Severity == string(health.Warning) || e.Unconfirmed:
		return page.ToneWarn
	}
	return page.ToneInfo
}

// chartMarks returns the events to mark on the chart of a series, because they may explain its
// shape.
func chartMarks(v *request, of clusterview.Series, start time.Time) (all []page.ChartEventMarker) {
	if !v.mayDescribeCluster() {
		return nil
	}
	events := slices.DeleteFunc(v.events(start, time.Time{}, 1).Events, func(e kctlmsg.Event) bool {
		return !mayExplain(e, of)
	})
	for _, in := range health.MergeEvents(events) {
		all = append(all, page.ChartEventMarker{At: in.Time, Tone: eventTone(in.Event), Text: health.EventText(in.Event)})
	}
	return all
}

func mayExplain(e kctlmsg.Event, of clusterview.Series) bool {
	switch {
	case e.IsFinding() && (e.Weakness || e.Severity == string(health.Info)):
		return false
	case of.Cluster || e.Topic == "" && e.Group == "":
		return slices.Contains([]string{"finding", "broker", "config", "quota"}, eventKind(e))
	case of.Of == clusterview.SeriesLag:
		return e.Group == of.Name
	}
	return e.Topic == of.Name
}
