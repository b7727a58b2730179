package node

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive/backup"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/node/peerapi"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage"
)

// A stopping broker checks this many times, at this interval, whether the metadata log has a
// leader. An election takes less time.
const (
	leaderlessChecks        = 10
	leaderlessCheckInterval = 100 * time.Millisecond
)

// openMembership builds this node's cluster membership. The partitions are built later, so it reaches them through
// callbacks.
func (n *Node) openMembership(synced durability.SyncedTopics) error {
	start := n.dirs.BrokerRunHistory()
	o := cluster.Options{
		Quorum: n.quorum, BrokerID: n.id, ClusterID: n.clusterID, Config: n.o.Config, Static: n.o.Static, Logger: n.log, Registry: n.registry,
		Startup: cluster.StartupInfo{
			Incarnation: start.Incarnation, StartupIDs: start.KnownRuns, IntactSince: start.IntactSince, Synced: synced,
		},
		Completeness: n.logCompleteness, CannotWrite: n.cannotWrite,
		MissingRecords: func() bool { return n.set.FoundIncompleteLogs() },
		Failures:       n.failures,
		ConfirmStartup: n.confirmStart,
		LogEnd:         func(topic uuid.UUID, p int32) (controller.LogEnd, bool) { return n.set.LogEnd(topic, p) },
		MarkBehind:     func(topic uuid.UUID, p int32) error { return n.set.MarkElectedOutOfSync(topic, p) },
		PeerDefaults:   n.expiry.PeerDefaults, WrongClocks: n.expiry.WrongClocks,
		MeasureSync: n.measureSyncLatency, SyncOverdue: n.syncOverdue,
		Load:         func() impairment.BrokerLoad { return replica.BytesHandled(n.set) },
		AwaitApplied: func(ctx context.Context, index uint64) error { return n.set.WaitApplied(ctx, index) },
	}
	if n.member != nil {
		o.Peers = n.member.Transport()
		pool := n.newPool()
		o.HandOver = func(ctx context.Context, leader metadata.BrokerID, handovers []controller.Handover,
			optional bool,
		) ([]int, error) {
			if leader == n.id {
				return n.set.HandOver(ctx, handovers, optional), nil
			}
			return peerapi.Client{Link: pool}.HandOver(ctx, leader, handovers, optional)
		}
	}
	var err error
	n.cluster, err = cluster.New(o)
	return err
}

func (n *Node) syncOverdue() bool {
	for _, overdue := range n.dirs.SyncsOverdue() {
		if overdue > 0 {
			return true
		}
	}
	return false
}

func (n *Node) logCompleteness() metadata.LogCompleteness {
	s := n.dirs.BrokerRunHistory()
	if len(s.SuspectedLosses) > 0 {
		n.log.Warn("partition logs on this broker may be incomplete; its replicas will rejoin the ISR after catching up",
			"cause", s.SuspectedLosses[0])
	}
	return completenessOf(s)
}

// completenessOf returns the evidence that the recovered logs are complete. The page cache survives
// a killed process but not a power loss. If data loss is suspected in any log, the broker leaves
// all ISRs and rejoins them after catching up.
func completenessOf(s storage.BrokerRunHistory) metadata.LogCompleteness {
	switch {
	case len(s.SuspectedLosses) > 0:
		return metadata.LogCompletenessUnknown
	case s.Clean || s.SameBoot:
		return metadata.LogCompletenessFull
	}
	return metadata.LogCompletenessSynced
}

// cannotWrite reports whether a log directory is full or stalled. An offline directory does not
// count, because its replicas leave their ISRs anyway.
func (n *Node) cannotWrite() bool {
	return slices.ContainsFunc(n.dirs.Problems(), func(p storage.DirProblem) bool { return p.Kind != storage.DirProblemOffline })
}

func (n *Node) confirmStart() error {
	since, _ := n.cluster.LogsIntactSince()
	if err := n.dirs.SaveBrokerRegistration(since); err != nil {
		return err
	}
	return n.dirs.ClearSuspectedLosses()
}

func (n *Node) replicaOptions() replica.Options {
	o := replica.Options{
		BrokerID: n.id, Dirs: n.dirs, Static: n.o.Static, PeerDefaults: n.expiry.PeerDefaults,
		Subscribe: func() replica.Subscription { return n.quorum.Subscribe() }, Logger: n.log, Registry: n.registry,
		Failures:    n.failures,
		Incarnation: n.cluster.Incarnation, RemovedReplicas: n.removedReplicas, CountLoss: n.cluster.CountDataLoss,
		AlterIngests: func(ctx context.Context, c metadata.AlterIngest) error {
			return n.quorum.ProposeEach(ctx, []metadata.Command{c})[0]
		},
	}
	n.archive.configure(&o)
	f := n.o.Config.ReplicaFetch
	o.MaxLag, o.RackAware = f.MaxLag, f.RackAware
	o.Fetch = replica.FetchSettings{
		MaxWait: f.MaxWait, MinBytes: f.MinBytes, MaxBytes: f.MaxBytes, MaxResponseBytes: f.MaxResponseBytes,
		MaxBackoff: f.Backoff, Timeout: f.Timeout,
	}
	if n.member == nil {
		return o
	}
	o.Dial = func(ctx context.Context, to metadata.BrokerID) (net.Conn, error) {
		return n.member.Transport().Dial(ctx, to, transport.KafkaStream)
	}
	o.ChangeISR = func(ctx context.Context, changes []controller.ISRChange) []error {
		return n.cluster.ChangeISR(ctx, changes)
	}
	o.Resign = func(ctx context.Context, of []controller.TopicPartition) error { return n.cluster.Resign(ctx, of) }
	o.LeaveISR, o.TakeOver, o.Impaired = n.cluster.LeaveISR, n.cluster.TakeOver, n.cluster.ImpairmentState
	o.LeaderChecksum = n.peers.Checksum
	logs := peerapi.ReplicaClient{Pool: n.newPool()}
	o.CheckStrayCoverage, o.SampleOf, o.FormerLogEndOf = peerapi.Client{Link: logs.Pool}.CheckStrayCoverage, logs.Sample, logs.FormerLogEnd
	o.Lease = n.cluster.Lease()
	return o
}

// serveBrokers serves the requests of the other brokers, and admits new ones to the cluster.
func (n *Node) serveBrokers(parts *components) error {
	peers := peerapi.NewServer(n.set, n.groups, n.txns)
	parts.start("inter-broker requests", peers.Run, nil)
	c := n.startupSettings().Storage
	tables := replica.NewCompactedLogComparer(n.set, replica.CompactedLogComparerOptions{
		Send: n.peers.CompactedChecksum, Interval: c.ScrubInterval, BytesPerSecond: c.ScrubBytesPerSecond,
	})
	parts.start("compacted log comparison", tables.Run, nil)
	apis := append(n.cluster.APIs(), wire.ProposeHandler(n.quorum), n.share.Store.PeerAPI(), n.share.Delivery.DeadLetterAPI())
	apis = append(apis, n.cluster.Security().AppliedIndexAPI(), n.cluster.Security().RevocationAPI(n.server.CloseRevokedConns))
	apis = append(apis, peerapi.LogCompareAPI(n.set, tables), n.mirrors.API(), n.mirrors.metaSync.API(), n.restores.API())
	apis = append(apis, n.retained.API())
	if n.archive.store != nil {
		apis = append(apis, n.archive.backups.API())
	} else {
		apis = append(apis, backup.HandlerWithoutObjectStore())
	}
	apis = append(apis, peers.APIs()...)
	apis = append(apis, n.notify.PeerAPI(), n.events.PeerAPI(), n.expiry.PeerAPI())
	apis = append(apis, n.schemas.PeerAPIs()...)
	apis = append(apis, n.model.PeerAPIs()...)
	apis = append(apis, broker.InternalAPIs(broker.InternalOptions{Set: n.set})...)
	s, err := protocol.NewServer(protocol.ServerOptions{
		APIs: apis, NodeID: int32(n.id), ClusterID: n.ClusterID, Internal: true, Logger: n.log, Registry: n.registry, Poison: n.o.PoisonBuffers,
		Listeners: []protocol.ListenerOptions{
			{Name: "CLUSTER", Listener: n.member.Transport().Listener(transport.KafkaStream), Unlimited: true},
		},
		MaxFrameBytes: int(n.o.Config.Network.MaxRequestBytes), Memory: n.server.MemoryBudget(),
	})
	if err != nil {
		return err
	}
	parts.start("brokers", s.Run, nil)
	return n.member.Serve(n.cluster)
}

// transferLeaderships transfers this broker's leaderships to other brokers while it still serves
// clients. It stops trying if the metadata log has no leader, as when the other brokers stopped
// first.
func (n *Node) transferLeaderships() {
	if n.member == nil {
		return
	}
	n.enterPhase("transferring leadership before shutdown")
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var watch sync.WaitGroup
	watch.Go(func() {
		for lost := 0; lost < leaderlessChecks && ctx.Err() == nil; lost++ {
			if _, known := n.quorum.Leader(); known {
				lost = 0
			}
			timeutil.Sleep(ctx.Done(), leaderlessCheckInterval)
		}
		cancel()
	})
	n.cluster.ControlledShutdown(ctx)
	cancel()
	watch.Wait()
}

// deregister notifies the other brokers that this broker has closed its partitions, so that none of
// them waits for it.
func (n *Node) deregister() error {
	n.cluster.Deregister(context.Background())
	n.member.Gossip().Leave()
	return nil
}
