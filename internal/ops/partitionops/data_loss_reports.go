package partitionops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// DataLossReport is a report of lost records, with the broker that reports it.
type DataLossReport struct {
	kctlmsg.LostRecords
	Broker    int32
	Dismissed bool
}

// ListDataLossReports lists the losses of the selected partitions, or all if the selection is empty.
func ListDataLossReports(
	ctx context.Context, c ops.Client, cluster health.Cluster, only map[string][]int32,
) (all []DataLossReport, _ error) {
	for _, m := range cluster.RegisteredBrokers() {
		if !m.Responded {
			c.Warn("broker %d did not respond, so its data loss reports are not included", m.ID)
		}
		if m.Node.Losses == 0 {
			continue
		}
		losses, err := dismiss(ctx, c, m.ID, nil)
		if err != nil {
			return nil, err
		}
		for _, l := range losses {
			partitions, named := only[l.Topic]
			if len(only) == 0 || named && (len(partitions) == 0 || slices.Contains(partitions, l.Partition)) {
				all = append(all, DataLossReport{LostRecords: l, Broker: m.ID})
			}
		}
	}
	if len(all) == 0 && len(only) > 0 { // a loss can belong to a deleted topic, but the name may also be a typo
		_, err := SelectPartitions(ctx, c, only)
		return nil, err
	}
	return all, nil
}

// DismissDataLossChange returns the change that removes exactly the given loss reports from the brokers, and
// sets their Dismissed field.
func DismissDataLossChange(c ops.Client, losses []DataLossReport) ops.Change {
	if len(losses) == 0 {
		return ops.Change{}
	}
	ids, lines := map[int32][]string{}, []string(nil)
	for _, l := range losses {
		ids[l.Broker] = append(ids[l.Broker], l.ID)
		lines = append(lines, fmt.Sprintf("broker %d will no longer report that %s", l.Broker,
			health.DescribeLostRecords(l.LostRecords)))
	}
	return ops.Change{Losses: ops.KnownLosses(lines...), ApprovalWord: losses[0].Topic, Apply: func(ctx context.Context) (all error) {
		errs := map[int32]error{}
		for broker := range ids {
			_, errs[broker] = dismiss(ctx, c, broker, ids[broker])
			all = errors.Join(all, errs[broker])
		}
		for i, l := range losses {
			losses[i].Dismissed = errs[l.Broker] == nil
		}
		return all
	}}
}

func dismiss(ctx context.Context, c ops.Client, broker int32, ids []string) ([]kctlmsg.LostRecords, error) {
	a, err := kctlmsg.DismissLosses.Call(ctx, c.Kafka.Broker(int(broker)), kctlmsg.DismissLossesRequest{IDs: ids})
	if err := cmp.Or(err, a.Err()); err != nil {
		return nil, fmt.Errorf("broker %d: %w", broker, err)
	}
	return a.Losses, nil
}
