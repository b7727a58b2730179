package kctlapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/impair"
)

const gossipDialTimeout = time.Second

// closedGossipPorts lists the live brokers whose gossip port this broker cannot reach. It does not
// try those from which it is cut off anyway.
func (h *Handlers) closedGossipPorts(ctx context.Context) (ids []int32) {
	verdict, fresh := h.o.Cluster.Impairments()
	if h.o.Member == nil || !fresh {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, gossipDialTimeout)
	defer cancel()
	brokers := h.o.Quorum.Image().Brokers()
	closed := make([]bool, len(brokers))
	var wg sync.WaitGroup
	for i, b := range brokers {
		between := func(l impair.Link) bool { return l.A == min(b.ID, h.o.ID) && l.B == max(b.ID, h.o.ID) }
		if b.ID != h.o.ID && !b.Fenced && !slices.ContainsFunc(verdict.Links, between) {
			wg.Go(func() { closed[i] = !h.o.Member.Gossip().Reaches(ctx, int32(b.ID)) })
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
