package brokerops

import (
	"cmp"
	"context"
	"fmt"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops"
	"github.com/karstlog/karst/ops/fault"
	"github.com/karstlog/karst/ops/health"
	"github.com/karstlog/karst/protocol/private"
)

// WarnOfStraysAndLosses names what waits for a person on a live broker, and would leave the cluster with
// it: logs that it has set aside for good, and losses that nobody has dismissed.
func WarnOfStraysAndLosses(ctx context.Context, c ops.Client, cluster health.Cluster, id int32) {
	if _, live := cluster.Nodes[id]; !live {
		return
	}
	logs, err := private.DescribeLogs.Call(ctx, c.Kafka.Broker(int(id)), private.Empty{})
	if err := cmp.Or(err, logs.Err()); err != nil {
		c.Warn("cannot determine whether broker %d has stray logs: %s", id, fault.Text(err))
	}
	for _, s := range logs.Strays {
		if s.Kept {
			c.Warn("broker %d has %s of stray logs for topic %s; these logs may be the last copy of their records, "+
				"and will not be moved to another broker: %s", id,
				humanize.Size(s.Bytes), s.Topic, cmp.Or(s.Path, fmt.Sprintf("see `kctl broker prune %d --dry-run`", id)))
		}
	}
	for _, l := range logs.Losses {
		if l.Topic != private.HiddenName {
			c.Warn("this data loss report will be removed along with broker %d: %s", id, health.DescribeLoss(l))
		}
	}
}
