package recordops

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/storage/grace"
)

// AddExplicitPartition records an acknowledged record whose partition was not derived from its key.
// Only CheckSettings considers it.
func (w *ProduceChecker) AddExplicitPartition(r *kgo.Record) {
	w.topic, w.deletes = r.Topic, w.deletes || r.Key != nil && r.Value == nil
	if r.Timestamp.UnixMilli() >= 0 && (w.oldest.IsZero() || r.Timestamp.Before(w.oldest)) {
		w.oldest = r.Timestamp
	}
}

// CheckSettings returns a warning for each way in which the topic's retention or cleanup policy
// makes the write ineffective. Ages are measured up to the time at which the write began, so that
// records which were new when they were sent cost no request and cause no warning.
func (w *ProduceChecker) CheckSettings(ctx context.Context, c ops.Client, began time.Time) []string {
	age := began.Sub(cmp.Or(w.oldest, began))
	if !w.deletes && age < time.Second {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, min(ops.ResponseTimeout, cmp.Or(c.Timeout, ops.ResponseTimeout)))
	defer cancel()
	rows, err := c.BestEffort().ConfigRows(ctx, ops.TopicResource(w.topic),
		[]string{"cleanup.policy", "retention.ms", "message.timestamp.type"})
	if err != nil {
		open := "the topic retains records that are " + humanize.Duration(age) + " old"
		if w.deletes {
			open = "the topic is compacted, which tombstones require"
		}
		return []string{fmt.Sprintf("cannot determine whether %s: %s", open, operr.Text(err))}
	}
	settings := map[string]string{}
	for _, row := range rows {
		if row.Value != nil {
			settings[row.Key] = strings.TrimSpace(*row.Value)
		}
	}
	return w.settingsWarnings(settings, age)
}

func (w *ProduceChecker) settingsWarnings(settings map[string]string, age time.Duration) (warnings []string) {
	policy := settings["cleanup.policy"]
	if w.deletes && !strings.Contains(policy, "compact") {
		warnings = append(warnings, fmt.Sprintf("a tombstone deletes nothing in %s, because the topic is not "+
			"compacted (cleanup.policy=%s); the key's records remain, and consumers receive a null value", w.topic, policy))
	}
	ms, _ := strconv.ParseInt(settings["retention.ms"], 10, 64) // a topic without one deletes nothing
	byTimestamp := ms > 0 && strings.Contains(policy, "delete") && settings["message.timestamp.type"] != "LogAppendTime"
	if !byTimestamp || age.Milliseconds() < ms-ms/10 { // also warn if only a tenth of the retention is left
		return warnings
	}
	retention := time.Duration(ms) * time.Millisecond
	left := max(retention-age, grace.RetentionGracePeriod(retention))
	if left == retention {
		return warnings
	}
	return append(warnings, fmt.Sprintf("the records have timestamps up to %s old, and %s retains records for %s, so "+
		"the oldest will expire in %s; increase retention.ms, or set message.timestamp.type=LogAppendTime on the "+
		"topic and write the records again",
		humanize.Duration(age), w.topic, humanize.Duration(retention), humanize.Duration(left)))
}
