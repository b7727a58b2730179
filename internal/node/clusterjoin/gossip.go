package clusterjoin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/node/configload"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/files"
)

// loadRecordAndGossip reads what the data directory stores about its cluster, and starts gossip.
func (m *Member) loadRecordAndGossip(ctx context.Context) error {
	c, t := m.o.Config, m.o.Config.Cluster
	keys, err := gossipKeys(t.GossipKeyFile)
	if err != nil {
		return fmt.Errorf("karst.gossip.key.file: %w", err)
	}
	m.keys.mu.gossip = keys
	logs := m.logOwner()
	own, err := m.wantedClusterID(logs)
	if err != nil {
		return err
	}
	r, err := bootstrap.OpenMembership(m.o.FS, c.Data)
	if err != nil {
		return err
	}
	host := configload.LocalHost()
	if err := host.CheckAdvertisedAddr(t, m.addr); err != nil {
		if t.BootstrapExpect > 1 && r.ClusterID.IsZero() && r.Promise == nil {
			return err
		}
		m.o.Logger.Warn(err.Error())
	}
	join := bootstrap.JoinOptions{
		Node: metadata.NoBroker, Expect: t.BootstrapExpect, Addr: m.addr, Bootstrap: t.Bootstrap || t.BootstrapExpect == 0 && len(t.Join) == 0,
		Rack: c.Rack,
	}
	if c.NodeID >= 0 {
		join.Node = metadata.BrokerID(c.NodeID)
	} else if logs != nil && r.ClusterID.IsZero() {
		join.Node = logs.Node
	}
	m.seeds = slices.DeleteFunc(slices.Clone(t.Join), func(addr string) bool {
		return addr == t.GossipAddr || addr == t.GossipAdvertise
	})
	m.gossip, err = gossip.New(gossip.Options{
		BindAddr: t.GossipAddr, ExtraHosts: c.ExtraHosts[t.GossipAddr], Advertise: host.AdvertisedGossipAddr(t, m.addr),
		Label: t.Name, Keys: keys, Logger: m.o.Logger, Registry: m.o.Registry, Missing: m.seedsIfMissing,
		Preauth: m.o.Preauth, Net: m.o.Net,
		Registered: func() bool {
			q := m.quorum.Load()
			if q == nil || r.HasSeenLog {
				return r.HasSeenLog
			}
			_, ok := q.Image().Broker(m.self.Load().Broker)
			return ok
		},
		Meta: gossip.MemberMeta{
			ClusterID: r.ClusterID, Broker: int32(gossipID(r, join)), Directory: r.Directory,
			ClusterAddr: m.addr, Expect: join.Expect,
		},
	})
	if err != nil {
		return err
	}
	m.gossip.OnChange(m.observeGossip)
	m.o.Start("gossip", m.gossip.Run)
	select {
	case <-m.gossip.PortOpened():
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	m.bootstrapper, err = bootstrap.New(bootstrap.Options{
		FS: m.o.FS, Dir: c.Data, Join: join, Seeds: m.seeds, Gossip: m.gossip, Peers: peers{m}, Logger: m.o.Logger, ClusterID: own,
		Logs: logs, Explain: m.withUnreachablePeers,
		OnWaiting: func(reason string) {
			if t.FromVoters {
				reason += " (taken from Kafka's quorum settings: " + strings.Join(t.Join, ",") + ")"
			}
			m.o.OnWaiting("looking for the cluster: " + reason)
		},
	})
	return err
}

// gossipID returns the broker id to announce in gossip: the id in the data directory, or else the
// wanted one.
func gossipID(r bootstrap.Membership, w bootstrap.JoinOptions) metadata.BrokerID {
	if !r.ClusterID.IsZero() || r.Promise != nil {
		return r.Node
	}
	return w.Node
}

// logOwner returns the owner of the first log directory that has one, or nil.
func (m *Member) logOwner() *bootstrap.LogDirOwner {
	dir, meta, ok := files.FirstDirWithNodeID(m.o.FS, m.o.Config.LogDirs)
	if !ok {
		return nil
	}
	cluster, _ := uuid.Parse(meta.ClusterID) // old versions of Kafka wrote none
	return &bootstrap.LogDirOwner{Dir: dir, ClusterID: cluster, Node: metadata.BrokerID(meta.NodeID)}
}

// wantedClusterID is the id for a new cluster: that of formatted or imported log directories, else karst.cluster.id, else zero.
func (m *Member) wantedClusterID(logs *bootstrap.LogDirOwner) (uuid.UUID, error) {
	if logs != nil && !logs.ClusterID.IsZero() {
		return logs.ClusterID, nil
	}
	if m.o.Config.ClusterID == "" {
		return uuid.UUID{}, nil
	}
	return uuid.Parse(m.o.Config.ClusterID)
}

// observeGossip handles what gossip reports about another broker's process.
func (m *Member) observeGossip(g gossip.Member, s gossip.MemberState) {
	if c := m.cluster.Load(); c != nil && g.Broker != gossip.NoBroker {
		c.ObserveGossip(metadata.BrokerID(g.Broker), g.Incarnation, s == gossip.MemberAlive)
	}
	m.o.Logger.Debug("gossip", "broker", g.Broker, "addr", g.ClusterAddr, "state", s.String())
}
