package partitionops

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sort"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// LiveBrokers returns the live brokers with their racks, by id. All are marked as open for new
// replicas.
func LiveBrokers(ctx context.Context, c ops.Client) ([]placement.Broker, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{}
	resp, err := req.RequestWith(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	var out []placement.Broker
	for _, b := range resp.Brokers {
		out = append(out, placement.Broker{ID: b.NodeID, Rack: *cmp.Or(b.Rack, new("")), Role: placement.RoleAcceptsReplicas})
	}
	slices.SortFunc(out, func(a, b placement.Broker) int { return cmp.Compare(a.ID, b.ID) })
	return out, nil
}

type dirsByBroker map[int32]*kmsg.DescribeLogDirsResponse

// readLayout describes the cluster to the planner, as it will be when the running reassignments
// have ended. It uses Kafka's requests. Karst also supplies the partitions' traffic and the brokers
// that are down. dirs receives the log directories of the brokers that have several.
func readLayout(ctx context.Context, c ops.Client, dirs dirsByBroker,
) (rows []PartitionRow, r placement.PlanRequest, err error) {
	if r.Brokers, err = LiveBrokers(ctx, c); err != nil {
		return nil, r, err
	}
	if rows, err = PartitionRows(ctx, c, nil, true); err != nil {
		return nil, r, err
	}
	inputs, err := ops.DescribeBalance(ctx, c, kctlmsg.DescribeBalanceRequest{Inputs: true})
	if err != nil && !errors.Is(err, ops.ErrNoBalancer) {
		c.Warn("the plan does not take traffic into account: %s", operr.Text(err))
	}
	for _, away := range inputs.Unavailable {
		r.Brokers = slices.DeleteFunc(r.Brokers, func(b placement.Broker) bool { return b.ID == away.ID })
		r.Brokers = append(r.Brokers, placement.Broker{ID: away.ID, Rack: away.Rack, Role: placement.RoleNoNewReplicas, Unavailable: true})
	}
	r.Partitions = make([]placement.Partition, len(rows))
	for i, row := range rows {
		r.Partitions[i] = placement.Partition{
			Topic: row.Topic, Index: row.Partition, Replicas: row.TargetReplicas(), Bytes: placement.UnknownSize,
			Traffic: inputs.Traffic[row.Topic], Removing: row.Removing,
		}
	}
	if err := readSizes(ctx, c, rows, r, dirs); err != nil {
		c.Warn("cannot determine the size of some partitions: %s", operr.Text(err))
	}
	return rows, r, nil
}

// readSizes fills in the disks and the sizes of the leaders' logs, for the brokers that respond. It
// does not use kadm, which would build a map entry for every replica.
func readSizes(ctx context.Context, c ops.Client, rows []PartitionRow, r placement.PlanRequest, dirs dirsByBroker) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	for _, shard := range c.Kafka.RequestSharded(ctx, kmsg.NewPtrDescribeLogDirsRequest()) {
		if shard.Err != nil {
			err = cmp.Or(err, operr.Wrap(health.FindingSubjectForBroker(shard.Meta.NodeID), shard.Err))
			continue
		}
		resp := shard.Resp.(*kmsg.DescribeLogDirsResponse)
		err = cmp.Or(err, operr.FromCode(resp.ErrorCode, nil))
		at := slices.IndexFunc(r.Brokers, func(b placement.Broker) bool { return b.ID == shard.Meta.NodeID })
		if len(resp.Dirs) > 1 {
			dirs[shard.Meta.NodeID] = resp
		}
		if at >= 0 {
			r.Brokers[at].Capacity, r.Brokers[at].Used = placement.EffectiveDiskUsage(c.LogDirs(ctx, shard.Meta.NodeID, resp))
		}
		for _, d := range resp.Dirs {
			for _, t := range d.Topics {
				first := sort.Search(len(rows), func(i int) bool { return rows[i].Topic >= t.Topic })
				for _, p := range t.Partitions {
					i := first + int(p.Partition)
					if i >= first && i < len(rows) && rows[i].Leader == shard.Meta.NodeID && rows[i].Topic == t.Topic &&
						rows[i].Partition == p.Partition && !p.IsFuture {
						r.Partitions[i].Bytes = p.Size
					}
				}
			}
		}
	}
	return err
}

// replicaSizes returns the sizes of the replicas of some partitions, on the brokers that respond.
func replicaSizes(ctx context.Context, c ops.Client, of kadm.TopicsSet) map[PartitionReplica]int64 {
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	sizes := map[PartitionReplica]int64{}
	for _, some := range ops.PartitionChunks(of) {
		dirs, _ := c.Admin.DescribeAllLogDirs(ctx, some)
		dirs.Each(func(d kadm.DescribedLogDir) {
			d.Topics.Each(func(p kadm.DescribedLogDirPartition) {
				if !p.IsFuture {
					sizes[PartitionReplica{ops.TopicPartition{Topic: p.Topic, Partition: p.Partition}, d.Broker}] = p.Size
				}
			})
		})
	}
	return sizes
}

// ReassignmentBytesLeft returns how many bytes the new replicas of running reassignments still have
// to fetch. A replica that cannot be measured counts as empty. known is false if no source replica
// can be measured.
func ReassignmentBytesLeft(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) (left int64, known bool) {
	running := kadm.TopicsSet{}
	for _, m := range reassignments {
		if m.Status == "running" {
			running.Add(m.Topic, m.Partition)
		}
	}
	if len(running) == 0 {
		return 0, false
	}
	sizes := replicaSizes(ctx, c, running)
	for _, m := range reassignments {
		var whole int64
		for _, id := range m.From {
			whole = max(whole, sizes[PartitionReplica{m.TopicPartition, id}])
		}
		known = known || whole > 0
		for _, id := range m.AddedBrokers() {
			left += max(0, whole-sizes[PartitionReplica{m.TopicPartition, id}])
		}
	}
	return left, known
}
