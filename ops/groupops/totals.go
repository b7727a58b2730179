package groupops

import (
	"context"

	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/protocol/private"
)

// manyGroups is the number of groups above which one measurement of the whole cluster is cheaper than asking for each.
const manyGroups = 100

// FillTotals finds the total lag of groups. It takes the lag from the brokers' read model where it
// can, and measures the other groups through Kafka's protocol. That is needed with Apache Kafka, an
// older release, a leader that does not answer, or without the permission to describe the cluster.
func FillTotals(ctx context.Context, c ops.Client, groups []ConsumerGroup) error {
	var lags private.Lags
	if len(groups) > manyGroups {
		coordinator := c.Kafka.Broker(int(groups[0].Coordinator))
		lags, _ = private.GroupLags.Call(ctx, coordinator, private.LagsRequest{Progress: true})
		explainFromLags(lags, groups)
	}
	var rest []ConsumerGroup
	var at []int
	for i := range groups {
		g := &groups[i]
		if total, ok := lags.Groups[g.ID]; ok { // one row stands for all partitions
			g.Topics, g.Partitions = total.Topics, []GroupPartition{
				{Lag: &total.Lag, TimeLag: new(float64(total.TimeLagMs) / 1000)},
			}
		} else {
			rest, at = append(rest, *g), append(at, i)
		}
	}
	err := fillPartitions(ctx, c, rest)
	for j, i := range at {
		groups[i] = rest[j]
	}
	return err
}
