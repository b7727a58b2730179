package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
)

// QuorumInfo describes the Raft quorum of the metadata log, as its leader sees it.
type QuorumInfo struct {
	Leader      metadata.BrokerID
	Term        uint64
	CommitIndex uint64
	Servers     []QuorumMemberInfo
}

// QuorumMemberInfo is a member of the quorum. LogEnd is the index up to which it has applied all
// metadata changes, according to its last heartbeat.
type QuorumMemberInfo struct {
	quorum.Server
	LogEnd  uint64
	Contact time.Duration // time since the server's last heartbeat; negative: never
}

// DescribeQuorum asks the leader of the metadata log about the quorum. Errors:
// *quorum.NotLeaderError while there is no leader, and those of PeerCaller.
func (a *Admin) DescribeQuorum(ctx context.Context) (QuorumInfo, error) {
	leader, ok := a.log.quorum.Leader()
	switch {
	case !ok:
		return QuorumInfo{}, &quorum.NotLeaderError{Leader: metadata.NoBroker}
	case leader == a.log.self:
		return a.loop.quorumInfo().withoutIdleLag(), nil
	case a.log.alone:
		return QuorumInfo{}, &quorum.NotLeaderError{Leader: leader}
	}
	resp, err := wire.DescribeQuorumRPC.Call(ctx, a.peers, leader, &wire.PbDescribeQuorum{})
	if err != nil {
		return QuorumInfo{}, err
	}
	if !resp.GetLeads() {
		return QuorumInfo{}, &quorum.NotLeaderError{Leader: metadata.NoBroker}
	}
	info := QuorumInfo{Leader: leader, Term: uint64(resp.GetTerm()), CommitIndex: uint64(resp.GetCommitIndex())}
	for _, s := range resp.GetServers() {
		server := quorum.Server{ID: s.GetId(), Broker: metadata.BrokerID(s.GetBroker()), Suffrage: quorum.Nonvoter}
		if s.GetVoter() {
			server.Suffrage = quorum.Voter
		}
		info.Servers = append(info.Servers, QuorumMemberInfo{
			server, uint64(s.GetLogEnd()), time.Duration(s.GetContactMillis()) * time.Millisecond,
		})
	}
	return info.withoutIdleLag(), nil
}

// withoutIdleLag reports the commit index for the servers whose image is as new as the leader's.
// The entries after the image's index, such as barriers, change no metadata, so heartbeats never
// cover them.
//
// The leader does not do this for other brokers, because a restarting broker compares its reported
// index with its own log to detect a restored disk.
func (info QuorumInfo) withoutIdleLag() QuorumInfo {
	leader := slices.IndexFunc(info.Servers, func(s QuorumMemberInfo) bool { return s.Broker == info.Leader })
	if leader < 0 {
		return info
	}
	newest := info.Servers[leader].LogEnd
	for i, s := range info.Servers {
		if s.LogEnd >= newest {
			info.Servers[i].LogEnd = max(s.LogEnd, info.CommitIndex)
		}
	}
	return info
}

// quorumInfo reports the index of each server's image as its LogEnd.
func (c *controllerLoop) quorumInfo() QuorumInfo {
	stats, now := c.quorum.Stats(), c.mono()
	info := QuorumInfo{Leader: c.log.self, Term: stats.Term, CommitIndex: stats.CommitIndex}
	servers, _ := c.quorum.Servers()
	for _, s := range servers {
		p := c.liveness.progress(s.Broker)
		i := QuorumMemberInfo{s, p.index, -time.Millisecond} // Contact must stay negative when it is sent in milliseconds
		switch {
		case s.Broker == c.log.self:
			i.LogEnd, i.Contact = c.quorum.Image().Index(), 0
		case !p.at.IsZero():
			i.Contact = now.Sub(p.at)
		}
		info.Servers = append(info.Servers, i)
	}
	return info
}

// serveQuorum handles another broker's DescribeQuorum request.
func (c *controllerLoop) serveQuorum(call *protocol.Call, _ *wire.PbDescribeQuorum) {
	a := &wire.PbQuorum{}
	if c.quorum.IsLeader() {
		info := c.quorumInfo()
		a.Leads, a.Term, a.CommitIndex = true, int64(info.Term), int64(info.CommitIndex)
		for _, s := range info.Servers {
			a.Servers = append(a.Servers, &wire.PbServer{
				Id: s.ID, Broker: int32(s.Broker), Voter: s.Suffrage == quorum.Voter, LogEnd: int64(s.LogEnd),
				ContactMillis: s.Contact.Milliseconds(),
			})
		}
	}
	wire.DescribeQuorumRPC.Reply(call, a)
}

// QuorumRemovalError reports why a broker could not be removed from the metadata quorum.
type QuorumRemovalError struct{ Reason string }

func (e *QuorumRemovalError) Error() string {
	return "cannot remove the broker from the metadata quorum: " + e.Reason
}

// leaveQuorum asks the leader of the metadata log to remove a broker's Raft server from the quorum,
// and waits until it is removed.
func (a *Admin) leaveQuorum(ctx context.Context, id metadata.BrokerID) error {
	for {
		servers, _ := a.log.quorum.Servers()
		if !slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.Broker == id }) {
			return nil
		}
		leader, ok := a.log.quorum.Leader()
		switch {
		case ok && leader == id:
			return &QuorumRemovalError{"the broker is the controller; first move that role to another broker with " +
				"`kctl cluster raft transfer`"}
		case ok && leader == a.log.self:
			a.loop.quorumRemovals.add(id)
		case ok && !a.log.alone:
			resp, err := wire.RemoveFromQuorumRPC.Call(ctx, a.peers, leader, &wire.PbExpel{Broker: int32(id)})
			if err == nil && resp.GetFailure() != "" {
				return &QuorumRemovalError{resp.GetFailure()}
			}
		}
		if !timeutil.Sleep(ctx.Done(), tickInterval) {
			return &QuorumRemovalError{"timed out waiting for the quorum to commit the change"}
		}
	}
}

func (c *controllerLoop) serveQuorumRemoval(call *protocol.Call, q *wire.PbExpel) {
	a := &wire.PbExpelled{Leads: c.quorum.IsLeader()}
	if a.GetLeads() && !c.quorumRemovals.add(metadata.BrokerID(q.GetBroker())) {
		a.Failure = "too many quorum members are already being removed"
	}
	wire.RemoveFromQuorumRPC.Reply(call, a)
}

// quorumRemovalQueue queues the brokers whose Raft servers this controller was asked to remove from
// the quorum.
type quorumRemovalQueue struct {
	sync.Mutex
	ids []metadata.BrokerID
}

// add queues a broker for removal from the quorum. It returns false if the queue is full.
func (e *quorumRemovalQueue) add(id metadata.BrokerID) bool {
	e.Lock()
	defer e.Unlock()
	if slices.Contains(e.ids, id) {
		return true
	}
	if len(e.ids) == 16 {
		return false
	}
	e.ids = append(e.ids, id)
	return true
}

func (e *quorumRemovalQueue) take() []metadata.BrokerID {
	e.Lock()
	defer e.Unlock()
	ids := e.ids
	e.ids = nil
	return ids
}
