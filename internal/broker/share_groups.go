package broker

import (
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/admin"
	"github.com/karstlog/karst/internal/group/share/delivery"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ShareGroupServices holds the components that serve share groups (KIP-932).
type ShareGroupServices struct {
	Store    *store.Store
	Delivery *delivery.Service
	Admin    *admin.Admin
}

// shareAPI holds the handlers of share groups. The handlers for offsets and state block their
// connection until they are done.
type shareAPI struct {
	*groupAPI
	maxBytes int // fetch.max.bytes
}

func (h *shareAPI) apis() []protocol.API {
	return []protocol.API{
		protocol.NewAPI(1, 1, h.shareGroupHeartbeat),
		protocol.NewAPI(1, 1, h.shareGroupDescribe),
		protocol.NewAPI(1, 2, h.shareFetch),
		protocol.NewAPI(1, 2, h.shareAcknowledge),
		protocol.NewAPI(0, 0, h.initializeShareState),
		protocol.NewAPI(0, 0, h.readShareState),
		protocol.NewAPI(0, 1, h.writeShareState),
		protocol.NewAPI(0, 0, h.deleteShareState),
		protocol.NewAPI(0, 1, h.summarizeShareState),
		protocol.NewAPI(0, 1, h.describeShareOffsets),
		protocol.NewAPI(0, 0, h.alterShareOffsets),
		protocol.NewAPI(0, 0, h.deleteShareOffsets),
	}
}

const (
	codeInvalidRecordState int16 = 121
	codeNoShareSession     int16 = 122
	codeShareSessionEpoch  int16 = 123
	codeFencedStateEpoch   int16 = 124
	codeShareSessionLimit  int16 = 133
)

// authorizeShareGroup checks the caller's permission on a group, and that the cluster serves share
// groups.
func (h *shareAPI) authorizeShareGroup(c *protocol.Call, op acl.Operation, id string, changes ...string) error {
	if err := h.authz.checkAppChange(c, op, acl.Group, id, changes...); err != nil {
		return err
	}
	if len(id) > maxName {
		return errNameTooLong
	}
	return nil
}

// deleteGroup deletes a group of any type. For a share group, it first deletes the delivery state
// of its partitions.
func (h *groupAPI) deleteGroup(c *protocol.Call, id string, done coordinator.ReplyFunc) {
	var kind group.Type
	switch err := h.groups.WithGroup(id, func(g *group.Group) { kind = g.Type() }); {
	case err != nil:
		h.ensureOffsetsTopic()
		done(nil, err)
	case kind == group.TypeShare:
		done(nil, h.share.Admin.DeleteGroup(c.Ctx(), id))
	default:
		h.sendToCoordinator(id, &group.DeleteRequest{}, done)
	}
}

// shareCoordinator is the broker that stores the state of a share partition.
func (h *groupAPI) shareCoordinator(key string) (metadata.BrokerID, error) {
	if err := checkShareKey(key); err != nil {
		return metadata.NoBroker, err
	}
	_, leader, err := h.share.Store.FindCoordinator(key)
	return leader, err
}

// stateRequest collects the operations of one request about share group state (API keys 83 to 87).
// Only outside tools send these requests; Karst's brokers use the cluster port instead.
type stateRequest struct {
	kind  share.OpKind
	group string
	ops   []share.Op
}

func (r *stateRequest) add(topic [16]byte, partition int32, args share.State) {
	key := share.Key{Group: r.group, Topic: topic, Partition: partition}
	r.ops = append(r.ops, share.Op{Kind: r.kind, Key: key, State: args})
}

// applyState runs the operations. Each call of next returns one result, in order.
func (h *shareAPI) applyState(c *protocol.Call, r stateRequest) (next func() (share.State, error)) {
	rejection := h.authz.checkCluster(c, acl.ClusterAction)
	switch {
	case rejection != nil:
	case r.group == "" || len(r.group) > maxName:
		rejection = fmt.Errorf("%w: the group id must be 1 to %d bytes long", errInvalidRequest, maxName)
	}
	im, errs := h.set.Image(), make([]error, len(r.ops))
	var valid []share.Op
	for i, op := range r.ops {
		t, ok := im.TopicByID(op.Key.Topic)
		switch {
		case rejection != nil:
			errs[i] = rejection
		case r.kind != share.OpDelete && (!ok || op.Key.Partition < 0 || int(op.Key.Partition) >= len(t.Partitions)):
			errs[i] = &replica.UnknownPartitionError{Topic: op.Key.Topic.String(), Partition: op.Key.Partition}
		default:
			valid = append(valid, op)
		}
	}
	results := h.share.Store.ApplyLocalOps(valid)
	return func() (share.State, error) {
		result := store.Result{Err: errs[0]}
		errs = errs[1:]
		if result.Err == nil {
			result, results = results[0], results[1:]
		}
		if result.Err != nil || result.State == nil {
			return share.State{Start: share.NoStartOffset, Complete: -1}, result.Err
		}
		return *result.State, nil
	}
}
