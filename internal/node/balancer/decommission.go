package balancer

import (
	"context"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// decommission handles a DecommissionRequest. It also accepts a broker that was removed by force,
// as long as partitions still list it as a replica.
func (b *Balancer) decommission(ctx context.Context, q kctlmsg.DecommissionRequest) (a kctlmsg.DecommissionProgress) {
	id := metadata.BrokerID(q.Broker)
	v := b.o.Cluster.ControllerView()
	_, known := v.Image.Broker(id)
	if replicas, _ := v.ReplicaCounts(id); !known && replicas == 0 {
		return kctlmsg.DecommissionProgress{Failure: broker.ToKctlFailure(&metadata.UnknownBrokerError{Broker: id})}
	}
	if q.Throttle != 0 {
		a.Failure = b.checkThrottle(q.Throttle)
		if a.Err() != nil {
			return a
		}
	}
	e := cluster.DecommissionRequest{Broker: id, Throttle: q.Throttle, Since: q.Since, Measure: func() controller.StorageUsage {
		m, _ := b.measure(ctx, true)
		return m
	}}
	var err error
	switch {
	case q.DryRun:
		var plan placement.Plan
		plan, err = b.o.Cluster.CheckDecommission(e)
		a.Plan, a.Stranded = &plan.Summary, b.describeStranded(ctx, v, id)
	case q.Status: // a status request needs only Describe, so it must come before any change
	case q.Cancel:
		err = b.o.Cluster.CancelDecommission(ctx, id)
	case len(q.Abandon) > 0:
		err = b.o.Cluster.AbandonReplicas(ctx, id, acceptedStranded(q))
	default:
		_, err = b.o.Cluster.Decommission(ctx, e)
	}
	v = b.o.Cluster.ControllerView()
	now := v.DecommissionProgress(id)
	now.Plan, now.Stranded = a.Plan, a.Stranded
	now.Failure, now.Stuck = broker.ToKctlFailure(err), len(v.StrandedReplicas(id))
	return now
}

func acceptedStranded(q kctlmsg.DecommissionRequest) []controller.StrandedReplica {
	agreed := make([]controller.StrandedReplica, len(q.Abandon))
	for i, s := range q.Abandon {
		agreed[i] = controller.StrandedReplica{TopicPartition: controller.TopicPartition{Topic: s.Topic, Partition: s.Partition}, Lost: s.Lost}
	}
	return agreed
}

// describeStranded reports, for each replica that cannot be reassigned, which records of its
// partition would remain without it.
func (b *Balancer) describeStranded(ctx context.Context, v controller.View, id metadata.BrokerID,
) (all []kctlmsg.StrandedReplica) {
	stranded := v.StrandedReplicas(id)
	ends := b.o.Cluster.LiveLogEnds(ctx, stranded)
	for _, s := range stranded {
		out := kctlmsg.StrandedReplica{Topic: s.Topic, Partition: s.TopicPartition.Partition, Lost: s.Lost}
		t, _ := v.Image.Topic(s.Topic)
		if p := &t.Partitions[out.Partition]; p.Leader == metadata.NoBroker {
			for _, other := range p.Replicas {
				if holder, ok := v.Image.Broker(other); ok && !holder.Fenced {
					out.LiveEnd = -1
				} else if other != id {
					out.AlsoDown = append(out.AlsoDown, int32(other))
				}
			}
			if best := controller.BestElectionCandidate(ends[s.TopicPartition]); best != nil {
				out.LiveEnd = best.End
			}
			out.ArchiveEnd = v.ArchivedEnd(t, out.Partition)
		}
		all = append(all, out)
	}
	return all
}
