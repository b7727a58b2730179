package quorum

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// A dying leader's last heartbeat races with the early election of the survivor that has the
// shorter log.
func TestCandidateWithADeadLeaderStillVotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := begin(t, quorumConfig{nodes: 3, pipes: true})
		leader := tr.leader()
		leader.create(t, 0, 1)
		tr.awaitSameImage()
		behind, ahead := tr.followers()[0], tr.followers()[1]
		tr.blockStreams(leader.id, behind.id, true)
		leader.create(t, 1, 2)
		tr.isolate(leader.id, true)
		tr.kill(leader)

		node := behind.node.Load()
		behind.campaignNow(node)
		synctest.Wait()
		// A real heartbeat has the old term, and passes that check just before the term rises.
		connectFakeLeader(t, int(leader.id), behind).append(node.CurrentTerm(), 0, 0, 0)
		if _, known := node.LeaderWithID(); known != leader.serverID || node.State() != raft.Candidate {
			t.Fatalf("it is a %s with the leader %q", node.State(), known)
		}
		time.Sleep(20 * electionTimeout)
		if state := ahead.node.Load().State(); state != raft.Leader {
			t.Errorf("the survivor with the longer log is a %s", state)
		}
	})
}
