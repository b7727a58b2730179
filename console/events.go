package console

import (
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/console/page"
	"github.com/karstlog/karst/readmodel"
	"github.com/karstlog/karst/security/acl"
)

// foldWithin is how close in time a change of partitions must be to a broker's start or stop
// to count as an effect of that.
const foldWithin = time.Minute

// effects are the kinds of partition changes that a broker's event can explain. words
// identifies the change in an event's text. going and coming say whether a broker that leaves,
// or one that returns, can cause the change.
var effects = []struct {
	words, summary string
	going, coming  bool
}{
	{": no leader", "No leader in", true, false},
	{": new leader", "New leaders in", true, true},
	{": the ISR shrank", "Replicas fell out of sync in", true, false},
	{": the ISR grew", "Replicas caught up in", false, true},
}

// eventWithEffects is an event together with the partition changes that it caused: topics[i] lists
// the topics that underwent effects[i].
type eventWithEffects struct {
	readmodel.Event
	topics [4][]string
}

func (v *visit) visibleEvents() []readmodel.Event {
	settings := v.may(acl.DescribeConfigs, acl.Cluster, acl.ClusterName)
	return slices.DeleteFunc(v.Model.Events(), func(e readmodel.Event) bool {
		return e.Topic != "" && !v.seesTopic(e.Topic) || (e.Kind == "config" || e.Kind == "user") && !settings
	})
}

func (s eventWithEffects) isBrokerReturn() bool {
	return strings.HasSuffix(s.Text, " is alive") || strings.HasSuffix(s.Text, " started")
}

// groupByCause attaches each partition change to the nearest broker event that explains it, and
// returns the events that remain.
func groupByCause(events []readmodel.Event) (kept []*eventWithEffects) {
	var all, causes []*eventWithEffects
	for _, e := range events {
		all = append(all, &eventWithEffects{Event: e})
		if e.Kind == "broker" {
			causes = append(causes, all[len(all)-1])
		}
	}
	for _, s := range all {
		if !attachToCause(s.Event, causes) {
			kept = append(kept, s)
		}
	}
	return kept
}

func attachToCause(e readmodel.Event, causes []*eventWithEffects) bool {
	for i, effect := range effects {
		if !strings.Contains(e.Text, effect.words) {
			continue
		}
		var cause *eventWithEffects
		nearest := foldWithin
		for _, c := range causes {
			if gap := c.At.Sub(e.At).Abs(); gap < nearest &&
				(c.isBrokerReturn() && effect.coming || !c.isBrokerReturn() && effect.going) {
				cause, nearest = c, gap
			}
		}
		if cause != nil && !slices.Contains(cause.topics[i], e.Topic) {
			cause.topics[i] = append(cause.topics[i], e.Topic)
		}
		return cause != nil
	}
	return false
}

// consequences describes the effects of an event, and names up to three topics for each. It
// gives no number of topics, because the oldest events may have been dropped.
func (s eventWithEffects) consequences() string {
	var sentences []string
	for i, topics := range s.topics {
		slices.SortFunc(topics, func(a, b string) int { // the internal ones last
			return strings.Compare(strings.Replace(a, "_", "~", 1), strings.Replace(b, "_", "~", 1))
		})
		if len(topics) > 3 {
			sentences = append(sentences, effects[i].summary+" "+strings.Join(topics[:3], ", ")+" and others.")
		} else if len(topics) > 0 {
			sentences = append(sentences, effects[i].summary+" "+strings.Join(topics, ", ")+".")
		}
	}
	return strings.Join(sentences, " ")
}

func (s eventWithEffects) toneAndText() (page.Tone, string) {
	switch name, down := strings.CutSuffix(s.Text, " is fenced"); {
	case s.Kind == "broker" && down:
		return page.Bad, name + " is down"
	case s.Kind == "broker" && s.isBrokerReturn():
		return page.Good, s.Text
	case strings.Contains(s.Text, effects[0].words):
		return page.Bad, s.Text
	case strings.Contains(s.Text, effects[2].words):
		return page.Warn, s.Text
	}
	return page.Info, s.Text
}

// eventsTable adds the table of recent events. The HTML page groups partition changes under
// the broker event that caused them, and exports list every event.
func eventsTable(v *visit) {
	var rows [][]any
	events := v.visibleEvents()
	if v.Format() != "" {
		for _, e := range events {
			rows = append(rows, []any{e.At, e.Kind, e.Text})
		}
	} else {
		for _, s := range groupByCause(events) {
			tone, text := s.toneAndText()
			rows = append(rows, []any{s.At, badge(tone, s.Kind), page.Hinted{Value: text, Hint: s.consequences()}})
		}
	}
	v.Table("Recent events", "Time, Kind, Event", rows).Empty = "Nothing has happened since this broker started."
}

// chartMarks returns the events to mark on the chart of a series, because they may explain its
// shape.
func chartMarks(v *visit, of readmodel.Series) (all []page.Mark) {
	operator := v.mayDescribeCluster()
	for _, s := range groupByCause(v.visibleEvents()) {
		own := of.Of != readmodel.Lag && s.Topic == of.Name
		if s.Topic == "" && operator || s.Topic != "" && (own || of.Cluster && s.Kind == "config") {
			tone, text := s.toneAndText()
			all = append(all, page.Mark{At: s.At, Tone: tone, Text: text})
		}
	}
	return all
}
