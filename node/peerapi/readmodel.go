package peerapi

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/readmodel"
)

// ModelPeers connects the read model with the brokers that serve its calls, also during a rolling upgrade.
type ModelPeers struct {
	Pool    *Pool
	Support func() metadata.Support
}

// Peer implements readmodel.Options.Peer.
func (p ModelPeers) Peer(ctx context.Context, id metadata.BrokerID) (private.Requester, error) {
	if p.Pool.Link != nil && p.Support()[id] == metadata.UnknownLevel {
		Client{p.Pool.Link}.Measure(ctx, id, nil) // every release serves it, and the greeting reports the level
	}
	switch level := p.Support()[id]; {
	case level == metadata.UnknownLevel:
		return nil, errors.New("it cannot be reached")
	case level < readmodel.Level:
		return nil, readmodel.ErrOldRelease
	}
	return peer{p.Pool, id}, nil
}
