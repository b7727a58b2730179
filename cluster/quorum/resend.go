package quorum

import (
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// Raft doubles its backoff after each failure to replicate to a follower, up to 10 s, and nothing
// interrupts that wait. A follower that returns would wait just as long for its metadata. So the
// transport hides failures from Raft: it holds the request until the follower responds to
// heartbeats, which Raft sends several times a second regardless, and then resends it. To the
// follower, that is a delayed or duplicate message, which Raft tolerates.

var resendBackoff = timeutil.Backoff{First: 10 * time.Millisecond, Max: 500 * time.Millisecond}

// deliver resends a request until the follower has accepted or rejected it based on its log, or is
// no longer this server's follower. A heartbeat is sent only once.
func (t *transport) deliver(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest,
	a *raft.AppendEntriesResponse,
) error {
	for n := 0; ; n++ {
		*a = raft.AppendEntriesResponse{}
		err := t.NetworkTransport.AppendEntries(id, to, q, a)
		t.coalescer.recordResponse(id, q, a, err)
		t.reportRollbackRejection(id, err)
		processed := err == nil && (a.Success || a.NoRetryBackoff || a.Term > q.Term) // otherwise the follower could not write
		if processed || isHeartbeat(q) || !t.awaitFollower(id, q.Term, resendBackoff.Delay(n)) {
			return err
		}
	}
}

// InstallSnapshot implements raft.Transport. The data can be read only once, so Raft does see a
// failure, but only one for each absence of the follower.
func (t *transport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest,
	a *raft.InstallSnapshotResponse, data io.Reader,
) error {
	err := t.NetworkTransport.InstallSnapshot(id, to, q, a, data)
	if err != nil {
		t.reportRollbackRejection(id, err)
		t.awaitFollower(id, q.Term, pollInterval)
	}
	return err
}

// awaitFollower sleeps for delay, and then waits until a follower responds to heartbeats. It
// returns false once this server no longer replicates to that follower in the given term.
func (t *transport) awaitFollower(id raft.ServerID, term uint64, delay time.Duration) bool {
	for ; timeutil.Sleep(t.coalescer.closed, delay) && t.leads(id, term); delay = pollInterval {
		if t.coalescer.respondsToHeartbeats(id) {
			return true
		}
	}
	return false
}

// leadsServer reports whether this server is the leader in a term, and id is a member.
func (q *Quorum) leadsServer(id raft.ServerID, term uint64) bool {
	return q.IsLeader() && q.Term() == term &&
		slices.ContainsFunc(configuration(q.node.Load()).Servers, func(s raft.Server) bool { return s.ID == id })
}
