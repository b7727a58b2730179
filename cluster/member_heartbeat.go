package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

const (
	callTimeout = 500 * time.Millisecond
	// heartbeatInterval is how often a broker sends a heartbeat. The controller pings a broker that has missed two.
	heartbeatInterval = 200 * time.Millisecond
)

// MetadataDivergedError means that this broker's metadata image differs from that of the others.
// The broker must stop.
type MetadataDivergedError struct{ Index uint64 }

func (e *MetadataDivergedError) Error() string {
	return fmt.Sprintf("this broker's metadata differs from that of the other brokers at index %d; %s",
		e.Index, quorum.RejoinAdvice)
}

// ReplacedError means that another process has registered with this broker's id.
type ReplacedError struct{ Broker metadata.BrokerID }

func (e *ReplacedError) Error() string {
	return fmt.Sprintf("another process has registered as broker %d; stop one of the two processes", e.Broker)
}

// runHeartbeats sends periodic heartbeats to the controller. During an election it keeps sending
// them to the previous controller, so that this broker, if it wins, knows whether that controller
// hangs or has only lost its term. If this broker's cluster port is blocked, Raft cannot notify it
// of a new controller, so it uses the one that its probes have found.
func (m *Member) runHeartbeats(ctx context.Context) error {
	leader := m.o.BrokerID
	timer := time.NewTimer(timeutil.UntilTick(time.Now(), heartbeatInterval))
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		timer.Reset(timeutil.UntilTick(time.Now(), heartbeatInterval))
		probed := m.probedController.Swap(nil)
		if id, ok := m.Leader(); ok {
			leader = id
		} else if probed != nil {
			leader = *probed
		}
		if m.o.Quorum.IsLeader() {
			m.recordControllerContact(0)
		}
		if leader == m.o.BrokerID || m.Incarnation().IsZero() {
			continue
		}
		m.liveness.recordHeartbeatSent(leader, m.o.Mono())
		a, err := m.sendHeartbeat(ctx, leader)
		if err != nil {
			continue
		}
		if peer, ok := memberOf(a.GetBroker(), a.GetIncarnation()); ok {
			m.liveness.recordHeartbeatResponse(peer, m.o.Mono())
		}
		if a.GetLeads() {
			m.recordControllerContact(a.GetIndex())
			m.adoptImpairments(a.GetVerdict().Decode(metadata.BrokerID(a.GetBroker()), m.o.Mono()))
		}
		if a.GetDiverged() {
			return &MetadataDivergedError{m.Image().Index()}
		}
	}
}

// recordControllerContact records a message from a controller that has applied the metadata log up
// to index. The message counts as contact only if this broker also keeps up with the log, because
// the log arrives over other connections, which the controller opens.
func (m *Member) recordControllerContact(index uint64) {
	_, known := m.Leader()
	m.observe(func(o *impairment.Observer, now time.Time) {
		if o.RecordMetadataProgress(m.Image().Index(), index, now) && known {
			m.lease.recordPeerContact()
		}
	})
}

// sendHeartbeat sends one heartbeat to a broker.
func (m *Member) sendHeartbeat(ctx context.Context, to metadata.BrokerID) (*wire.PbHeartbeatAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	self, im := m.Incarnation(), m.Image()
	q := &wire.PbHeartbeat{
		Broker: int32(m.o.BrokerID), Incarnation: self[:], Index: im.Index(), Checksum: im.Checksum(),
		Level: int32(metadata.SupportedLevel()),
	}
	q.SetImpairmentReport(m.ownReport())
	if m.o.Quorum.IsLeader() {
		q.Verdict = wire.EncodeImpairments(m.ImpairmentState(), m.o.Mono())
	}
	return wire.HeartbeatRPC.Call(ctx, heartbeatCaller{m.o.Peers}, to, q)
}

// heartbeatCaller is a wire.Caller that sends heartbeats on a connection of their own. Other calls
// can wait for a disk or a follower, and a broker whose heartbeats queued behind them would be
// fenced for being busy.
type heartbeatCaller struct{ peers PeerCaller }

// Call implements wire.Caller.
func (u heartbeatCaller) Call(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	return u.peers.CallUrgent(ctx, to, req)
}

// serveHeartbeat handles a heartbeat. Every broker responds, so that the controller can also use it
// as a ping.
func (m *Member) serveHeartbeat(call *protocol.Call, q *wire.PbHeartbeat) {
	self := m.Incarnation()
	a := &wire.PbHeartbeatAnswer{Broker: int32(m.o.BrokerID), Incarnation: self[:], Leads: m.o.Quorum.IsLeader()}
	if peer, ok := memberOf(q.GetBroker(), q.GetIncarnation()); ok {
		m.liveness.recordHeartbeat(peer, m.o.Mono())
		if b, registered := m.Image().Broker(peer.Broker); registered && b.Incarnation == peer.Incarnation {
			level := metadata.ClusterLevel(q.GetLevel())
			m.liveness.recordProgress(brokerProgress{from: peer, level: level, index: q.GetIndex(), at: m.o.Mono()})
			m.recordReport(peer, q.ImpairmentReport())
		}
		if sum, known := m.o.Quorum.ChecksumAt(q.GetIndex()); known && a.GetLeads() {
			a.Diverged = m.compareChecksum(peer.Broker, q, sum)
		}
	}
	switch {
	case a.GetLeads():
		a.Index = m.Image().Index()
		a.Verdict = wire.EncodeImpairments(m.ImpairmentState(), m.o.Mono())
	case q.GetVerdict() != nil: // the controller's ping substitutes for heartbeats that do not reach it
		m.recordControllerContact(q.GetIndex())
		m.adoptImpairments(q.GetVerdict().Decode(metadata.BrokerID(q.GetBroker()), m.o.Mono()))
		a.Measured = wire.EncodeImpairmentReport(m.ownReport())
	}
	wire.HeartbeatRPC.Reply(call, a)
}

func memberOf(broker int32, incarnation []byte) (metadata.Member, bool) {
	if len(incarnation) != len(uuid.UUID{}) {
		return metadata.Member{}, false
	}
	m := metadata.Member{Broker: metadata.BrokerID(broker), Incarnation: uuid.UUID(incarnation)}
	return m, !m.Incarnation.IsZero()
}

// compareChecksum compares a broker's image with the controller's, and reports whether that broker
// has diverged. If most other brokers disagree, the controller itself has diverged and stops
// instead. Neither broker stops until a third broker's checksum has matched one of the two.
func (m *Member) compareChecksum(id metadata.BrokerID, q *wire.PbHeartbeat, own uint64) bool {
	same := q.GetChecksum() == own
	differ, outvoted := m.liveness.recordChecksumMatch(id, q.GetIndex(), same)
	others := len(m.Image().Brokers()) - 1
	if same {
		return false
	}
	m.o.Logger.Error("a broker's metadata checksum differs from the controller's", "broker", id, "index", q.GetIndex())
	if others > 1 && 2*differ > others {
		select {
		case m.diverged <- &MetadataDivergedError{q.GetIndex()}:
		default:
		}
		return false
	}
	return others > 1 && outvoted
}

// ObserveGossip records whether gossip considers a broker's process alive. Gossip alone never
// fences a broker; it only shortens the controller's timeout.
func (m *Member) ObserveGossip(id metadata.BrokerID, incarnation uuid.UUID, alive bool) {
	m.liveness.recordGossipState(metadata.Member{Broker: id, Incarnation: incarnation}, alive, m.o.Mono())
}

// recordProcessExit records a process exit. Every broker records exits, because any broker may be
// the next controller.
func (m *Member) recordProcessExit(id metadata.BrokerID, incarnation uuid.UUID) {
	m.liveness.recordProcessExit(metadata.Member{Broker: id, Incarnation: incarnation}, m.o.Mono())
	m.o.Quorum.ReportDead(id)
}

func (m *Member) awaitMetadataDivergence(ctx context.Context) error {
	select {
	case err := <-m.diverged:
		return err
	case <-ctx.Done():
		return nil
	}
}
