package console

import (
	"cmp"
	"math"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/console/page"
	"github.com/karstlog/karst/protocol"
)

// producerClientsTable shows which clients produce to a topic, and how often their writes are
// rejected.
func producerClientsTable(v *request, t *metadata.Topic) {
	var brokers []int32
	for _, p := range t.Partitions {
		for _, id := range p.Replicas {
			brokers = append(brokers, int32(id))
		}
	}
	ctx, cancel := v.shortContext()
	defer cancel()
	writers, now := v.ops().TopicProducers(ctx, brokers, t.Name), time.Now()
	at := func(agoMs int64) any {
		if agoMs < 0 {
			return page.DisplayValue{As: "never"}
		}
		return now.Add(-time.Duration(agoMs) * time.Millisecond)
	}
	var rows [][]any
	for _, w := range writers.ByTopic[t.Name] {
		rows = append(rows, []any{
			w.ClientID, cmp.Or(w.User, protocol.AnonymousPrincipal), w.Host, math.Round(10*w.RecordRate) / 10, page.Rate(w.ByteRate),
			at(w.WroteAgoMs), toneIf(w.ErrorCount > 0, page.ToneWarn, w.ErrorCount), at(w.ErrorAgoMs), w.Error,
			toneIf(w.Throttles > 0, page.ToneWarn, w.Throttles), w.AcksText(),
		})
	}
	table := v.AddTable("Writers",
		"Client, User, Host, Records per second, Rate, Last write, Refusals, Last refusal, Error, Throttled, Acks", rows)
	table.Title = "Producer clients" // its key in exports is "writers"
	table.AboveCharts, table.Empty = true, "No client has produced to this topic in the last week. This list is reset when "+
		"the brokers restart."
	if len(writers.Missing) > 0 {
		table.Empty = "Unknown."
		v.AddNote(page.ToneWarn, "The list of producers may be incomplete: "+strings.Join(writers.Missing, "; ")+".")
	}
}
