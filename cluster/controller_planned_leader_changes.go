package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// This file has the planned leader changes that the controller makes on its own initiative.

// runPlannedChanges makes the controller's changes that need a handover, until ctx ends. It has its
// own goroutine, so that no failover waits for a handover.
func (t *controllerTerm) runPlannedChanges(ctx context.Context) {
	var retry <-chan time.Time
	repair := func() {
		retry = nil
		if t.makePlannedRepairs(ctx) {
			retry = time.After(maintenanceInterval)
		}
	}
	for {
		select {
		case changes := <-t.preferredElections:
			if applied, _ := t.alterPartitions(ctx, optional, changes); applied {
				timeutil.Wake(t.electionsApplied)
			}
		case <-t.plannedRepairs:
			repair()
		case <-retry:
			repair()
		case <-ctx.Done():
			return
		}
	}
}

// makePlannedRepairs makes the repairs that repairPartitions omits because they need a handover. It
// reports whether some must be retried.
func (t *controllerTerm) makePlannedRepairs(ctx context.Context) (retry bool) {
	v := t.log.view()
	var draining, reassigned []metadata.PartitionChange
	for topic := range v.Image.Topics() {
		for _, c := range v.RepairTopic(topic) {
			switch leader, _ := v.Image.Broker(topic.Partitions[c.Partition].Leader); {
			case !v.NeedsHandover(c):
			case leader.Draining:
				draining = append(draining, c)
			default:
				reassigned = append(reassigned, c)
			}
		}
	}
	_, drainFailed := t.alterPartitions(ctx, required, draining)
	t.alterPartitions(ctx, optional, reassigned)
	return drainFailed || len(reassigned) > 0
}

// ProposeBalancingChange proposes a command of automatic balancing. It omits the leader changes
// that could lose records with acks=1, and those that are waiting for their backoff. If it applies
// nothing and returns no error, the caller should decide again later.
func (m *Member) ProposeBalancingChange(ctx context.Context, cmd metadata.Command) (applied bool, err error) {
	if alter, isAlter := cmd.(metadata.AlterPartitions); isAlter {
		alter.Changes = m.postponed.due(m.Image(), alter.Changes, m.o.Mono())
		if len(alter.Changes) == 0 {
			return false, nil
		}
		cmd = alter
	}
	p := m.log.proposer(optional, m.o.Quorum.ProposeEach)
	err = p.propose(ctx, []metadata.Command{cmd})[0]
	m.postponed.add(p.omitted, m.o.Mono())
	if isPostponed(err) {
		return false, nil
	}
	return err == nil, err
}

// isPostponed reports whether err means that an automatic change was not made, and should be
// decided again later.
func isPostponed(err error) bool {
	return needsNewDecision(err) || errors.As(err, new(*controller.HandoverError))
}

// handoverBackoff spaces the attempts at an automatic leader change, because each attempt delays
// writes with acks=1.
var handoverBackoff = timeutil.Backoff{First: rebalanceInterval, Max: 5 * time.Minute}

// postponedChanges tracks the automatic leader changes whose handovers have failed. An entry
// expires when the partition epoch changes, so a successor that rejoins the ISR gets a new attempt
// immediately.
type postponedChanges struct {
	mu      sync.Mutex
	retries map[controller.Handover]handoverRetry
}

type handoverRetry struct {
	failures int
	at       time.Time
}

func (p *postponedChanges) add(failed map[controller.Handover]error, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.retries == nil {
		p.retries = map[controller.Handover]handoverRetry{}
	}
	for h := range failed {
		n := p.retries[h].failures
		p.retries[h] = handoverRetry{failures: n + 1, at: now.Add(handoverBackoff.Delay(n))}
	}
}

func (p *postponedChanges) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.retries)
}

// due returns the changes that are not waiting for their backoff.
func (p *postponedChanges) due(im *metadata.Image, changes []metadata.PartitionChange, now time.Time,
) []metadata.PartitionChange {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.retries, func(h controller.Handover, _ handoverRetry) bool {
		t, ok := im.TopicByID(h.TopicID)
		return !ok || int(h.Partition) >= len(t.Partitions) ||
			t.Partitions[h.Partition].PartitionEpoch > h.PartitionEpoch
	})
	return slices.DeleteFunc(slices.Clone(changes), func(c metadata.PartitionChange) bool {
		return now.Before(p.retries[controller.HandoverOf(c)].at)
	})
}
