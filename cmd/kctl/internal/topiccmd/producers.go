package topiccmd

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func producerColumns() []output.Column[*topicClients] {
	return []output.Column[*topicClients]{
		{
			Key: "writers",
			Doc: "clients that have produced to the topic since the brokers started, or null if unknown; each has " +
				"client_id, user, host, topic, records, bytes, records_per_second and bytes_per_second (over the " +
				"last minute), wrote_ago_ms (time since the last write), refusals (number of rejected writes), " +
				"refused_ago_ms (-1 if no write was rejected), error (of the last rejected write), throttles and " +
				"throttled_ago_ms (only if throttled by a quota), and acks (of the last write; -1 for acks=all, null " +
				"if unknown)",
			Value: func(t *topicClients) any {
				if t.producers.ByTopic == nil {
					return nil
				}
				return output.EmptyIfNil(t.producers.ByTopic[t.topic])
			},
		},
		{
			Key: "writers_missing", Doc: "reasons why the list of producers may be incomplete; empty if it is complete",
			Value: func(t *topicClients) any { return output.EmptyIfNil(t.producers.Missing) },
		},
	}
}

func producerText(w kctlmsg.ProducerStats) string {
	ago := func(ms int64) string { return ops.FormatAge(time.Duration(ms) * time.Millisecond) }
	text := ops.ClientText(w.Client) + ": "
	if w.WroteAgoMs < 0 {
		text += "nothing written"
	} else {
		text += fmt.Sprintf("%.1f records/s, %s/s, last write %s", w.RecordRate, humanize.Size(int64(w.ByteRate)),
			ago(w.WroteAgoMs))
	}
	if w.Throttles > 0 {
		text += fmt.Sprintf(", throttled by a quota %s, most recently %s", humanize.Count(w.Throttles, "time"),
			ago(w.ThrottledAgoMs))
	}
	if w.ErrorCount == 0 {
		text += ", no rejected writes"
	} else {
		text += fmt.Sprintf(", %s, most recently %s with %s", humanize.Count(w.ErrorCount, "rejected write"),
			ago(w.ErrorAgoMs), w.Error)
	}
	if w.WroteAgoMs >= 0 {
		text += ", acks=" + w.AcksText()
	}
	return text
}
