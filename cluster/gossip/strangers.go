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
// addresses of both split their records between them. Gossip refuses the other cluster, and keeps
// the fact for the health checks: the broker that dials knows the address at which it looked, and
// the broker that is dialled knows whom it has refused.

const (
	// maxForeignClusters bounds what is remembered of other clusters.
	maxForeignClusters = 64
	// refusalMemory is how long a refusal counts. A stranger dials again after rejoinInterval.
	refusalMemory = 3 * rejoinInterval
)

// dialMissing dials each address and records the strangers. It dials the last strangers too, so
// that they stay reported after this broker has met its own cluster. It returns a
// *ForeignClusterError if there is one.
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

// Strangers are the ids of other clusters that answered when the missing brokers were last dialled,
// by address.
func (g *Gossip) Strangers() map[string]uuid.UUID {
	if m := g.foreignClusters.Load(); m != nil {
		return *m
	}
	return nil
}

// Visitors are the ids of further clusters whose gossip was refused lately, by the gossip address
// of a member. It leaves out the clusters of Strangers.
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

// refused is the last refusal of a member of another cluster.
type refused struct {
	cluster uuid.UUID
	at      time.Time
}

func (r refused) expired(now time.Time) bool { return now.Sub(r.at) > refusalMemory }

func (v *view) noteRefusalLocked(addr string, cluster uuid.UUID, now time.Time) {
	maps.DeleteFunc(v.mu.refusals, func(a string, r refused) bool { return a == addr || r.expired(now) })
	if len(v.mu.refusals) < maxForeignClusters {
		v.mu.refusals[addr] = refused{cluster, now}
	}
}
