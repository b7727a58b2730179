package kctlapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/retained"
	"github.com/karstlog/karst/internal/archive/backup/restore"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// deletedAPIs returns the routes for deleted topics. They wait for other brokers, so they do not use
// the workers of status requests. Their handlers check the permissions on the topics.
func (h *Handlers) deletedAPIs() []protocol.API {
	w, busy := h.MirrorWorkers, broker.ToKctlFailure(kctlmsg.ErrBusy)
	return []protocol.API{
		kctlmsg.ListDeletedTopics.QueuedAPIWithCall(w, kctlmsg.DeletedTopics{Failure: busy}, h.listDeleted),
		kctlmsg.UndeleteTopic.QueuedAPIWithCall(w, kctlmsg.UndeleteResponse{Failure: busy}, h.undelete),
		kctlmsg.PurgeDeletedTopics.QueuedAPIWithCall(w, kctlmsg.PurgeResponse{Failure: busy}, h.purge),
	}
}

func (h *Handlers) listDeleted(ctx context.Context, c *protocol.Call, q kctlmsg.ListDeletedTopicsRequest,
) kctlmsg.DeletedTopics {
	var a kctlmsg.DeletedTopics
	if len(h.o.Cluster.SupportedLevels().BrokersBelow(metadata.UndeleteLevel)) == 0 { // the grace period is not guaranteed during an upgrade
		a.GraceMs = h.o.Retained.GracePeriod().Milliseconds()
	}
	if q.GraceOnly {
		return a
	}
	if err := h.o.Quorum.Barrier(ctx); err != nil { // the topic may just have been deleted through another broker
		return kctlmsg.DeletedTopics{Failure: broker.ToKctlFailure(err)}
	}
	topics, silent := h.o.Retained.List(ctx, q.Topics)
	a.Unresponsive = reasonsOf(silent)
	who, now := h.o.Authorizer.Caller(c), h.o.Wall()
	for _, t := range topics {
		if who.MayDescribe(acl.Topic, t.Name) {
			a.Topics = append(a.Topics, kctlmsg.DeletedTopic{
				Name: t.Name, ID: t.ID.String(), Partitions: len(t.Logs), Replicas: t.ReplicationFactor,
				Bytes: t.Bytes(), DeletedMs: t.Deleted.UnixMilli(), ExpiresMs: now.Add(t.TimeUntilExpiry()).UnixMilli(),
				Incomplete: t.IncompletePartitions(),
			})
		}
	}
	return a
}

func reasonsOf(silent retained.BrokerErrors) (reasons []string) {
	for _, id := range silent.IDs() {
		reasons = append(reasons, silent[id].Error())
	}
	return reasons
}

func (h *Handlers) undelete(ctx context.Context, c *protocol.Call, q kctlmsg.UndeleteRequest) (a kctlmsg.UndeleteResponse) {
	who, name := h.o.Authorizer.Caller(c), cmp.Or(q.As, q.Topic.Name)
	err := who.AuthorizeUndelete(q)
	if err == nil {
		err = h.checkController()
	}
	switch {
	case err != nil:
	case q.Status:
		if r := h.o.Restores.Status(); r != nil && r.ID == q.ID && r.Topic == name {
			a.Status = r
		}
	case q.Topic.ID == "":
		err = &controller.RequestError{Reason: "the request has no topic id"}
	default:
		a.RestorePlan, err = h.o.Restores.Start(ctx, kctlmsg.RestoreRequest{
			ID: q.ID, Topic: q.Topic.Name, Deleted: q.Topic.ID, As: q.As, Partial: q.Partial, DryRun: q.DryRun,
		})
		visible := func(groups []string) []string {
			return slices.DeleteFunc(slices.Clone(groups), func(id string) bool { return !who.MayDescribe(acl.Group, id) })
		}
		a.Groups = visible(a.Groups)
		if stale, ok := errors.AsType[restore.StaleGroupsError](err); ok {
			err = restore.StaleGroupsError{Topic: stale.Topic, Groups: visible(stale.Groups)}
		}
		if err == nil && q.As != "" && who.MayDescribe(acl.Cluster, acl.ClusterResourceName) { // DescribeAcls needs the same permission
			a.NewReaders = h.o.Authorizer.PrincipalsGainingRead(q.Topic.Name, q.As)
		}
	}
	a.Failure = storeFailure(err)
	return a
}

func (h *Handlers) purge(ctx context.Context, c *protocol.Call, q kctlmsg.PurgeRequest) kctlmsg.PurgeResponse {
	if err := h.o.Quorum.Barrier(ctx); err != nil {
		return kctlmsg.PurgeResponse{Failure: broker.ToKctlFailure(err)}
	}
	topics, protects := map[uuid.UUID]string{}, controller.TopicProtectionOf(h.o.Cluster.ControllerView().ConfigLayers())
	for _, t := range q.Topics {
		if err := cmp.Or(h.o.Authorizer.Caller(c).AuthorizePurge(t, q.DryRun), protects.CheckDeletion(t.Name)); err != nil {
			return kctlmsg.PurgeResponse{Failure: broker.ToKctlFailure(err)}
		}
		id, err := uuid.Parse(t.ID)
		if err != nil || id.IsZero() {
			invalid := &controller.RequestError{Reason: fmt.Sprintf("%q is not a topic id", t.ID)}
			return kctlmsg.PurgeResponse{Failure: broker.ToKctlFailure(invalid)}
		}
		topics[id] = t.Name
	}
	if q.DryRun || len(topics) == 0 {
		return kctlmsg.PurgeResponse{}
	}
	return kctlmsg.PurgeResponse{Unresponsive: reasonsOf(h.o.Retained.Purge(ctx, topics))}
}
