package gossip

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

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
	// there, it dials again after rejoinInterval.
	refusalMemory = 3 * rejoinInterval
)

// dialMissing dials each address, and records those at which another cluster answers. It also dials
// the addresses that it recorded last time, so that they stay reported after this broker has met
// its own cluster. It returns a *ForeignClusterError if another cluster answered.
func (g *Gossip) dialMissing(ctx context.Context, addrs []string) (foreignErr error) {
	addrs = slices.AppendSeq(slices.Clone(addrs), maps.Keys(g.Strangers()))
	slices.Sort(addrs)
	foreignClusters := map[string]uuid.UUID{}
	for _, addr := range slices.Compact(addrs) {
		_, errs := g.join(ctx, addr)
		err := errors.Join(errs...)
		if foreign, ok := errors.AsType[*ForeignClusterError](err); ok {
			foreignClusters[addr], foreignErr = foreign.Other, err
		} else if err != nil {
			g.o.Logger.Debug("gossip: a missing broker cannot be reached", "err", err)
		}
	}
	g.foreignClusters.Store(&foreignClusters)
	return foreignErr
}

// Strangers returns the ids of the other clusters that answered when this broker last dialled its
// missing peers, by address.
func (g *Gossip) Strangers() map[string]uuid.UUID {
	if m := g.foreignClusters.Load(); m != nil {
		return *m
	}
	return nil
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
