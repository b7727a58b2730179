package kctlapi

import (
	"context"
	"sync"
)

// closedGossipPorts lists the live brokers whose gossip port this broker cannot reach. It does not
// try those from which it is cut off anyway.
func (h *Handlers) closedGossipPorts(ctx context.Context) (ids []int32) {
	result, fresh := h.o.Cluster.Impairments()
	if h.o.Member == nil || !fresh {
		return nil
	}
	brokers := h.o.Quorum.Image().Brokers()
	closed := make([]bool, len(brokers))
	var wg sync.WaitGroup
	for i, b := range brokers {
		if _, bad := result.Link(b.ID, h.o.ID); !bad && b.ID != h.o.ID && !b.Fenced {
			wg.Go(func() { closed[i] = !h.o.Member.Gossip().CanReach(ctx, int32(b.ID)) })
		}
	}
	wg.Wait()
	for i, b := range brokers {
		if closed[i] {
			ids = append(ids, int32(b.ID))
		}
	}
	return ids
}
