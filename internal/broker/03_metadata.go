package broker

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// Metadata, key 3, versions 0-13. The response is built from the metadata image that this broker
// has applied.
// v0 an empty topic list means all topics
// v1 controller, rack, internal topics; null means all topics
// v2 cluster id
// v4 auto-creation can be disabled
// v5 offline replicas
// v7 leader epoch
// v8 authorized operations (KIP-430)
// v10 topic ids (KIP-516)
// v12 topics by id
// v13 top-level error
func (a *adminAPI) metadata(c *protocol.Call, req *kmsg.MetadataRequest) {
	im := a.set.Image()
	resp := req.ResponseKind().(*kmsg.MetadataResponse)
	clusterID := im.ClusterID().String()
	resp.ClusterID = &clusterID
	resp.ControllerID = a.controllerID()
	resp.AuthorizedOperations = a.authz.authorizedOperations(c, req.IncludeClusterAuthorizedOperations, acl.Cluster,
		acl.ClusterResourceName)
	for _, b := range im.Brokers() {
		if e, ok := endpoint(b, c.Conn().Listener); ok && !b.Fenced {
			rb := kmsg.NewMetadataResponseBroker()
			rb.NodeID, rb.Host, rb.Port, rb.Rack = int32(b.ID), e.Host, e.Port, nilIfEmpty(b.Rack)
			resp.Brokers = append(resp.Brokers, rb)
		}
	}
	all := req.Topics == nil || c.Version() == 0 && len(req.Topics) == 0
	switch {
	case all:
		for t := range im.Topics() {
			if a.authz.allows(c, acl.Describe, acl.Topic, t.Name) {
				operations := a.authz.authorizedOperations(c, req.IncludeTopicAuthorizedOperations, acl.Topic, t.Name)
				resp.Topics = append(resp.Topics, topicMetadata(im, t, operations))
			}
		}
	case usesTopicIDBeforeV12(req):
		for _, t := range req.Topics {
			resp.Topics = append(resp.Topics, unknownTopic(t.Topic, t.TopicID, codeInvalidRequest))
		}
	default:
		resp.Topics = a.requestedTopics(c, im, req)
	}
	outdated := a.set.IsolatedWithoutLeadership() && hasPartitions(resp.Topics)
	a.leaderless.replyOrDisconnect(c, resp, hideExpiredLeaderships(a.set, a.id, resp.Topics) || outdated)
}

// usesTopicIDBeforeV12 reports a lookup by topic id in version 10 or 11, which have the field but
// do not support it (KAFKA-10774).
func usesTopicIDBeforeV12(req *kmsg.MetadataRequest) bool {
	if req.Version > 11 {
		return false
	}
	for _, t := range req.Topics {
		if t.Topic == nil || t.TopicID != [16]byte{} {
			return true
		}
	}
	return false
}

// requestedTopics describes the topics that the request names, each once.
func (a *adminAPI) requestedTopics(
	c *protocol.Call, im *metadata.Image, req *kmsg.MetadataRequest,
) []kmsg.MetadataResponseTopic {
	out := []kmsg.MetadataResponseTopic{}
	type wanted struct {
		name string
		id   uuid.UUID
	}
	seen := make(map[wanted]struct{}, len(req.Topics))
	var create []string
	for _, r := range req.Topics {
		w := wanted{id: r.TopicID}
		if r.Topic != nil && w.id.IsZero() {
			w.name = *r.Topic
		}
		if _, twice := seen[w]; twice {
			continue
		}
		seen[w] = struct{}{}
		var t kmsg.MetadataResponseTopic
		switch {
		case !w.id.IsZero():
			t = a.topicByID(c, im, req, w.id)
		case r.Topic == nil:
			t = unknownTopic(nil, w.id, responseCode(c, errNoTopicName))
		default:
			t = a.topicByName(c, im, req, w.name)
			if t.ErrorCode == codeUnknownTopic && a.mayAutoCreateTopics(req) &&
				a.quotas.chargeAutoCreate(c, a.admin.ControllerView().Defaults.NumPartitions) {
				create = append(create, w.name)
			}
		}
		out = append(out, t)
	}
	if i := slices.Index(create, metadata.OffsetsTopic); i >= 0 { // that topic has its own default settings
		create = slices.Delete(create, i, i+1)
		EnsureOffsetsTopic(a.admin, a.groups)
	}
	if create = slices.DeleteFunc(create, metadata.IsInternal); len(create) > 0 {
		a.admin.AutoCreateTopics(create, a.events.onAutoCreate(c))
	}
	return out
}

func (a *adminAPI) topicByID(c *protocol.Call, im *metadata.Image, req *kmsg.MetadataRequest, id uuid.UUID) kmsg.MetadataResponseTopic {
	t, ok := im.TopicByID(id)
	if !ok {
		return unknownTopic(nil, id, codeUnknownTopicID)
	}
	out := a.topicByName(c, im, req, t.Name)
	if out.ErrorCode != codeNone {
		return unknownTopic(nil, id, out.ErrorCode)
	}
	return out
}

// topicByName describes one topic. If the topic is missing and the request would create it, the
// caller needs the permission to create it.
func (a *adminAPI) topicByName(c *protocol.Call, im *metadata.Image, req *kmsg.MetadataRequest, name string) kmsg.MetadataResponseTopic {
	t, exists := im.Topic(name)
	code := codeUnknownTopic
	switch denied := a.authz.check(c, acl.Describe, acl.Topic, name); {
	case denied != nil:
		code = topicResponseCode(c, name, denied)
	case exists:
		return topicMetadata(im, t, a.authz.authorizedOperations(c, req.IncludeTopicAuthorizedOperations, acl.Topic, name))
	case metadata.CheckTopicName(name) != nil:
		code = codeInvalidTopic
	case a.mayAutoCreateTopics(req):
		err := a.authz.checkCreateTopic(c, name, "auto-creation")
		if err == nil { // the topic is created in the background, where no client would see this error
			_, err = a.admin.ControllerView().ApplyTopicPolicy(controller.DefaultTopic(name))
		}
		code = cmp.Or(topicResponseCode(c, name, err), code)
	}
	return unknownTopic(&name, uuid.UUID{}, code)
}

// mayAutoCreateTopics reports whether missing topics may be auto-created. Clients cannot opt out
// before version 4.
func (a *adminAPI) mayAutoCreateTopics(req *kmsg.MetadataRequest) bool {
	return a.autoCreate && (req.Version < 4 || req.AllowAutoTopicCreation)
}

func unknownTopic(name *string, id uuid.UUID, code int16) kmsg.MetadataResponseTopic {
	t := kmsg.NewMetadataResponseTopic()
	t.ErrorCode, t.Topic, t.TopicID = code, name, id
	if name != nil {
		t.IsInternal = metadata.IsInternal(*name)
	}
	return t
}

func topicMetadata(im *metadata.Image, t *metadata.Topic, operations int32) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	name := t.Name
	out.Topic, out.TopicID, out.IsInternal = &name, t.ID, metadata.IsInternal(t.Name)
	out.AuthorizedOperations = operations
	out.Partitions = make([]kmsg.MetadataResponseTopicPartition, len(t.Partitions))
	const replicaOrders = 6 // three replicas have six possible orders
	for i := range t.Partitions {
		p, rp := &t.Partitions[i], &out.Partitions[i]
		rp.Partition, rp.Leader, rp.LeaderEpoch = int32(i), int32(p.Leader), int32(p.LeaderEpoch)
		like := i - 1
		for like >= max(0, i-replicaOrders) && !sameReplicaLists(p, &t.Partitions[like]) {
			like--
		}
		if like >= max(0, i-replicaOrders) {
			q := &out.Partitions[like]
			rp.Replicas, rp.ISR, rp.OfflineReplicas = q.Replicas, q.ISR, q.OfflineReplicas
		} else {
			rp.Replicas, rp.ISR, rp.OfflineReplicas = ids(p.Replicas), reportedISR(im, *p), offlineReplicas(im, *p)
		}
		if p.Leader == metadata.NoBroker {
			rp.ErrorCode = codeLeaderNotAvailable
		}
	}
	return out
}

func sameReplicaLists(a, b *metadata.Partition) bool {
	return slices.Equal(a.Replicas, b.Replicas) && slices.Equal(a.ISR, b.ISR)
}
