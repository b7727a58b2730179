package kctlapi

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// countReplicas counts the partitions that a broker leads, and the replicas that it holds.
func (h *Handlers) countReplicas(id metadata.BrokerID) (leaders, replicas int) {
	im := h.o.Quorum.Image()
	if _, ok := im.Broker(id); ok {
		load := loadsOf(im)[id]
		return load.leaders, load.replicas
	}
	return 0, 0
}

func (h *Handlers) drainBroker(ctx context.Context, q kctlmsg.DrainRequest) (a kctlmsg.ChangeResponse) {
	id := metadata.BrokerID(q.Broker)
	_, known := h.o.Quorum.Image().Broker(id)
	switch {
	case !known:
		a.Failure = broker.ToKctlFailure(&metadata.UnknownBrokerError{Broker: id})
	case q.ContinueOnly && !q.DryRun:
		draining, err := h.o.Cluster.ContinueDrain(ctx, id)
		a.Cancelled, a.Failure = !draining && err == nil, broker.ToKctlFailure(err)
	case !q.DryRun:
		_, err := h.o.Cluster.Drain(ctx, id, !q.Undo)
		a.Failure = broker.ToKctlFailure(err)
	}
	a.Leaders, a.Replicas = h.countReplicas(id)
	return a
}

func (h *Handlers) removeBroker(ctx context.Context, q kctlmsg.RemoveBrokerRequest) (a kctlmsg.ChangeResponse) {
	id := metadata.BrokerID(q.Broker)
	if q.Since != nil {
		if cancelled, err := h.o.Cluster.DecommissionCancelled(ctx, id, *q.Since); err != nil || cancelled {
			return kctlmsg.ChangeResponse{Cancelled: cancelled, Failure: broker.ToKctlFailure(err)}
		}
	}
	_, known := h.o.Quorum.Image().Broker(id)
	a.Leaders, a.Replicas = h.countReplicas(id)
	switch {
	case !known:
		a.Failure = broker.ToKctlFailure(&metadata.UnknownBrokerError{Broker: id})
	case a.Replicas > 0 && !q.Force:
		a.Failure = broker.ToKctlFailure(&cluster.BrokerNotEmptyError{})
		a.Reason = fmt.Sprintf("broker %d still has %s: ", id, humanize.Count(a.Replicas, "replica"))
		if n := len(h.o.Cluster.ControllerView().StrandedReplicas(id)); n > 0 {
			a.Reason += fmt.Sprintf("the broker is unavailable, and %s cannot be moved. The safe choice is to "+
				"restart the broker, or to wait for it to return. If it is permanently lost, run "+
				"`kctl cluster decommission %d --give-up` to reassign the replicas that can be moved, abandon the "+
				"rest, and remove the broker. The records of abandoned replicas may be lost",
				humanize.Count(n, "replica"), id)
		} else {
			a.Reason += fmt.Sprintf("run `kctl cluster decommission %d` to reassign its replicas and remove the broker", id)
		}
	case q.DryRun:
		a.Failure = broker.ToKctlFailure(h.o.Cluster.CheckBrokerRemoval(id))
	default:
		a.Failure = broker.ToKctlFailure(h.o.Cluster.RemoveBroker(ctx, id))
	}
	return a
}

// transferRaft makes another voter the controller. The request must go to the controller.
func (h *Handlers) transferRaft(ctx context.Context, _ kctlmsg.EmptyRequest) (a kctlmsg.ChangeResponse) {
	a.Failure = broker.ToKctlFailure(quorum.TransferLeadershipWithRetry(ctx, h.o.Quorum))
	return a
}
