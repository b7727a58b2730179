package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// Suffrage distinguishes voters from nonvoters.
type Suffrage int

// Voters elect the leader and count towards a majority. Nonvoters only replicate the log.
const (
	Voter Suffrage = iota
	Nonvoter
)

// Server is a member of the quorum.
type Server struct {
	ID       string // combines the broker id and the data directory's id; see ServerID
	Broker   metadata.BrokerID
	Suffrage Suffrage
}

// ServerID returns the Raft server id for a broker and its data directory. A broker that has lost
// its directory becomes a new server, because it no longer knows how it has voted.
func ServerID(broker metadata.BrokerID, dir uuid.UUID) string { return string(serverID(broker, dir)) }

// ServerID returns this server's id in the quorum.
func (q *Quorum) ServerID() string { return string(q.serverID) }

// Servers returns the quorum's members according to the last committed configuration that this node
// knows. It also returns the log index of that configuration, which a change of members must pass
// as prevIndex.
func (q *Quorum) Servers() ([]Server, uint64) {
	m := q.machine.members.Load()
	out := make([]Server, 0, len(m.servers))
	for _, s := range m.servers {
		broker, _ := nodeOf(s.ID)
		server := Server{ID: string(s.ID), Broker: broker}
		if s.Suffrage != raft.Voter {
			server.Suffrage = Nonvoter
		}
		out = append(out, server)
	}
	return out, m.index
}

// AddNonvoter adds a server that replicates the log but does not vote. It does nothing if the
// server is already a member. Only the leader can change the configuration (*NotLeaderError), one
// change at a time; prevIndex is the index that Servers returned (*MembershipError if the
// configuration has changed since). It returns once the change is committed.
func (q *Quorum) AddNonvoter(ctx context.Context, server string, prevIndex uint64) error {
	return q.changeMembership(ctx, server, func(node *raft.Raft, id raft.ServerID) raft.IndexFuture {
		return node.AddNonvoter(id, raft.ServerAddress(id), prevIndex, enqueueTimeout)
	})
}

// AddVoter adds a voter or promotes a nonvoter. Errors as AddNonvoter.
func (q *Quorum) AddVoter(ctx context.Context, server string, prevIndex uint64) error {
	// Raft replicates a promotion before it counts the new voter, and ignores an acknowledgement
	// that arrives in between. If the majority needs that acknowledgement, only a later entry
	// commits the promotion, so barriers are proposed meanwhile.
	var nudge sync.WaitGroup
	defer nudge.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nudge.Go(func() {
		if timeutil.Sleep(ctx.Done(), time.Second) {
			_ = q.Barrier(ctx) // the promotion itself reports any failure
		}
	})
	return q.changeMembership(ctx, server, func(node *raft.Raft, id raft.ServerID) raft.IndexFuture {
		return node.AddVoter(id, raft.ServerAddress(id), prevIndex, enqueueTimeout)
	})
}

// DemoteVoter makes a voter a nonvoter. Errors as AddNonvoter.
func (q *Quorum) DemoteVoter(ctx context.Context, server string, prevIndex uint64) error {
	return q.changeMembership(ctx, server, func(node *raft.Raft, id raft.ServerID) raft.IndexFuture {
		return node.DemoteVoter(id, prevIndex, enqueueTimeout)
	})
}

// RemoveServer removes a server from the quorum, and notifies that server if it is reachable. The
// removed server then stops (*RemovedError from its Run). Errors as AddNonvoter.
func (q *Quorum) RemoveServer(ctx context.Context, server string, prevIndex uint64) error {
	err := q.changeMembership(ctx, server, func(node *raft.Raft, id raft.ServerID) raft.IndexFuture {
		return node.RemoveServer(id, prevIndex, enqueueTimeout)
	})
	if err == nil && server != string(q.serverID) {
		node := q.node.Load()
		// The removed server may be gone, so a failure is ignored.
		_ = runUntilCancelled(ctx, func() error { q.notifyRemoved(node, raft.ServerID(server)); return nil })
	}
	return err
}

// notifyRemoved sends a removed server the log entries that it is missing, because Raft may stop
// replicating to it before the removal has been sent.
func (q *Quorum) notifyRemoved(node *raft.Raft, to raft.ServerID) {
	trans := q.trans.Load()
	if trans == nil || q.o.Network == nil {
		return
	}
	last := node.CommitIndex()
	for from := last; last-from < maxRemovalEntries && node.State() == raft.Leader; {
		req := &raft.AppendEntriesRequest{RPCHeader: q.header(), Term: node.CurrentTerm(), PrevLogEntry: from - 1, LeaderCommitIndex: last}
		var prev raft.Log
		if q.log.GetLog(from-1, &prev) != nil {
			return
		}
		req.PrevLogTerm = prev.Term
		for i := from; i <= last; i++ {
			entry := new(raft.Log)
			if q.log.GetLog(i, entry) != nil {
				return
			}
			req.Entries = append(req.Entries, entry)
		}
		var resp raft.AppendEntriesResponse
		err := (*trans).AppendEntries(to, raft.ServerAddress(to), req, &resp)
		if err != nil || resp.Success || resp.Term > req.Term || resp.LastLog >= from {
			return
		}
		from = max(2, resp.LastLog+1)
	}
}

// header returns the header for a request that this package sends directly, bypassing Raft.
func (q *Quorum) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(q.serverID), Addr: []byte(q.serverID)}
}

// maxRemovalEntries bounds the entries that a removed server is sent.
const maxRemovalEntries = 1000

func (q *Quorum) changeMembership(ctx context.Context, server string,
	do func(*raft.Raft, raft.ServerID) raft.IndexFuture,
) error {
	node := q.node.Load()
	if node == nil {
		return &NotLeaderError{metadata.NoBroker}
	}
	if _, ok := nodeOf(raft.ServerID(server)); !ok {
		return &MembershipError{server, errors.New("invalid Raft server id")}
	}
	err := runUntilCancelled(ctx, func() error { return do(node, raft.ServerID(server)).Error() })
	leader, _ := q.Leader()
	switch {
	case err == nil:
		return nil
	case wasNotAppended(err):
		return &NotLeaderError{leader}
	case errors.Is(err, ctx.Err()) || errors.Is(err, raft.ErrLeadershipLost) || errors.Is(err, raft.ErrRaftShutdown):
		return &UnknownOutcomeError{err}
	}
	return &MembershipError{server, err}
}

// runUntilCancelled waits for f or for ctx to end. f must return when Raft stops.
func runUntilCancelled(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// TransferLeadership transfers leadership to a voter that responds and can write, and returns when
// this node is no longer the leader. It returns nil if this node was not the leader. It takes less
// than a second.
func (q *Quorum) TransferLeadership(ctx context.Context) error {
	node := q.node.Load()
	if node == nil || node.State() != raft.Leader {
		return nil
	}
	to, ok := q.chooseNextLeader(ctx, node)
	if !ok {
		return &MembershipError{string(q.serverID), errors.New("no other voter responded, so leadership cannot be transferred")}
	}
	return q.transfer(ctx, node, to)
}

// TransferLeadershipTo is TransferLeadership to the given broker, which must be a voter.
func (q *Quorum) TransferLeadershipTo(ctx context.Context, to metadata.BrokerID) error {
	node := q.node.Load()
	if node == nil || node.State() != raft.Leader {
		return nil
	}
	for _, s := range configuration(node).Servers {
		if broker, _ := nodeOf(s.ID); broker == to && s.Suffrage == raft.Voter {
			return q.transfer(ctx, node, s)
		}
	}
	return &MembershipError{string(q.serverID), fmt.Errorf("the new leader must be a voter, but broker %d is not", to)}
}

func (q *Quorum) transfer(ctx context.Context, node *raft.Raft, to raft.Server) error {
	// A transfer may wait for an empty request that the coalescer is delaying, and no new entry
	// would arrive to release it.
	if idle := q.coalescer.Load(); idle != nil {
		resume := idle.suspend()
		defer resume()
	}
	err := runUntilCancelled(ctx, func() error { return node.LeadershipTransferToServer(to.ID, to.Address).Error() })
	if err != nil && node.State() == raft.Leader {
		return fmt.Errorf("failed to transfer leadership of the metadata log to %s: %w", to.ID, err)
	}
	return nil
}

// TransferLeadershipWithRetry is TransferLeadership with retries, because one slow sync makes an attempt time out.
func TransferLeadershipWithRetry(ctx context.Context, q *Quorum) error {
	const attempts = 3
	for try := 1; ; try++ {
		if err := q.TransferLeadership(ctx); err == nil || try == attempts || ctx.Err() != nil {
			return err
		}
	}
}

// writeProbeTimeout bounds the wait for the entry that shows which voters can write.
const writeProbeTimeout = 200 * time.Millisecond

// chooseNextLeader returns the responsive voter with the longest log. Raft itself would choose the
// longest log even if its server is dead. Heartbeats do not involve the disk, so an entry is
// appended first to see whose disk works.
func (q *Quorum) chooseNextLeader(ctx context.Context, node *raft.Raft) (raft.Server, bool) {
	voters := slices.DeleteFunc(configuration(node).Servers, func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || s.ID == q.serverID || q.leadership.isSilent(s.ID)
	})
	idle := q.coalescer.Load()
	switch {
	case len(voters) == 0:
		return raft.Server{}, false
	case len(voters) == 1 || idle == nil:
		return voters[0], true
	}
	ctx, cancel := context.WithTimeout(ctx, writeProbeTimeout)
	defer cancel()
	_ = q.Barrier(ctx) // if the barrier fails, the voters are compared by earlier entries
	return slices.MaxFunc(voters, func(a, b raft.Server) int {
		return cmp.Compare(idle.lastAckedIndex(a.ID), idle.lastAckedIndex(b.ID))
	}), true
}

// configuration returns a copy of Raft's latest configuration, committed or not. The original is
// shared with Raft.
func configuration(node *raft.Raft) raft.Configuration {
	c := node.GetConfiguration().Configuration()
	return c.Clone()
}

// campaignStagger separates the voters' campaigns after a leader's death, because a split vote costs an election timeout. A vote
// takes two synced writes on each side, which is slow on a busy disk.
const campaignStagger = 150 * time.Millisecond

// ReportDead reports that a broker's process has exited. If it was the leader, the voters skip the
// heartbeat timeout: the first campaigns immediately, the next 150 ms later, and so on. ReportDead
// does not block.
func (q *Quorum) ReportDead(id metadata.BrokerID) {
	select {
	case q.deadBrokers <- id:
	default: // queue full: fall back to the heartbeat timeout
	}
}

// watchDeadBrokers handles the reports of ReportDead, one at a time.
func (q *Quorum) watchDeadBrokers(stop <-chan struct{}) {
	var acted uint64 // ensures only one campaign for each dead leader
	for {
		select {
		case <-stop:
			return
		case id := <-q.deadBrokers:
			node := q.node.Load()
			leader, _ := q.Leader()
			if node == nil || leader != id || id == q.o.LocalID || node.CurrentTerm() == acted {
				continue
			}
			term := node.CurrentTerm()
			delay, votes := q.campaignDelay(node, id)
			if votes && timeutil.Sleep(stop, delay) && node.CurrentTerm() == term && node.State() == raft.Follower {
				acted = term
				q.o.Logger.Debug("leader of the metadata log is gone", "broker", id, "epoch", term)
				q.campaignNow(node)
			}
		}
	}
}

// campaignDelay is how long this node waits before it becomes a candidate in place of a dead leader.
func (q *Quorum) campaignDelay(node *raft.Raft, dead metadata.BrokerID) (delay time.Duration, votes bool) {
	voters := configuration(node).Servers
	voters = slices.DeleteFunc(voters, func(s raft.Server) bool {
		broker, _ := nodeOf(s.ID)
		return s.Suffrage != raft.Voter || broker == dead
	})
	i := slices.IndexFunc(voters, func(s raft.Server) bool { return s.ID == q.serverID })
	return time.Duration(i) * campaignStagger, i >= 0
}

// campaignNow starts an election immediately, by sending this server the TimeoutNow request of a
// leadership transfer.
func (q *Quorum) campaignNow(node *raft.Raft) {
	trans := q.trans.Load()
	if trans == nil {
		return
	}
	request := &raft.TimeoutNowRequest{RPCHeader: q.header()}
	if err := (*trans).TimeoutNow(q.serverID, raft.ServerAddress(q.serverID), request, &raft.TimeoutNowResponse{}); err != nil {
		q.o.Logger.Debug("raft: early election failed", "err", err)
	}
}

// watchMembership stops this node if it was removed but never saw the removal commit. A leader stops replicating to a server that
// it removes.
func (q *Quorum) watchMembership(stop <-chan struct{}) {
	for timeutil.Sleep(stop, removedAfter/3) {
		node := q.node.Load()
		if node == nil {
			continue
		}
		voters, self := q.voters(node)
		silent := !node.LastContact().IsZero() && time.Since(node.LastContact()) > removedAfter && node.State() != raft.Leader
		if !self && len(voters) > 0 && silent && q.wasMember() {
			q.fail(&RemovedError{Server: string(q.serverID)})
			return
		}
	}
}

// IsRemovedFromQuorum reports whether the latest configuration in this server's log, committed or
// not, omits this server.
func IsRemovedFromQuorum(q *Quorum) bool {
	node := q.node.Load()
	if node == nil {
		return false
	}
	voters, self := q.voters(node)
	return !self && len(voters) > 0
}

// IsResponding reports whether a Raft server is running. Its broker may be running without it, for
// example after the loss of its log. The probe is a pre-vote request with term 0, which every
// server rejects without changing its state.
func (q *Quorum) IsResponding(server string) bool {
	trans := q.trans.Load()
	return trans != nil && (*trans).(raft.WithPreVote).RequestPreVote(raft.ServerID(server), raft.ServerAddress(server),
		&raft.RequestPreVoteRequest{RPCHeader: q.header()}, &raft.RequestPreVoteResponse{}) == nil
}

// wasMember reports whether the last committed configuration has this server.
func (q *Quorum) wasMember() bool {
	servers, _ := q.Servers()
	return slices.ContainsFunc(servers, func(s Server) bool { return s.ID == string(q.serverID) })
}

// stopIfRemoved stops this node unless the latest configuration includes it. A replayed log may
// contain an old removal.
func (q *Quorum) stopIfRemoved() {
	if node := q.node.Load(); node != nil {
		if _, self := q.voters(node); !self {
			q.fail(&RemovedError{Server: string(q.serverID)})
		}
	}
}

// removedAfter is how long a non-member waits without contact before it stops.
const removedAfter = 3 * time.Second
