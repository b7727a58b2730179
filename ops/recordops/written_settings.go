package recordops

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
)

// AddPlaced notes an acknowledged record for CheckSettings alone, because its key has not chosen
// its partition.
func (w *WrittenKeys) AddPlaced(r *kgo.Record) {
	w.topic, w.deletes = r.Topic, w.deletes || r.Key != nil && r.Value == nil
}

// CheckSettings returns a warning if tombstones were written to a topic that is not compacted, or "".
func (w *WrittenKeys) CheckSettings(ctx context.Context, c ops.Client) string {
	if !w.deletes {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, min(ops.ResponseTimeout, cmp.Or(c.Timeout, ops.ResponseTimeout)))
	defer cancel()
	rows, err := c.Optionally().ConfigRows(ctx, ops.TopicResource(w.topic), []string{"cleanup.policy"})
	if err != nil {
		return "cannot determine whether the topic is compacted, which tombstones require: " + fault.Text(err)
	}
	var policy string
	for _, row := range rows {
		if row.Key == "cleanup.policy" && row.Value != nil {
			policy = strings.TrimSpace(*row.Value)
		}
	}
	if strings.Contains(policy, "compact") {
		return ""
	}
	return fmt.Sprintf("a tombstone deletes nothing in %s, because the topic is not compacted (cleanup.policy=%s); "+
		"the key's records remain, and consumers receive a null value", w.topic, policy)
}
