package kctlapi

import (
	"cmp"
	"context"
	"time"

	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// describeRejections lists all streaks of rejected requests, but with details only where the caller
// may see them.
func describeRejections(streaks []errorstats.Streak, who caller) (out []kctlmsg.ErrorStreak) {
	for _, s := range streaks {
		bare := kctlmsg.ErrorStreak{
			Request: s.Request, Error: s.Error, ByCluster: s.Class.IsClusterFault(), BeforeLogin: s.Request == errorstats.ConnectRequestName,
			Various: s.Various, Current: s.Current, Count: s.Count, ForMs: s.For.Milliseconds(), AgoMs: s.Ago.Milliseconds(),
			Handshake: s.Handshake, Fencing: s.IsFencing(),
		}
		r := bare
		r.Reason, r.Topic, r.Group, r.TxnID, r.Name = s.Reason, s.Topic, s.Group, s.TxnID, s.Name
		if s.BatchTooLarge {
			r.Cause = kctlmsg.CauseBatchTooLarge
		}
		for _, c := range s.Clients {
			r.Clients = append(r.Clients, describeClient(c))
		}
		addPermission(&r, s.MissingPermission)
		if !maySeeRejection(who, r) {
			r = bare
			r.Hidden = true
		}
		out = append(out, r)
	}
	return out
}

// describeDenials lists the denials whose names the caller may see.
func describeDenials(denials []errorstats.ACLDenial, who caller) (out []kctlmsg.ErrorStreak) {
	for _, d := range denials {
		r := kctlmsg.ErrorStreak{
			Request: d.Request, Count: d.Count, AgoMs: d.Ago.Milliseconds(), Clients: []kctlmsg.Client{describeClient(d.Caller)},
		}
		addPermission(&r, d.Permission)
		if maySeeRejection(who, r) {
			out = append(out, r)
		}
	}
	return out
}

// addPermission adds the permission that was denied, if any, and the name of its resource, which
// the response may have omitted.
func addPermission(r *kctlmsg.ErrorStreak, p errorstats.Permission) {
	if p.Operation == 0 {
		return
	}
	r.Lacks = &kctlmsg.Permission{Operation: p.Operation, ResourceType: p.ResourceType, DenyACL: p.DenyACL}
	switch acl.ResourceType(p.ResourceType) {
	case acl.Topic:
		r.Topic = p.Resource
	case acl.Group:
		r.Group = p.Resource
	case acl.TransactionalID:
		r.TxnID = p.Resource
	case acl.User:
		r.Name = p.Resource
	}
}

func maySeeRejection(who caller, r kctlmsg.ErrorStreak) bool {
	if r.RequiresDescribeConfigs() {
		return who.HasPermission(acl.DescribeConfigs, acl.Cluster, acl.ClusterResourceName)
	}
	sees := func(t acl.ResourceType, name string) bool { return name == "" || who.MayDescribe(t, name) }
	return sees(acl.Topic, r.Topic) && sees(acl.Group, r.Group) && sees(acl.TransactionalID, r.TxnID)
}

func describeClient(c errorstats.Caller) kctlmsg.Client {
	out := kctlmsg.Client{ClientID: c.ClientID, User: c.Principal}
	if c.Host.IsValid() {
		out.Host = c.Host.String()
	}
	return out
}

func (h *Handlers) describeWriters(_ context.Context, c *protocol.Call, q kctlmsg.ProducerStatsRequest) kctlmsg.ProducerStatsResponse {
	who := h.o.Authorizer.Caller(c)
	names := visibleTopics(h.o.Set.Image(), q.Topics, who)
	writers, partial := h.o.ErrorStats.Producers(func(id uuid.UUID) bool { return names[id] != "" })
	out, now := kctlmsg.ProducerStatsResponse{Partial: partial, OwnOnly: !who.MayDescribe(acl.Cluster, acl.ClusterResourceName)}, h.o.Wall()
	ago := func(t time.Time) int64 {
		if t.IsZero() {
			return -1
		}
		return max(0, now.Sub(t).Milliseconds())
	}
	for _, w := range writers {
		if out.OwnOnly && cmp.Or(w.Principal, protocol.AnonymousPrincipal) != c.Identity().Principal {
			continue
		}
		var acks *int16
		if !w.LastWrite.IsZero() {
			acks = new(w.Acks)
		}
		out.Producers = append(out.Producers, kctlmsg.ProducerStats{
			Client: describeClient(w.Caller), Topic: names[w.Topic], Records: w.Records, Bytes: w.Bytes,
			RecordRate: w.RecordRate, ByteRate: w.ByteRate, WroteAgoMs: ago(w.LastWrite),
			ErrorCount: w.ErrorCount, ErrorAgoMs: ago(w.LastErrorAt), Error: w.Error,
			Throttles: w.Throttles, ThrottledAgoMs: max(0, ago(w.LastThrottle)), Acks: acks,
		})
	}
	return out
}
