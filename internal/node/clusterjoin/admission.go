package clusterjoin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
)

const (
	maxAdmissions    = 64 // join requests that may wait in the queue
	admissionTimeout = 1500 * time.Millisecond
)

// queuedJoin is a queued join request.
type queuedJoin struct {
	call *protocol.Call
	q    *wire.PbJoin
}

// admittedAddresses holds the addresses of brokers that were admitted and have not registered yet.
type admittedAddresses struct {
	mu struct {
		sync.Mutex
		byID map[metadata.BrokerID]string
	}
}

func (a *admittedAddresses) get(id metadata.BrokerID) (string, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	addr, ok := a.mu.byID[id]
	return addr, ok
}

func (a *admittedAddresses) put(id metadata.BrokerID, addr string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.byID == nil || len(a.mu.byID) > maxAdmissions*16 {
		a.mu.byID = map[metadata.BrokerID]string{}
	}
	a.mu.byID[id] = addr
}

// serveBootstrap handles another broker's request to form a new cluster together with this one.
func (m *Member) serveBootstrap(c *protocol.Call, q *wire.PbForm) {
	p := bootstrap.FormationPromise{ClusterID: toID(q.ClusterId), Initiator: toID(q.From)}
	for _, m := range q.Members {
		p.Members = append(p.Members, bootstrap.FoundingBroker{Directory: toID(m.Directory), Node: metadata.BrokerID(m.Node), Addr: m.Addr})
	}
	a := &wire.PbFormed{Rack: m.o.Config.Rack}
	err := m.bootstrapper.HandlePromiseRequest(p)
	if promised, ok := errors.AsType[*bootstrap.AlreadyPromisedError](err); ok {
		a.Promised = fromID(promised.ClusterID)
	}
	if err != nil {
		a.Refused = err.Error()
	}
	wire.FormClusterRPC.Reply(c, a)
}

// serveJoin responds immediately if it can, and queues requests that need the metadata log.
func (m *Member) serveJoin(c *protocol.Call, q *wire.PbJoin) {
	if q.Probe || m.cluster.Load() == nil {
		wire.JoinClusterRPC.Reply(c, m.publicJoinResponse())
		return
	}
	select {
	case m.admissions <- queuedJoin{c, q}:
	default:
		a := m.publicJoinResponse()
		a.Wait = "too many brokers are joining at the same time"
		wire.JoinClusterRPC.Reply(c, a)
	}
}

// publicJoinResponse returns the part of a join response that even a broker outside the cluster may
// see.
func (m *Member) publicJoinResponse() *wire.PbJoined {
	a := m.bootstrapper.BaseJoinResponse()
	return &wire.PbJoined{
		Directory: fromID(a.Directory), ClusterId: fromID(a.ClusterID), Promise: fromID(a.Promise),
		Node: int32(metadata.NoBroker), Wait: a.Wait, Gossip: m.gossip.Addr(),
	}
}

// runJoinQueue handles the queued join requests, one after the other, until ctx ends.
func (m *Member) runJoinQueue(ctx context.Context) error {
	for {
		select {
		case a := <-m.admissions:
			resp := m.publicJoinResponse()
			limited, cancel := context.WithTimeout(ctx, admissionTimeout)
			m.decideJoin(limited, a.q, resp)
			cancel()
			wire.JoinClusterRPC.Reply(a.call, resp)
		case <-ctx.Done():
			return nil
		}
	}
}

// decideJoin fills in the response to a join request: the leader's address, a reason to retry, a
// rejection, or the broker's id.
func (m *Member) decideJoin(ctx context.Context, q *wire.PbJoin, a *wire.PbJoined) {
	leader, known := m.quorum.Load().Leader()
	switch {
	case m.quorum.Load().Image().ClusterID().IsZero():
		return
	case !known:
		a.Wait = "the cluster's metadata log has no leader: a majority of the voters must be running"
		return
	case leader != m.self.Load().Broker:
		a.Leader, _ = m.addrOf(leader)
		return
	}
	a.Wait = ""
	id, err := m.admitBroker(ctx, q)
	var rejected *bootstrap.RejectedError
	switch {
	case errors.As(err, &rejected):
		a.Refused = rejected.Reason
	case err != nil:
		a.Wait = err.Error()
	}
	a.Node = int32(id)
}

// admitBroker gives a joining broker its id and, once that broker is ready, starts replicating the
// metadata log to it. A *bootstrap.RejectedError is final; other errors may be retried.
func (m *Member) admitBroker(ctx context.Context, q *wire.PbJoin) (metadata.BrokerID, error) {
	if err := m.quorum.Load().Barrier(ctx); err != nil {
		return metadata.NoBroker, err
	}
	directory, want := toID(q.Directory), metadata.BrokerID(q.Node)
	if directory.IsZero() || want < metadata.NoBroker {
		return metadata.NoBroker, &bootstrap.RejectedError{Reason: "the join request has no directory id or an invalid broker id"}
	}
	if want == metadata.NoBroker {
		if err := rejectTakenAddress(m.quorum.Load().Image(), q.Addr); err != nil {
			return metadata.NoBroker, err
		}
	}
	if b, taken := m.quorum.Load().Image().Broker(want); taken && b.RaftServer != quorum.ServerID(want, directory) && !b.Fenced {
		return metadata.NoBroker, m.checkIDReuse(ctx, b, q.Addr)
	}
	id, err := m.cluster.Load().AssignBrokerID(ctx, directory, want)
	if errors.As(err, new(*metadata.BrokerInUseError)) && m.isAbandoned(want, q.Addr) {
		id, err = want, nil
	}
	if err != nil || !q.Admit {
		return id, err
	}
	m.admitted.put(id, q.Addr)
	return id, m.addServer(ctx, id, quorum.ServerID(id, directory))
}

// isAbandoned reports whether a broker is fenced, and only the process at addr claims its id. The
// id may still be allotted to a directory that never registered, which must not block other
// directories from using it.
func (m *Member) isAbandoned(id metadata.BrokerID, addr string) bool {
	b, known := m.quorum.Load().Image().Broker(id)
	rival := func(g gossip.Member) bool { return g.Broker == int32(id) && g.ClusterAddr != addr }
	return known && b.Fenced && !slices.ContainsFunc(m.gossip.Members(), rival)
}

// rejectTakenAddress rejects an empty broker without an id that has the address of a registered
// one. That is most likely the same machine with a new disk. Under a new id it would look like a
// replacement, while the old id's replicas and vote stay missing. Only the operator knows whether
// the old disk will return, so the old id is not assigned automatically either.
func rejectTakenAddress(im *metadata.Image, addr string) error {
	for _, b := range im.Brokers() {
		if b.ClusterAddr == addr {
			return &bootstrap.RejectedError{Reason: fmt.Sprintf("this broker has no data and no id, but uses the same "+
				"address as broker %d (%s); set node.id=%[1]d to replace that broker and copy its replicas, or set "+
				"an unused node.id to join as a new broker", b.ID, addr)}
		}
	}
	return nil
}

// checkIDReuse handles a new data directory that asks for the id of an unfenced broker. It rejects
// the request if that broker responds, and otherwise returns a retriable error.
func (m *Member) checkIDReuse(ctx context.Context, b *metadata.Broker, from string) error {
	conn, peer, err := m.transport.DialAddr(ctx, b.ClusterAddr, transport.KafkaStream)
	if err != nil {
		return fmt.Errorf("broker %d at %s is not confirmed dead yet, so its id cannot be reused", b.ID, b.ClusterAddr)
	}
	_ = conn.Close()
	asker := from == b.ClusterAddr && peer.Incarnation != b.Incarnation // a broker that rejoins has its id already
	if b.ID == m.self.Load().Broker || peer.Broker == b.ID && !asker {
		return &bootstrap.RejectedError{Reason: fmt.Sprintf("broker %d at %s is alive; start this broker with a "+
			"different --id, or without --id", b.ID, b.ClusterAddr)}
	}
	return fmt.Errorf("broker %d at %s is not confirmed dead yet, so its id cannot be reused", b.ID, b.ClusterAddr)
}

// addServer adds a broker to the Raft quorum as a nonvoter. If the quorum has a server of the same
// broker with another data directory, that server is removed first, because it must not vote again.
func (m *Member) addServer(ctx context.Context, id metadata.BrokerID, server string) error {
	servers, index := m.quorum.Load().Servers()
	for _, s := range servers {
		switch {
		case s.ID == server:
			return nil
		case s.Broker == id:
			if err := m.quorum.Load().RemoveServer(ctx, s.ID, index); err != nil {
				return err
			}
			_, index = m.quorum.Load().Servers()
		}
	}
	return m.quorum.Load().AddNonvoter(ctx, server, index)
}

// peers calls other brokers for package bootstrap.
type peers struct{ m *Member }

// RequestPromise implements bootstrap.PeerCaller.
func (p peers) RequestPromise(ctx context.Context, addr string, promise bootstrap.FormationPromise) (string, error) {
	q := &wire.PbForm{ClusterId: fromID(promise.ClusterID), From: fromID(promise.Initiator)}
	for _, c := range promise.Members {
		q.Members = append(q.Members, &wire.PbCandidate{Directory: fromID(c.Directory), Node: int32(c.Node), Addr: c.Addr})
	}
	a, err := wire.FormClusterRPC.CallAddr(ctx, p.m.transport, addr, q)
	switch {
	case err != nil:
		return "", err
	case len(a.Promised) > 0:
		return "", &bootstrap.AlreadyPromisedError{Addr: addr, ClusterID: toID(a.Promised)}
	case a.Refused != "":
		return "", &bootstrap.RejectedError{Reason: a.Refused}
	}
	return a.Rack, nil
}

// Join implements bootstrap.PeerCaller.
func (p peers) Join(ctx context.Context, addr string, q bootstrap.JoinRequest) (bootstrap.JoinResponse, error) {
	a, err := wire.JoinClusterRPC.CallAddr(ctx, p.m.transport, addr,
		&wire.PbJoin{Directory: fromID(q.Directory), Node: int32(q.Node), Addr: q.Addr, Admit: q.Admit})
	if err != nil {
		return bootstrap.JoinResponse{}, err
	}
	return bootstrap.JoinResponse{
		Directory: toID(a.Directory), ClusterID: toID(a.ClusterId), Promise: toID(a.Promise), Node: metadata.BrokerID(a.Node),
		Leader: a.Leader, Wait: a.Wait, Rejection: a.Refused,
	}, nil
}

// toID converts 16 bytes to an id. Any other length gives the zero id.
func toID(b []byte) uuid.UUID {
	if len(b) != len(uuid.UUID{}) {
		return uuid.UUID{}
	}
	return uuid.UUID(b)
}

func fromID(id uuid.UUID) []byte {
	if id.IsZero() {
		return nil
	}
	return id[:]
}
