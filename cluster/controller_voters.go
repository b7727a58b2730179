package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
)

const (
	// maxPromotionLag is how many entries a server may be behind and still become a voter.
	maxPromotionLag = 1000
	// maxVoterSteps bounds the voter changes in one round of maintenance.
	maxVoterSteps = 8
)

// checkMajorityWithout rejects the removal of a live voter that the majority needs. Raft would
// adopt the smaller configuration, and could then commit nothing until a dead voter returned.
func (a *Admin) checkMajorityWithout(id metadata.BrokerID) error {
	servers, _ := a.log.quorum.Servers()
	voters, live, needed := 0, 0, false
	for _, s := range servers {
		b, known := a.log.quorum.Image().Broker(s.Broker)
		switch runs := known && !b.Fenced; {
		case s.Suffrage != quorum.Voter:
		case s.Broker == id:
			needed = runs
		case runs:
			voters, live = voters+1, live+1
		default:
			voters++
		}
	}
	if !needed || live > voters/2 {
		return nil
	}
	return &QuorumRemovalError{fmt.Sprintf("without broker %d, only %d of the %d remaining voters would be running, which is "+
		"not a majority; first start or remove the brokers that are down", id, live, voters)}
}

// removeQueuedServers removes the Raft servers of the brokers that are queued for removal from the
// quorum.
func (t *controllerTerm) removeQueuedServers(ctx context.Context) {
	ids := t.quorumRemovals.take()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for _, id := range ids {
		servers, index := t.quorum.Servers()
		for _, s := range servers {
			if s.Broker != id || s.ID == t.quorum.ServerID() {
				continue
			}
			if err := t.quorum.RemoveServer(ctx, s.ID, index); err != nil {
				t.logger.Warn("failed to remove a server from the metadata quorum", "server", s.ID, "err", err)
			} else {
				t.logger.Info("removed a server from the metadata quorum", "server", s.ID)
			}
			break // further servers are removed when their removal is requested again
		}
	}
}

// adjustVoters adjusts the set of voters. It makes the individual changes back to back, because an
// intermediate state, such as an even number of voters, is worse than both the initial and the
// final state.
func (t *controllerTerm) adjustVoters(ctx context.Context, now time.Time) {
	for range maxVoterSteps {
		if !t.changeOneVoter(ctx, now) {
			return
		}
	}
}

func (t *controllerTerm) changeOneVoter(ctx context.Context, now time.Time) (done bool) {
	servers, index := t.quorum.Servers()
	list := make([]controller.QuorumServer, len(servers))
	for i, s := range servers {
		p := t.liveness.progress(s.Broker)
		list[i] = controller.QuorumServer{
			ID: s.ID, Broker: s.Broker, Voter: s.Suffrage == quorum.Voter,
			CaughtUp: now.Sub(p.at) < time.Second && p.index+maxPromotionLag >= t.quorum.Image().Index(),
		}
		if since, fenced := t.fencedSince[s.Broker]; fenced {
			list[i].FencedFor = now.Sub(since)
		} else if since, active := t.activeSince[s.Broker]; active {
			list[i].ActiveFor = now.Sub(since)
		} else {
			list[i].Impaired = true
		}
	}
	step, ok := t.log.view().NextVoterChange(list, t.quorum.ServerID())
	if !ok {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var err error
	switch step.Action {
	case controller.VoterActionPromote:
		err = t.quorum.AddVoter(ctx, step.Server, index)
	case controller.VoterActionDemote:
		err = t.quorum.DemoteVoter(ctx, step.Server, index)
	case controller.VoterActionRemove:
		err = t.quorum.RemoveServer(ctx, step.Server, index)
	}
	t.reportOutcome("the voters of the metadata log", err)
	if err != nil {
		t.logger.Warn("failed to change the membership of the metadata quorum",
			"server", step.Server, "action", step.Action.String(), "err", err)
		return false
	}
	t.logger.Info("quorum changed", "server", step.Server, "action", step.Action.String())
	return true
}
