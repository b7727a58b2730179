package clusterjoin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/bootstrap"
	"github.com/karstlog/karst/cluster/gossip"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/transport"
	"github.com/karstlog/karst/internal/node/rollbackcheck"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
)

// A broker whose metadata log is stale keeps its id and its partitions, and rejoins as a new Raft
// server, which is a nonvoter at first. It does so in three steps, and after a crash the next
// startup resumes them:
//
//  1. ReplaceRaftServer asks the leader to exchange the servers. The old one runs until then, so
//     that several brokers that rejoin concurrently cannot destroy the majority. A restart after
//     this step gets ErrServerReplaced.
//  2. The node quarantines the log. A restart after this step gets ErrLogMissing.
//  3. SetDirectoryID stores the new identity. After this step, the broker joins like any other.

// StaleLogError is the reason why a broker's local metadata log can no longer be used.
type StaleLogError string

// A server whose log is missing or outdated has lost votes and entries that other servers rely on.
const (
	ErrLogMissing     StaleLogError = "its metadata log is missing"
	ErrServerReplaced StaleLogError = "it last ran with a different data directory"
	ErrLogOutdated    StaleLogError = "its metadata log is an outdated copy"
)

func (s StaleLogError) Error() string { return string(s) }

// ErrVoterNeeded means that this broker's log is outdated, but the quorum would have no majority
// without its server.
var ErrVoterNeeded = errors.New("too few of the other voters are running")

// A rejoining broker retries every rejoinInterval. It waits up to rejoinTimeout for the other
// brokers to start.
const (
	rejoinInterval = 200 * time.Millisecond
	rejoinTimeout  = 15 * time.Second
)

// hadOutdatedLog reports whether this server started from an outdated log: the cluster knows of
// later activity of the server than its disk did. Call it once the server has caught up.
func (m *Member) hadOutdatedLog(ctx context.Context, q *quorum.Quorum) bool {
	me, registered := q.Image().Broker(m.StoredMembership().Node)
	if !registered || me.RaftServer != q.ServerID() {
		return false
	}
	// The other voters may commit a registration just as its broker is killed. But the log
	// directories record each run before it registers.
	if !slices.Contains(q.StateAtOpen().Incarnations, me.Incarnation) &&
		!rollbackcheck.IsLastIncarnation(m.o.FS, m.o.Config.LogDirs, me.Incarnation) {
		return true
	}
	// Only a leader to which the last run reported its progress can detect a copy that was taken
	// during that run.
	id, _ := q.Leader()
	leader, known := q.Image().Broker(id)
	if g, heard := m.gossip.FindBroker(int32(id)); !known || id == me.ID || heard && g.Incarnation != leader.Incarnation {
		return false // the leader is starting too
	}
	applied := raftServers(m.describeQuorum(ctx, id).GetServers()).of(me.ID).GetLogEnd()
	return uint64(applied) > q.StateAtOpen().LastIndex
}

// RunQuorum runs q. The removal that ReplaceRaftServer requests is not an error.
func (m *Member) RunQuorum(ctx context.Context, q *quorum.Quorum) error {
	err := q.Run(ctx)
	if m.replacing.Load() && errors.As(err, new(*quorum.RemovedError)) {
		return nil
	}
	return err
}

// ReplaceRaftServer asks the leader to replace this broker's Raft server with one for a new
// directory id. It changes nothing on disk. It returns ErrVoterNeeded, a *quorum.RemovedError if
// the broker is no longer a member, or another error that fails startup.
func (m *Member) ReplaceRaftServer(ctx context.Context, why StaleLogError, directory uuid.UUID) error {
	r, began := m.StoredMembership(), time.Now()
	request := bootstrap.JoinRequest{Directory: directory, Node: r.Node, Addr: m.addr, Admit: true}
	for delay := time.Duration(0); timeutil.Sleep(ctx.Done(), delay); delay = rejoinInterval {
		leader, servers := m.findLeader(ctx, 0)
		late := time.Since(began) > rejoinTimeout
		wait := "no leader of the metadata log responded; a majority of the voters must be running"
		switch {
		case why == ErrLogOutdated && !quorum.IsRemovedFromQuorum(m.quorum.Load()) && !m.hasMajorityWithoutSelf(servers):
			wait = ErrVoterNeeded.Error()
			if late {
				m.replacing.Store(false)
				return ErrVoterNeeded
			}
		case leader == metadata.NoBroker:
			if late && len(m.seeds)+len(m.gossip.Members()) == 0 {
				return errors.New("no other broker is known; restore raft/, or specify the other brokers with --join")
			}
		case servers.of(r.Node) == nil && !m.replacing.Load(): // an earlier request may have completed only in part
			return &quorum.RemovedError{Server: quorum.ServerID(r.Node, r.Directory)}
		default:
			m.replacing.Store(true)
			var err error
			if wait, err = m.askLeader(ctx, leader, request); wait == "" {
				return err
			}
		}
		m.o.OnWaiting(m.withUnreachablePeers(fmt.Sprintf("this broker must rejoin the cluster because %s, and is "+
			"waiting: %s", why, wait)))
	}
	return ctx.Err()
}

// askLeader sends a join request. It returns a reason to retry, an error if the request is
// rejected, or neither on success.
func (m *Member) askLeader(ctx context.Context, leader metadata.BrokerID, q bootstrap.JoinRequest) (string, error) {
	// If another process runs with this broker id, the leader may mistake this one for its restart,
	// and consider the other one dead.
	if m.findRunning(ctx, func(g gossip.Member) bool { return g.Broker == int32(q.Node) }) != "" {
		return "", errAlive(q.Node)
	}
	ctx, cancel := context.WithTimeout(ctx, 2*admissionTimeout)
	defer cancel()
	addr, _ := m.addrOf(leader)
	a, err := peers{m}.Join(ctx, addr, q)
	switch {
	case err != nil:
		return fmt.Sprintf("broker %d did not respond: %v", leader, err), nil
	case a.Rejection != "":
		return "", errAlive(q.Node)
	}
	return a.Wait, nil
}

func errAlive(id metadata.BrokerID) error {
	return fmt.Errorf("another process is running as broker %d; stop that process, then restart this one", id)
}

// hasMajorityWithoutSelf reports whether a majority of the other voters are running, which is
// required to remove this broker's server.
func (m *Member) hasMajorityWithoutSelf(servers raftServers) bool {
	voters, running := 0, 0
	for _, s := range servers {
		if s.GetVoter() && s.GetBroker() != int32(m.StoredMembership().Node) {
			voters++
			if m.quorum.Load().IsResponding(s.GetId()) {
				running++
			}
		}
	}
	return running > voters/2
}

// SetDirectoryID gives this broker the identity that ReplaceRaftServer has requested. The old Raft
// server must have stopped, and its files must be quarantined. Startup continues with
// ConfigureQuorum.
func (m *Member) SetDirectoryID(directory uuid.UUID) error {
	if err := m.bootstrapper.ReplaceDirectoryID(directory); err != nil {
		return err
	}
	m.found.Directory, m.found.NeedsAdmission = directory, true
	m.replacing.Store(false)
	m.cause.Store(nil)
	m.transport.ReopenListener(transport.RaftStream)
	meta := m.gossip.Meta()
	meta.Directory = directory
	return m.gossip.SetMeta(meta)
}
