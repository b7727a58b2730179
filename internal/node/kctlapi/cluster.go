package kctlapi

import (
	"context"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
	"github.com/karstlog/karst/internal/clusterview"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	quorumTimeout = time.Second // for the leader to describe its followers
	notKnownIndex = -1
)

// describeCluster returns this broker's view of the cluster, even without a controller.
func (h *Handlers) describeCluster(ctx context.Context, call *protocol.Call, _ kctlmsg.EmptyRequest) kctlmsg.Cluster {
	im, stats := h.o.Quorum.Image(), h.o.Quorum.Stats()
	leader, known := h.o.Quorum.Leader()
	if !known {
		leader = metadata.NoBroker
	}
	c := kctlmsg.Cluster{
		ClusterID: im.ClusterID().String(), Name: h.o.Name, RespondingBroker: int32(h.o.ID), Controller: int32(leader), Term: stats.Term,
		Commit: stats.CommitIndex, Applied: im.Index(), ContactMs: stats.LastContact.Milliseconds(),
	}
	c.Servers = h.servers(ctx, leader)
	c.Partitions, c.Mirrors = h.countPartitions(im), metadata.MirrorsOf(im).Len()
	loads := loadsOf(im)
	for _, b := range im.Brokers() {
		described, load := h.describeBroker(b, call.Conn().Listener, c.Servers), loads[b.ID]
		described.Leaders, described.Replicas, described.OutOfSync = load.leaders, load.replicas, load.outOfSync
		if b.Fenced && loads[metadata.NoBroker].leaders > 0 { // only leaderless partitions wait for a broker
			described.LeaderlessPartitions, described.LeaderlessTopics = controller.View{Image: im}.PartitionsAwaitingBroker(b.ID)
		}
		c.Brokers = append(c.Brokers, described)
	}
	hideWaitingTopics(&c, h.o.Authorizer.Caller(call))
	return c
}

// servers lists the quorum's servers. Their progress comes from the leader and is unknown without one.
func (h *Handlers) servers(ctx context.Context, leader metadata.BrokerID) []kctlmsg.RaftServer {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	var out []kctlmsg.RaftServer
	info, err := h.o.Cluster.DescribeQuorum(ctx)
	if err != nil {
		list, _ := h.o.Quorum.Servers()
		for _, s := range list {
			out = append(out, h.describeServer(s, leader, notKnownIndex, 0, -1))
		}
		return out
	}
	for _, s := range info.Servers {
		contact := s.Contact.Milliseconds()
		if s.Broker == leader {
			contact = 0
		}
		out = append(out, h.describeServer(s.Server, leader, int64(s.LogEnd), info.CommitIndex, contact))
	}
	return out
}

func (h *Handlers) describeServer(s quorum.Server, leader metadata.BrokerID, match int64, commit uint64, contact int64) kctlmsg.RaftServer {
	out := kctlmsg.RaftServer{
		ID: s.ID, Broker: int32(s.Broker), Voter: s.Suffrage == quorum.Voter, Leader: s.Broker == leader, Match: match, Lag: notKnownIndex, ContactMs: contact,
	}
	if match >= 0 {
		out.Lag = max(0, int64(commit)-match)
	}
	if b, ok := h.o.Quorum.Image().Broker(s.Broker); ok {
		out.Addr = b.ClusterAddr
	}
	return out
}

func (h *Handlers) describeBroker(b *metadata.Broker, listener string, servers []kctlmsg.RaftServer) kctlmsg.Broker {
	out := kctlmsg.Broker{ID: int32(b.ID), Rack: b.Rack, State: "alive", Gossip: "not seen", ClusterAddr: b.ClusterAddr}
	for _, e := range b.Endpoints {
		if out.Addr == "" || e.Name == listener { // prefer the caller's listener, as Metadata does
			out.Addr = net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port)))
		}
	}
	switch {
	case b.Fenced:
		out.State, out.FencedMs = "fenced", h.o.Cluster.FencedFor(b.ID).Milliseconds()
	case b.Draining:
		out.State = "draining"
	}
	if b.ID == h.o.ID {
		out.Gossip = "alive"
	} else if h.o.Member != nil {
		if _, ok := h.o.Member.Gossip().FindBroker(int32(b.ID)); ok {
			out.Gossip = "alive"
		}
	}
	for _, s := range servers {
		switch {
		case s.Broker != out.ID:
		case s.Leader:
			out.Raft = "leader"
		case s.Voter:
			out.Raft = "voter"
		default:
			out.Raft = "nonvoter"
		}
	}
	return out
}

// brokerLoad counts the partitions of one broker.
type brokerLoad struct{ leaders, replicas, outOfSync int }

// loadsOf counts the partitions of all brokers in a single pass. Leaderless partitions count as led
// by metadata.NoBroker.
func loadsOf(im *metadata.Image) map[metadata.BrokerID]brokerLoad {
	loads := map[metadata.BrokerID]brokerLoad{}
	for t := range im.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			leader := loads[p.Leader]
			leader.leaders++
			loads[p.Leader] = leader
			for _, id := range p.Replicas {
				load := loads[id]
				load.replicas++
				if !slices.Contains(p.ISR, id) {
					load.outOfSync++
				}
				loads[id] = load
			}
		}
	}
	return loads
}

func (h *Handlers) countPartitions(im *metadata.Image) kctlmsg.PartitionCounts {
	var n metadata.PartitionCounts
	for t := range im.Topics() {
		need := 1 // parsing is slow, so only for a topic with an under-replicated partition
		if slices.ContainsFunc(t.Partitions, func(p metadata.Partition) bool { return len(p.ISR) < len(p.Replicas) }) {
			if c, err := config.ParseTopic(h.o.Set.ConfigLayers(im, t.Name)); err == nil {
				need = int(c.Replication.MinInsyncReplicas)
			}
		}
		for i := range t.Partitions {
			n.Add(&t.Partitions[i], need)
		}
	}
	return kctlmsg.PartitionCounts{
		Total: n.Partitions, Leaderless: n.Leaderless, UnderReplicated: n.UnderReplicated, UnderMinISR: n.UnderMinISR,
		Reassigning: n.Moving,
	}
}

// describeNode adds to DescribeNode what depends on the caller's listener and permissions.
func (h *Handlers) describeNode(c *protocol.Call, _ kctlmsg.EmptyRequest) {
	node := h.DescribeNode()
	node.Refusals.Lasting = describeRejections(h.o.ErrorStats.PersistentStreaks(), h.o.Authorizer.Caller(c))
	node.Refusals.Denied = describeDenials(h.o.Authorizer.UnresolvedDenials(), h.o.Authorizer.Caller(c))
	if c.Identity().Principal == protocol.HealthCheckPrincipal {
		node.Refusals.Begun = describeRejections(h.o.ErrorStats.PendingStreaks(), h.o.Authorizer.Caller(c))
	}
	if bound := h.o.BoundAddr(c.Conn().Listener); bound != nil {
		node.Bound = bound.String()
	}
	kctlmsg.DescribeNode.Reply(c, node)
}

// DescribeNode describes this broker.
func (h *Handlers) DescribeNode() kctlmsg.Node {
	stats := h.o.Quorum.Stats()
	out := kctlmsg.Node{
		ID: int32(h.o.ID), Version: h.o.Version, UptimeMs: time.Since(h.o.Started).Milliseconds(), Raft: stats.State,
		Applied: h.o.Quorum.Image().Index(), Snapshot: stats.LastIndex,
		SupportedLevel: int32(metadata.SupportedLevel()), ClusterLevel: int32(h.o.Quorum.Image().Level()),
		Archive: h.o.Archive != nil || h.o.Restores.Status() != nil || replica.IsMissingObjectStore(h.o.Set),
	}
	if err := h.o.Quorum.LogWriteError(); err != nil {
		out.MetadataError = err.Error()
	}
	out.Background = &kctlmsg.BackgroundStatus{Failing: failingParts(h.o.Failures, isVisibleToAll, nil)}
	if result, fresh := h.o.Cluster.ImpairmentStatus(); fresh {
		out.Impairments = clusterview.ImpairmentsToMessage(result, h.o.Quorum.Image(), time.Now())
	}
	out.Refusals = &kctlmsg.ClientErrors{}
	out.Losses = len(h.o.Dirs.LossReports())
	out.LapsedLeaders = h.o.Set.ExpiredLeaderships()
	out.OfflineReplicas, _ = h.o.Set.OfflineCount()
	out.WaitingLeaders, out.Unrestored = countUnserved(h.o.ID, replica.PartitionsAwaitingArchive(h.o.Set), h.o.Quorum.Image())
	out.HasMemoryLimit = new(h.o.Config.Process.MemoryLimit > 0 || memory.RuntimeLimit() > 0)
	out.Notify = &kctlmsg.NotifyConfig{Webhook: h.o.Config.Notify.URL != "", Heartbeat: h.o.Config.Notify.HeartbeatURL != ""}
	out.Notify.NoMetrics = h.o.Config.HTTPAddr == ""
	layers := h.o.Cluster.ControllerView().ConfigLayers()
	accepted, _ := layers.BrokerValue(config.AcceptedFindingsKey) // the option exists
	out.Accepted, out.CrashesAgoMs = health.AcceptedEntryDigests(config.SplitList(accepted.Text)), h.o.RecentCrashes()
	out.LogBytes = new(replica.LogBytes(h.o.Set))
	for _, p := range h.o.Dirs.Problems() {
		out.DirProblems = append(out.DirProblems, kctlmsg.DirProblem{Path: p.Path, Kind: p.Kind, Reason: p.Err.Error()})
	}
	if h.o.Member != nil {
		out.Keys, out.Strangers, out.AloneOf = h.o.Member.ClusterKeys(), h.o.Member.ForeignBrokers(), h.o.Member.UnmetBootstrapExpect()
		out.GossipAddr = h.o.Member.Gossip().Addr()
		out.RefusedHandshakes = h.o.Member.Transport().TLSDialFailures()
	}
	for _, c := range h.o.Certs.ClientCertsAtRisk() {
		out.ClientCertificates = append(out.ClientCertificates, kctlmsg.ClientCertificate(c))
	}
	for _, c := range h.o.Certs.Status() {
		out.Certificates = append(out.Certificates, kctlmsg.Certificate(c))
	}
	withLogs := sync.OnceValue(h.o.Dirs.Describe) // it visits every partition
	for i, d := range h.o.Dirs.DescribeSpace() {
		dir := kctlmsg.LogDir{
			Path: d.Path, Total: d.Total, Usable: d.Usable, StrayBytes: d.StrayBytes, Device: d.Device, Lacks: d.BytesToFree,
			Reserve: d.Reserve,
		}
		if d.Err != nil {
			dir.Error = d.Err.Error()
		} else if d.BytesToFree > 0 || float64(d.Usable) < (1-health.DiskGrowthThreshold)*float64(d.Total) {
			dir.LogBytes = new(int64)
			for _, l := range withLogs()[i].Logs {
				*dir.LogBytes += l.Size
			}
		}
		out.Dirs = append(out.Dirs, dir)
	}
	h.growth.observe(time.Now(), out.Dirs)
	h.syncs.observe(syncReading{
		at: time.Now(), overdue: h.o.Dirs.SyncsOverdue(),
		written: replica.BytesHandled(h.o.Set).Written, backlog: replica.CatchUpBytes(h.o.Set),
	}, out.Dirs)
	return out
}

// countUnserved computes kctlmsg.Node's WaitingLeaders and Unrestored. waiting lists the partitions
// for which this broker is waiting for the archive.
func countUnserved(self metadata.BrokerID, waiting []metadata.PartitionID, im *metadata.Image,
) (waitingLeaders, unrestored int) {
	unopened := map[metadata.PartitionID]bool{}
	if r := metadata.RestoreOf(im); r.InProgress() {
		for at, p := range plan.PartitionsNotYetWritable(r, im) {
			unopened[metadata.PartitionID{Topic: r.Topics[at.Topic].ID, Partition: at.Partition}] = true
			if r.WholeCluster && !r.IsRunning() && p.Leader == self {
				unrestored++
			}
		}
	}
	for _, id := range waiting {
		if !unopened[id] {
			waitingLeaders++
		}
	}
	return waitingLeaders, unrestored
}

// closedGossipPorts lists the live brokers whose gossip port this broker cannot reach. It skips the
// brokers that it cannot reach on the cluster port either.
func (h *Handlers) closedGossipPorts(ctx context.Context) (ids []int32) {
	result, fresh := h.o.Cluster.ImpairmentStatus()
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
