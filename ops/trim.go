package ops

import (
	"context"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/ops/fault"
)

// Trimmed is the outcome of DeleteRecords for one partition.
type Trimmed struct {
	Start int64 // the first offset that is left
	Err   error
}

// DeleteRecords deletes the records before the offsets. Every partition has an outcome, also when
// the error says that a request failed.
func (c Client) DeleteRecords(ctx context.Context, before kadm.Offsets) (map[TopicPartition]Trimmed, error) {
	resp, err := c.Admin.DeleteRecords(ctx, before)
	out := map[TopicPartition]Trimmed{}
	before.Each(func(o kadm.Offset) {
		r, found := resp.Lookup(o.Topic, o.Partition)
		out[TopicPartition{Topic: o.Topic, Partition: o.Partition}] = Trimmed{r.LowWatermark, fault.Item(found, r.Err, err)}
	})
	return out, err
}
