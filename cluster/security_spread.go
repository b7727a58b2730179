package cluster

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
	"github.com/karstlog/karst/protocol"
)

const (
	propagationTimeout      = time.Second // the longest that a slow broker delays the answer to a change
	propagationPollInterval = 3 * time.Millisecond
)

// API returns the cluster port's handler for wire.AppliedIndex, which reports the index of this
// broker's image.
func (s Security) API() protocol.API {
	return wire.AppliedIndex.Route(func(call *protocol.Call, _ *emptypb.Empty) {
		wire.AppliedIndex.Reply(call, wrapperspb.UInt64(s.admin.member.Image().Index()))
	})
}

// awaitPeers waits until the other live brokers have applied this broker's image, because the
// client's next request may reach any of them.
func (s Security) awaitPeers(ctx context.Context) {
	if s.admin.peers == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), propagationTimeout)
	defer cancel()
	im := s.admin.member.Image()
	var peers sync.WaitGroup
	for _, b := range im.Brokers() {
		if b.ID != s.admin.log.self && !b.Fenced {
			peers.Go(func() { s.awaitPeer(ctx, b.ID, im.Index()) })
		}
	}
	peers.Wait()
}

// awaitPeer waits until one broker has applied index. It polls, because a call that waited would
// delay the other calls on the same connection.
func (s Security) awaitPeer(ctx context.Context, id metadata.BrokerID, index uint64) {
	for {
		applied, err := wire.AppliedIndex.Call(ctx, s.admin.peers, id, &emptypb.Empty{})
		if err != nil || applied.GetValue() >= index || !tick.Sleep(ctx.Done(), propagationPollInterval) {
			return
		}
	}
}
