package gossip

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Two clusters that meet in gossip were usually meant to be one, and clients that are given the
// addresses of both split their records between them. Gossip rejects the other cluster, and records
// the contact for the health checks. The dialling broker records the address that it dialled, and
// the dialled broker records the member that it rejected.

const (
	// maxForeignClusters bounds how many other clusters, and addresses of theirs, are remembered.
	maxForeignClusters = 64
	// rejectionTTL is how long a rejected member of another cluster is reported. If that member is
	// still running, it dials again within ten seconds.
	rejectionTTL = 30 * time.Second
)

// dialMissing dials each address, and records those at which another cluster responds. It also
// dials the addresses that it recorded last time, so that they are still reported after this broker
// has found its own cluster. It returns a *ForeignClusterError if another cluster responded.
func (g *Gossip) dialMissing(ctx context.Context, addrs []string) error {
	addrs = slices.AppendSeq(slices.Clone(addrs), maps.Keys(g.ForeignClusters()))
	slices.Sort(addrs)
	addrs = slices.Compact(addrs)
	errs := make([]error, len(addrs))
	tasks.RunParallel(maxDials, len(addrs), func(i int) { errs[i] = g.Redial(ctx, addrs[i]) })
	return cmp.Or(errs...)
}

// Redial dials the members behind an address that are not already known to be alive. It fails only
// if another cluster responds. ForeignClusters then reports that cluster for as long as it responds
// there.
func (g *Gossip) Redial(ctx context.Context, addr string) error {
	_, errs := g.join(ctx, addr, g.Members())
	err := errors.Join(errs...)
	if err != nil {
		g.o.Logger.Debug("gossip: a missing broker cannot be reached", "err", err)
	}
	g.foreignClusters.Lock()
	defer g.foreignClusters.Unlock()
	if foreign, ok := errors.AsType[*ForeignClusterError](err); ok {
		g.foreignClusters.at[addr] = foreign.Other
		return err
	}
	delete(g.foreignClusters.at, addr)
	return nil
}

// ForeignClusters returns the ids of the other clusters that responded when this broker last
// dialled its missing peers, by address.
func (g *Gossip) ForeignClusters() map[string]uuid.UUID {
	g.foreignClusters.Lock()
	defer g.foreignClusters.Unlock()
	return maps.Clone(g.foreignClusters.at)
}

// RejectedClusters returns the ids of other clusters that have recently dialled this broker and
// were rejected, by the gossip address of their member. It omits the clusters that ForeignClusters
// returns.
func (g *Gossip) RejectedClusters(now time.Time) map[string]uuid.UUID {
	dialled := slices.Collect(maps.Values(g.ForeignClusters()))
	found := map[string]uuid.UUID{}
	g.table.mu.Lock()
	defer g.table.mu.Unlock()
	for addr, r := range g.table.mu.rejections {
		if !r.expired(now) && !slices.Contains(dialled, r.cluster) {
			found[addr] = r.cluster
		}
	}
	return found
}

// foreignRejection records the last time that a member of another cluster was rejected.
type foreignRejection struct {
	cluster uuid.UUID
	at      time.Time
}

func (r foreignRejection) expired(now time.Time) bool { return now.Sub(r.at) > rejectionTTL }

func (v *memberTable) recordRejectionLocked(addr string, cluster uuid.UUID, now time.Time) {
	maps.DeleteFunc(v.mu.rejections, func(a string, r foreignRejection) bool { return a == addr || r.expired(now) })
	if len(v.mu.rejections) < maxForeignClusters {
		v.mu.rejections[addr] = foreignRejection{cluster, now}
	}
}
