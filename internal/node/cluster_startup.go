package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/node/clusterjoin"
	"github.com/karstlog/karst/internal/node/peerapi"
)

// isClustered reports whether this node is part of a multi-broker cluster, according to its
// settings or to the cluster record in its data directory.
func (n *Node) isClustered() (bool, error) {
	if n.o.Config.Cluster.Enabled {
		return true, nil
	}
	_, found, err := bootstrap.LoadMembership(n.o.FS, n.o.Config.Data)
	return found, err
}

// openCluster determines this node's id. A standalone node chooses it; a member gets it from its cluster.
func (n *Node) openCluster(ctx context.Context, parts *components) error {
	lock, err := n.lockData(ctx)
	if err != nil {
		return err
	}
	parts.onStop("data directory", lock.Close)
	some, err := n.isClustered()
	switch {
	case err != nil:
		return err
	case some:
		return n.openMember(ctx, parts)
	}
	return n.resolveNodeID()
}

// wasStandalone reports whether the data belongs to a standalone broker: it has a metadata log but
// no record of forming a cluster.
func (n *Node) wasStandalone(r bootstrap.Membership) (bool, error) {
	if n.o.InMemory || !r.ClusterID.IsZero() || r.Promise != nil {
		return false, nil
	}
	c := n.o.Config
	was, existing, err := quorum.ReadServerIdentity(n.raftDir())
	if existing && c.NodeID >= 0 && c.NodeID != int32(was.Broker) {
		return false, fmt.Errorf("%s belongs to standalone broker %d, but node.id is %d; keep the existing id. To "+
			"join another cluster instead, first move the data aside with `kctl cluster recover --forget-cluster`",
			c.Data, was.Broker, c.NodeID)
	}
	return existing, err
}

// openMember opens the ports for other brokers and finds this broker's cluster and id.
func (n *Node) openMember(ctx context.Context, parts *components) error {
	n.enterPhase("looking for the cluster")
	if err := n.openConsole(ctx, parts); err != nil { // /readyz reports what startup is waiting for
		return err
	}
	m, err := clusterjoin.Open(ctx, clusterjoin.Options{
		Config: n.o.Config, FS: n.o.FS, Incarnation: n.incarnation, Logger: n.log, Registry: n.registry, Certs: n.certs, OnWaiting: n.enterPhase,
		Start: func(name string, run func(context.Context) error) { parts.start(name, run, nil) }, Preauth: n.preauth,
		Failures: n.failures, Net: n.o.Net,
	})
	if err != nil {
		return err
	}
	n.member, n.peers = m, peerapi.Client{Link: m.Transport()}
	if alone, err := n.wasStandalone(m.StoredMembership()); alone || err != nil {
		return errors.Join(err, n.resolveNodeID())
	}
	if n.clusterID, n.id, err = m.JoinOrFormCluster(ctx); err != nil {
		return err
	}
	if r := m.StoredMembership(); r.Promise != nil && !r.HasSeenLog && n.o.Config.BootstrapError != nil {
		return fmt.Errorf("cannot form a new cluster with these settings: %w", n.o.Config.BootstrapError)
	}
	if err := n.rejectMultiBrokerImport(m.StoredMembership()); err != nil {
		return err
	}
	return m.AnnounceIdentity(ctx)
}

// newPool returns a new connection pool for calls to other brokers.
func (n *Node) newPool() *peerapi.ConnPool {
	if n.member == nil {
		return &peerapi.ConnPool{}
	}
	return &peerapi.ConnPool{Link: n.member.Transport()}
}

// IsRemovedError reports whether a node has stopped because it was removed from its cluster.
func IsRemovedError(err error) bool { return errors.As(err, new(*quorum.RemovedError)) }

// awaitMetadataLog starts the metadata log, and waits until this broker is a member of the Raft
// quorum and has applied all metadata that was committed before the call. The error may be a
// clusterjoin.StaleLogError.
func (n *Node) awaitMetadataLog(ctx context.Context, parts *components) error {
	if n.member.StoredMembership().HasSeenLog && !n.o.InMemory && quorum.RaftFilesMissing(n.raftDir()) {
		return clusterjoin.ErrLogMissing
	}
	if err := n.openQuorum(); err != nil {
		return err
	}
	q := n.quorum
	parts.start("metadata log", func(ctx context.Context) error { return n.member.RunQuorum(ctx, q) }, q.Close)
	if err := n.member.JoinQuorum(ctx, q); err != nil {
		return err
	}
	const reason = "waiting for a leader of the metadata log: a majority of the voters must be running and able to " +
		"reach each other. If their metadata is permanently lost, see `kctl cluster recover --help`"
	if err := n.member.WaitWithReason(ctx, reason, n.member.MetadataBarrier); err != nil {
		return fmt.Errorf("metadata log: %w", err)
	}
	return nil
}

// openClusterMetadata is openMetadata for a member of a cluster.
func (n *Node) openClusterMetadata(ctx context.Context, parts *components) error {
	before := len(parts.list)
	err := n.awaitMetadataLog(ctx, parts)
	if why, stale := errors.AsType[clusterjoin.StaleLogError](err); stale {
		err = n.rejoin(ctx, why, parts, before)
	}
	if err != nil {
		return err
	}
	if err := n.formCluster(ctx); err != nil {
		return err
	}
	return n.member.ConfirmIdentity(n.clusterID, n.id)
}

func (n *Node) raftDir() string { return filepath.Join(n.o.Config.Data, "raft") }
