package gossip

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/internal/uuid"
)

// Two clusters that meet in gossip were usually meant to be one, and clients that are given the
// addresses of both split their records between them. Gossip refuses the other cluster, and
// remembers the encounter for the health checks. The dialling broker remembers the address that it
// dialled, and the dialled broker remembers the member that it refused.

const (
	// maxForeignClusters bounds how many other clusters, and addresses of theirs, are remembered.
	maxForeignClusters = 64
	// refusalMemory is how long a refused member of another cluster is reported. If it is still
	// there, it dials again within ten seconds.
	refusalMemory = 30 * time.Second
)

// dialMissing dials each address, and records those at which another cluster answers. It also dials
// the addresses that it recorded last time, so that they stay reported after this broker has met
// its own cluster. It returns a *ForeignClusterError if another cluster answered.
func (g *Gossip) dialMissing(ctx context.Context, addrs []string) error {
	addrs = slices.AppendSeq(slices.Clone(addrs), maps.Keys(g.Strangers()))
	slices.Sort(addrs)
	addrs = slices.Compact(addrs)
	errs := make([]error, len(addrs))
	tasks.Each(maxDials, len(addrs), func(i int) { errs[i] = g.Redial(ctx, addrs[i]) })
	return cmp.Or(errs...)
}

// Redial dials the members behind an address that are not alive already. It fails only if another
// cluster answers, which Strangers then reports until that is no longer so.
func (g *Gossip) Redial(ctx context.Context, addr string) error {
	_, errs := g.join(ctx, addr, g.Members())
	err := errors.Join(errs...)
	if err != nil {
		g.o.Logger.Debug("gossip: a missing broker cannot be reached", "err", err)
	}
	g.strangers.Lock()
	defer g.strangers.Unlock()
	if foreign, ok := errors.AsType[*ForeignClusterError](err); ok {
		g.strangers.at[addr] = foreign.Other
		return err
	}
	delete(g.strangers.at, addr)
	return nil
}

// Strangers returns the ids of the other clusters that answered when this broker last dialled its
// missing peers, by address.
func (g *Gossip) Strangers() map[string]uuid.UUID {
	g.strangers.Lock()
	defer g.strangers.Unlock()
	return maps.Clone(g.strangers.at)
}

// Visitors returns the ids of other clusters that have recently dialled this broker and were
// refused, by the gossip address of their member. It leaves out the clusters that Strangers
// returns.
func (g *Gossip) Visitors(now time.Time) map[string]uuid.UUID {
	dialled := slices.Collect(maps.Values(g.Strangers()))
	found := map[string]uuid.UUID{}
	g.view.mu.Lock()
	defer g.view.mu.Unlock()
	for addr, r := range g.view.mu.refusals {
		if !r.expired(now) && !slices.Contains(dialled, r.cluster) {
			found[addr] = r.cluster
		}
	}
	return found
}

// foreignRefusal is the last refusal of a member of another cluster.
type foreignRefusal struct {
	cluster uuid.UUID
	at      time.Time
}

func (r foreignRefusal) expired(now time.Time) bool { return now.Sub(r.at) > refusalMemory }

func (v *memberTable) noteRefusalLocked(addr string, cluster uuid.UUID, now time.Time) {
	maps.DeleteFunc(v.mu.refusals, func(a string, r foreignRefusal) bool { return a == addr || r.expired(now) })
	if len(v.mu.refusals) < maxForeignClusters {
		v.mu.refusals[addr] = foreignRefusal{cluster, now}
	}
}
