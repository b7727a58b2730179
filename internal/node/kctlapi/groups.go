package kctlapi

import (
	"context"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// describeGroups returns each group's lag, time lag and the last rebalances.
func (h *Handlers) describeGroups(ctx context.Context, c *protocol.Call, q kctlmsg.DescribeGroupsRequest) kctlmsg.DescribeGroupsResponse {
	a := kctlmsg.DescribeGroupsResponse{Groups: []kctlmsg.Group{}}
	now, who := h.o.Wall(), h.o.Authorizer.Caller(c)
	seen := map[string]bool{} // a repeated id would inflate the response
	term, _ := h.o.Groups.RetentionPolicy()
	for _, id := range q.Groups {
		if seen[id] {
			continue
		}
		seen[id] = true
		if err := who.Authorize(acl.Describe, acl.Group, id); err != nil {
			a.Groups = append(a.Groups, kctlmsg.Group{Group: id, Failure: broker.ToKctlFailure(err)})
			continue
		}
		g, copied := kctlmsg.Group{Group: id}, map[group.TopicPartition]bool{}
		isShare := false
		var former, topics []string
		lags, err := h.o.Groups.MeasureGroupLag(ctx, id)
		if err == nil {
			err = h.o.Groups.WithGroup(id, func(v *group.Group) {
				g.State, isShare = v.State().String(), v.Type() == group.TypeShare
				former, topics = v.NoLongerConsumedTopics(term), topicsOf(v)
				for _, o := range v.Offsets() {
					copied[o.TopicPartition] = o.Mirrored
				}
				for _, r := range v.RebalanceHistory() {
					g.Rebalances = append(g.Rebalances, clusterview.RebalanceToMessage(r))
				}
			})
		}
		g.Failure = broker.ToKctlFailure(err)
		for _, l := range lags {
			p := kctlmsg.GroupLag{
				Topic: l.Topic, Partition: l.Partition, Committed: l.Offset, CommittedMs: l.Committed.UnixMilli(), End: -1, Lag: -1, TimeLagMs: -1,
			}
			p.Mirrored = new(copied[group.TopicPartition{Topic: l.Topic, Partition: l.Partition}])
			p.NoLongerConsumed = slices.Contains(former, l.Topic)
			p.Unread = isShare && l.LeaderEpoch <= 0 // setting a start offset stores no leader epoch
			if l.Known {
				at := l.Position()
				p.End, p.Lag, p.TimeLagMs = at.End, at.OffsetLag(), at.TimeLagMs(now.UnixMilli())
				p.Next, p.RewindTo, p.Deferred, p.Discarded = l.Next, l.RewindTo, l.Deferred, l.Discarded
			}
			g.Partitions = append(g.Partitions, p)
		}
		hideTopicsOf(&g, topics, who)
		a.Groups = append(a.Groups, g)
	}
	return a
}

func (h *Handlers) dismissGroupLosses(_ context.Context, c *protocol.Call, q kctlmsg.DismissGroupLossesRequest) kctlmsg.ChangeResponse {
	err := h.o.Authorizer.Caller(c).AuthorizeChange(acl.Read, acl.Group, q.Group, "dismiss its lost records")
	if err == nil {
		_, err = h.o.Groups.CallAndWait(q.Group, &group.DismissLossesRequest{ThroughMs: q.ThroughMs})
	}
	return kctlmsg.ChangeResponse{Failure: broker.ToKctlFailure(err)}
}

func (h *Handlers) resetGroup(_ context.Context, c *protocol.Call, q kctlmsg.ResetGroupRequest) kctlmsg.ResetGroupResponse {
	var resp group.Response
	r, err := h.checkReset(c, q)
	if err == nil {
		resp, err = h.o.Groups.CallAndWait(q.Group, r)
	}
	if err != nil {
		return kctlmsg.ResetGroupResponse{Failure: broker.ToKctlFailure(err)}
	}
	return kctlmsg.ResetGroupResponse{Previous: resp.(*group.CommitResponse).Replaced}
}

// checkReset rejects the whole request if any of its offsets may not be committed.
func (h *Handlers) checkReset(c *protocol.Call, q kctlmsg.ResetGroupRequest) (*group.LiveResetRequest, error) {
	who, im := h.o.Authorizer.Caller(c), h.o.Set.Image()
	if err := who.AuthorizeOffsetReset(q); err != nil {
		return nil, err
	}
	r := &group.LiveResetRequest{DryRun: q.DryRun, Expected: map[group.TopicPartition]int64{}}
	for _, o := range q.Offsets {
		if err := who.Authorize(acl.Read, acl.Topic, o.Topic); err != nil {
			return nil, err
		}
		t, ok := im.Topic(o.Topic)
		switch {
		case !ok || o.Partition < 0 || int(o.Partition) >= len(t.Partitions):
			return nil, &replica.UnknownPartitionError{Topic: o.Topic, Partition: o.Partition}
		case o.Offset < 0:
			return nil, fmt.Errorf("%w: offset %d is negative", group.ErrInvalidRequest, o.Offset)
		case o.Expected != nil:
			r.Expected[group.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = *o.Expected
		}
		r.Offsets = append(r.Offsets,
			group.OffsetToCommit{Topic: o.Topic, TopicID: t.ID, Partition: o.Partition, Offset: o.Offset, LeaderEpoch: -1})
	}
	return r, nil
}

// GroupLagsAPI returns the route that serves the consumer lag that measure computes. It is separate
// from APIs, because the cluster view is built from these handlers.
func (h *Handlers) GroupLagsAPI(
	measure func(ctx context.Context, q kctlmsg.GroupLagsRequest, group, topic func(string) bool) kctlmsg.GroupLagsResponse,
) protocol.API {
	serve := func(ctx context.Context, c *protocol.Call, q kctlmsg.GroupLagsRequest) kctlmsg.GroupLagsResponse {
		who := h.o.Authorizer.Caller(c)
		sees := func(kind acl.ResourceType) func(string) bool {
			return func(name string) bool { return who.MayDescribe(kind, name) }
		}
		a := measure(ctx, q, sees(acl.Group), sees(acl.Topic))
		for i, p := range a.Progress {
			a.Progress[i] = health.RedactGroupProgress(p, sees(acl.Topic), sees(acl.TransactionalID))
		}
		if q.ProblemsOnly {
			a.Groups, a.Progress = nil, slices.DeleteFunc(a.Progress, func(p kctlmsg.GroupProgress) bool {
				return !health.GroupHasFinding(p)
			})
		}
		return a
	}
	return kctlmsg.GroupLags.QueuedAPIWithCall(h.ReportWorkers, kctlmsg.GroupLagsResponse{Partial: true}, serve)
}
