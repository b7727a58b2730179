package broker

import (
	"errors"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/protocol"
)

// leaderHint adds the current leader to a response when this broker is not the leader (KIP-951),
// which saves the client a Metadata request.
type leaderHint struct{ set *replica.Set }

// leader returns the leader hint for err, or nil if err is not a leadership error or the partition has no leader.
func (h leaderHint) leader(err error) *protocol.LeaderHint {
	if not, ok := errors.AsType[*replica.NotLeaderError](err); ok && not.Leader >= 0 {
		return &protocol.LeaderHint{ID: int32(not.Leader), Epoch: int32(not.Epoch)}
	}
	if fenced, ok := errors.AsType[*replica.FencedEpochError](err); ok && fenced.Leader >= 0 {
		return &protocol.LeaderHint{ID: int32(fenced.Leader), Epoch: int32(fenced.Current)}
	}
	return nil
}

// addEndpoint adds the leader's address on the client's listener, unless it is already listed.
func (h leaderHint) addEndpoint(to []protocol.Endpoint, l *protocol.LeaderHint, listener string) []protocol.Endpoint {
	if slices.ContainsFunc(to, func(e protocol.Endpoint) bool { return e.NodeID == l.ID }) {
		return to
	}
	b, ok := h.set.Image().Broker(metadata.BrokerID(l.ID))
	if !ok || b.Fenced {
		return to
	}
	for _, e := range b.Endpoints {
		if e.Name == listener {
			return append(to, protocol.Endpoint{NodeID: l.ID, Host: e.Host, Port: e.Port, Rack: b.Rack, HasRack: b.Rack != ""})
		}
	}
	return to
}
