package cluster

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// ChangeISR proposes new ISRs for partitions that this broker leads, and returns an error for each
// change. The error is nil once this broker's image has the change.
//
// Errors: *metadata.StalePartitionError and *metadata.StaleIncarnationError (read the image again),
// *metadata.IneligibleReplicaError (a member must not join), *metadata.UnknownTopicIDError, and
// those of package quorum. After a *quorum.UnknownOutcomeError the change may still be applied.
func (m *Member) ChangeISR(ctx context.Context, changes []controller.ISRChange) []error {
	self := metadata.Member{Broker: m.o.BrokerID, Incarnation: m.Incarnation()}
	view := m.ControllerView()
	errs := make([]error, len(changes))
	all := metadata.AlterPartitions{Broker: self.Broker, Incarnation: self.Incarnation}
	var at []int
	unmarked := m.markSuccessors(ctx, view, changes)
	for i, ch := range changes {
		cmd, err := view.ChangeISR(self, ch)
		if unmarked[i] {
			err = &metadata.IneligibleReplicaError{Broker: ch.Successor.Broker, Reason: "not reachable"}
		}
		if err != nil {
			errs[i] = err
			continue
		}
		all.Changes, at = append(all.Changes, cmd.Changes...), append(at, i)
	}
	if len(at) == 0 {
		return errs
	}
	// Use one command: changing many partitions of a topic costs about as much as changing one.
	err := m.o.Quorum.ProposeEach(ctx, []metadata.Command{all})[0]
	im := m.Image()
	for _, i := range at {
		errs[i] = err
		if err == nil && !epochsChanged(im, &changes[i]) {
			errs[i] = &metadata.IneligibleReplicaError{Broker: self.Broker, Reason: "proposing an ISR with an ineligible member"}
		}
	}
	return errs
}

// markSuccessors sets incomplete.CauseElectedOutOfSync on the logs of successors that were not in
// sync. It returns the indexes of the changes for which that has failed.
func (m *Member) markSuccessors(ctx context.Context, v controller.View, changes []controller.ISRChange) map[int]bool {
	self := metadata.Member{Broker: m.o.BrokerID}
	behind, index := map[controller.TopicPartition]metadata.BrokerID{}, map[controller.TopicPartition]int{}
	for i, ch := range changes {
		if ch.Successor == nil || ch.LossReported {
			continue
		}
		if cmd, err := v.ChangeISR(self, ch); err == nil && cmd.Changes[0].Kind == metadata.ElectionUnclean {
			t, _ := v.Image.TopicByID(ch.TopicID)
			name := controller.TopicPartition{Topic: t.Name, Partition: ch.Partition}
			behind[name], index[name] = ch.Successor.Broker, i
		}
	}
	marked, failed := m.markBehind(ctx, v.Image, behind), map[int]bool{}
	m.metrics.unclean.Add(float64(len(marked)))
	for name, i := range index {
		failed[i] = len(marked[name]) == 0
	}
	return failed
}

// epochsChanged reports whether a partition has changed since the proposal, in which case the
// proposal was either applied or never will be. This identifies the rejected changes of a batched
// command.
func epochsChanged(im *metadata.Image, ch *controller.ISRChange) bool {
	t, ok := im.TopicByID(ch.TopicID)
	if !ok || int(ch.Partition) >= len(t.Partitions) {
		return true
	}
	p := &t.Partitions[ch.Partition]
	return p.PartitionEpoch != ch.PartitionEpoch || p.LeaderEpoch != ch.LeaderEpoch
}

// Resign removes this broker as leader and ISR member of partitions whose logs it can no longer
// serve, provided that another replica can take over.
func (m *Member) Resign(ctx context.Context, partitions []controller.TopicPartition) error {
	return m.log.proposeUntilDone(ctx, unplanned, func(v controller.View) []metadata.Command {
		var changes []metadata.PartitionChange
		for _, p := range partitions {
			if ch, ok := v.ResignReplica(m.o.BrokerID, p); ok {
				changes = append(changes, ch)
			}
		}
		return alterCommands(changes)
	})
}

// LeaveISR takes this broker out of the ISRs of partitions that it follows, if those ISRs are large
// enough without it.
func (m *Member) LeaveISR(ctx context.Context, partitions []controller.TopicPartition) error {
	return m.log.proposeUntilDone(ctx, unplanned, func(v controller.View) []metadata.Command {
		return alterCommands(v.LeaveISR(m.o.BrokerID, partitions))
	})
}

// TakeOver makes this broker the leader of partitions whose leaders, in the given epochs, are
// missing records that this broker has.
func (m *Member) TakeOver(ctx context.Context, epochs map[controller.TopicPartition]metadata.LeaderEpoch) error {
	return m.log.proposeUntilDone(ctx, unplanned, func(v controller.View) []metadata.Command {
		var changes []metadata.PartitionChange
		for p, epoch := range epochs {
			if c, ok := v.TakeOverLeadership(m.o.BrokerID, p, epoch); ok {
				changes = append(changes, c)
			}
		}
		return alterCommands(changes)
	})
}
