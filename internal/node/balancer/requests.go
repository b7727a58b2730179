package balancer

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/cluster/autobalance"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// APIs returns the routes for the client listeners.
func (b *Balancer) APIs(w *kctlmsg.Workers, guard *broker.Authorizer) []protocol.API {
	busy := broker.ToKctlFailure(kctlmsg.ErrBusy)
	describe := func(ctx context.Context, c *protocol.Call, q kctlmsg.DescribeBalanceRequest) kctlmsg.BalanceStatus {
		if !q.Inputs {
			return b.describe(ctx)
		}
		who := guard.Caller(c)
		return b.measuredInputs(ctx, func(topic string) bool { return who.MayDescribe(acl.Topic, topic) })
	}
	return []protocol.API{
		kctlmsg.StartReassignments.QueuedAPI(w, kctlmsg.ReassignResponse{Failure: busy}, b.startReassignments),
		kctlmsg.DescribeBalance.QueuedAPIWithCall(w, kctlmsg.BalanceStatus{Failure: busy}, describe),
		kctlmsg.Decommission.QueuedAPI(w, kctlmsg.DecommissionProgress{Failure: busy}, b.decommission),
	}
}

func (b *Balancer) checkThrottle(rate int64) kctlmsg.Failure {
	if rate < kctlmsg.MinReassignmentThrottle {
		return kctlmsg.Failure{
			Code:   kerr.InvalidRequest.Code,
			Reason: fmt.Sprintf("the throttle must be at least %d bytes per second", kctlmsg.MinReassignmentThrottle),
		}
	}
	return kctlmsg.Failure{}
}

func (b *Balancer) startReassignments(ctx context.Context, q kctlmsg.ReassignRequest) (a kctlmsg.ReassignResponse) {
	a.Failure = b.checkThrottle(q.Throttle)
	if a.Err() != nil {
		return a
	}
	reassignments := make([]controller.Reassignment, len(q.Reassignments))
	for i, m := range q.Reassignments {
		reassignments[i] = controller.NewReassignment(m.Topic, m.Partition, m.To)
	}
	for _, err := range b.o.Cluster.ReassignThrottled(ctx, reassignments, q.Throttle) {
		a.Reassignments = append(a.Reassignments, broker.ToKctlFailure(err))
	}
	return a
}

func (b *Balancer) describe(ctx context.Context) (a kctlmsg.BalanceStatus) {
	v := b.o.Cluster.ControllerView()
	a.Auto = autobalance.Enabled(v.ConfigLayers())
	if s := b.status.Load(); s != nil && a.Auto && b.o.Quorum.IsLeader() {
		a.Cause, a.Paused, a.Running, a.Waiting = s.Cause, s.Paused, s.Running, s.Waiting
	}
	if !isStable(v.Image) {
		return a
	}
	if m, problem := measureCluster(ctx, b.o.Model.ViewAllowStale); problem == "" {
		a.Plan = b.plans.plan(controller.PlacementRequest(v, m, placement.GoalEvenLoad), time.Now())
	}
	return a
}

// isStable reports whether the cluster has several brokers, none of which is fenced or draining,
// and no reassignment is running.
func isStable(im *metadata.Image) bool {
	for _, b := range im.Brokers() {
		if b.Fenced || b.Draining {
			return false
		}
	}
	for t := range im.Topics() {
		for i := range t.Partitions {
			if controller.IsReassigning(&t.Partitions[i]) {
				return false
			}
		}
	}
	return len(im.Brokers()) > 1
}

func (b *Balancer) measuredInputs(ctx context.Context, sees func(topic string) bool) kctlmsg.BalanceStatus {
	im, a := b.o.Quorum.Image(), kctlmsg.BalanceStatus{Traffic: map[string]int64{}}
	m, _ := measureCluster(ctx, b.o.Model.ViewAllowStale)
	for t := range im.Topics() {
		if traffic := m.Topics[t.ID].Traffic; traffic > 0 && sees(t.Name) {
			a.Traffic[t.Name] = traffic
		}
	}
	a.Throttles = runningThrottles(im, sees)
	for _, broker := range im.Brokers() {
		if broker.Fenced || broker.Draining {
			a.Unavailable = append(a.Unavailable, kctlmsg.BrokerRack{ID: int32(broker.ID), Rack: broker.Rack})
		}
	}
	return a
}

func runningThrottles(im *metadata.Image, sees func(topic string) bool) []kctlmsg.ReassignmentThrottle {
	all := []kctlmsg.ReassignmentThrottle{}
	for of, limit := range metadata.ThrottlesOf(im) {
		t, ok := im.TopicByID(of.Topic)
		if !ok || int(of.Partition) >= len(t.Partitions) || !limit.AppliesTo(&t.Partitions[of.Partition]) {
			continue
		}
		throttle := kctlmsg.ReassignmentThrottle{BytesPerSecond: limit.BytesPerSecond}
		if sees(t.Name) {
			throttle.Topic, throttle.Partition = t.Name, of.Partition
		}
		all = append(all, throttle)
	}
	return all
}
