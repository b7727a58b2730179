package broker

import (
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

// FindCoordinator, key 10, versions 0-6. The first request for a group triggers the creation of
// __consumer_offsets and gets a retriable error.
// v1 transactions
// v4 batched keys (KIP-699)
// v6 share groups (KIP-932)

// The key types of a FindCoordinator request.
const (
	keyGroup = 0
	keyTxn   = 1
	keyShare = 2
)

func (h *groupAPI) findCoordinator(c *protocol.Call, req *kmsg.FindCoordinatorRequest) {
	if !checkNameLengths(c, req.CoordinatorKey) || !checkNameLengths(c, req.CoordinatorKeys...) {
		return
	}
	resp := req.ResponseKind().(*kmsg.FindCoordinatorResponse)
	if req.Version < 4 {
		k := h.locateCoordinator(c, req.CoordinatorType, req.CoordinatorKey)
		resp.ErrorCode, resp.ErrorMessage, resp.NodeID, resp.Host, resp.Port = k.ErrorCode, k.ErrorMessage, k.NodeID, k.Host, k.Port
		if k.ErrorCode == codeNone {
			none := "NONE"
			resp.ErrorMessage = &none
		}
		h.leaderless.replyOrDisconnect(c, resp, h.withholdsCoordinator(k))
		return
	}
	for _, key := range req.CoordinatorKeys {
		resp.Coordinators = append(resp.Coordinators, h.locateCoordinator(c, req.CoordinatorType, key))
	}
	h.leaderless.replyOrDisconnect(c, resp, slices.ContainsFunc(resp.Coordinators, h.withholdsCoordinator))
}

// withholdsCoordinator reports whether the result k has no coordinator or a possibly stale one
// because this broker is isolated. Another broker is then likely to know the coordinator.
func (h *groupAPI) withholdsCoordinator(k kmsg.FindCoordinatorResponseCoordinator) bool {
	return k.ErrorCode == codeOf(coordinator.ErrNotAvailable) && h.set.IsolatedFromController() || h.set.IsolatedWithoutLeadership()
}

func (h *groupAPI) locateCoordinator(c *protocol.Call, kind int8, key string) kmsg.FindCoordinatorResponseCoordinator {
	k := kmsg.NewFindCoordinatorResponseCoordinator()
	k.Key, k.NodeID, k.Port = key, -1, -1
	none := ""
	k.ErrorMessage = &none
	if err := h.authorizeLookup(c, kind, key); err != nil {
		k.ErrorCode, k.ErrorMessage = responseCode(c, err), errorMessage(err)
		return k
	}
	id, at, err := h.coordinatorOf(c.Conn().Listener, kind, key)
	if err != nil {
		k.ErrorCode, k.ErrorMessage = responseCode(c, err), errorMessage(err)
		return k
	}
	k.NodeID, k.Host, k.Port = int32(id), at.Host, at.Port
	return k
}

func (h *groupAPI) authorizeLookup(c *protocol.Call, kind int8, key string) error {
	switch kind {
	case keyGroup:
		return h.authz.check(c, acl.Describe, acl.Group, key)
	case keyTxn:
		return h.authz.check(c, acl.Describe, acl.TransactionalID, key)
	}
	return h.authz.checkCluster(c, acl.ClusterAction)
}

func (h *groupAPI) coordinatorOf(listener string, kind int8, key string) (metadata.BrokerID, metadata.Endpoint, error) {
	switch kind {
	case keyGroup:
	case keyTxn:
		return h.txnCoordinator(listener)
	case keyShare:
		leader, err := h.shareCoordinator(key)
		if err != nil {
			return -1, metadata.Endpoint{}, err
		}
		return coordinatorEndpoint(h.set.Image(), leader, listener)
	default:
		return -1, metadata.Endpoint{}, errInvalidRequest
	}
	// Use the metadata image that the local replicas have applied, so that this broker names itself
	// as coordinator only once it accepts the group's requests.
	im := h.set.Image()
	t, ok := im.Topic(coordinator.OffsetsTopic)
	if !ok {
		h.ensureOffsetsTopic()
		return -1, metadata.Endpoint{}, coordinator.ErrNotAvailable
	}
	partition := group.PartitionFor(key, int32(len(t.Partitions)))
	if h.set.LeadershipExpired(t.ID, partition) {
		return -1, metadata.Endpoint{}, coordinator.ErrNotAvailable
	}
	return coordinatorEndpoint(im, t.Partitions[partition].Leader, listener)
}

func coordinatorEndpoint(im *metadata.Image, leader metadata.BrokerID, listener string) (metadata.BrokerID, metadata.Endpoint, error) {
	b, ok := im.Broker(leader)
	if !ok {
		return -1, metadata.Endpoint{}, coordinator.ErrNotAvailable
	}
	at, ok := endpoint(b, listener)
	if !ok {
		return -1, metadata.Endpoint{}, coordinator.ErrNotAvailable
	}
	return leader, at, nil
}

// txnCoordinator returns the leader of the metadata log, which coordinates every transactional id.
func (h *groupAPI) txnCoordinator(listener string) (metadata.BrokerID, metadata.Endpoint, error) {
	none := metadata.Endpoint{}
	leader, ok := h.admin.Leader()
	if !ok {
		return -1, none, errNoTxnCoordinator
	}
	b, ok := h.set.Image().Broker(leader)
	if !ok || b.Fenced {
		return -1, none, errNoTxnCoordinator
	}
	at, ok := endpoint(b, listener)
	if !ok {
		return -1, none, errNoTxnCoordinator
	}
	return leader, at, nil
}

// checkShareKey returns an error unless a key has the form group:topicId:partition.
func checkShareKey(key string) error {
	i := strings.LastIndexByte(key, ':')
	if i < 0 {
		return errShareKey
	}
	rest, partition := key[:i], key[i+1:]
	j := strings.LastIndexByte(rest, ':')
	if j <= 0 {
		return errShareKey
	}
	if _, err := uuid.Parse(rest[j+1:]); err != nil {
		return errShareKey
	}
	if _, err := strconv.ParseInt(partition, 10, 32); err != nil {
		return errShareKey
	}
	return nil
}
