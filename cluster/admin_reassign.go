package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/placement"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Reassign starts or cancels partition reassignments. Each one succeeds or fails independently. It
// returns when the reassignments have started. Errors: those of controller.View.Reassign and of
// package quorum.
func (a *Admin) Reassign(ctx context.Context, rs []controller.Reassignment) []error {
	return a.ReassignThrottled(ctx, rs, 0)
}

// ReassignThrottled is Reassign with a throttle that is removed when the reassignments end. A rate
// of 0 means no throttle. See metadata.ReassignmentThrottle.
func (a *Admin) ReassignThrottled(ctx context.Context, rs []controller.Reassignment, bytesPerSecond int64) []error {
	decision := func(v controller.View, i int) (metadata.PartitionChange, error) { return v.Reassign(rs[i]) }
	errs := a.log.changePartitions(ctx, optional, len(rs), bytesPerSecond, decision)
	var omitted []int
	for i, err := range errs {
		if errors.As(err, new(*controller.HandoverError)) {
			omitted = append(omitted, i)
		}
	}
	if len(omitted) == 0 {
		return errs
	}
	// These reassignments would have replaced their leaders immediately, but the handover failed.
	// Only start them, and let the controller complete them later. The exception is a reassignment
	// that drops a newly added replica which is the leader: that leader change cannot wait.
	decision = func(v controller.View, n int) (metadata.PartitionChange, error) {
		r := rs[omitted[n]]
		r.StartOnly = true
		return v.Reassign(r)
	}
	for n, err := range a.log.changePartitions(ctx, required, len(omitted), bytesPerSecond, decision) {
		errs[omitted[n]] = err
	}
	return errs
}

// ElectionResult is the result of ElectLeaders for one partition.
type ElectionResult struct {
	controller.TopicPartition
	Err error
}

// ElectLeaders makes the preferred replicas the leaders of the given partitions. If unclean is set,
// it instead elects the replica with the longest log for partitions without a leader. If the list
// of partitions is nil, it considers all partitions, and leaves those that need no election out of
// the result. A preferred election fails with *controller.HandoverError if it could lose records.
func (a *Admin) ElectLeaders(ctx context.Context, of []controller.TopicPartition, unclean bool) []ElectionResult {
	all := of == nil
	if all {
		if err := a.log.awaitLatestImage(ctx); err != nil {
			a.logger.Debug("elections on an image that may be old", "err", err)
		}
		im := a.log.quorum.Image()
		for t := range im.Topics() {
			for i := range t.Partitions {
				of = append(of, controller.TopicPartition{Topic: t.Name, Partition: int32(i)})
			}
		}
	}
	var ends map[controller.TopicPartition][]controller.LogEnd
	kind := optional
	if unclean {
		kind, ends = unplanned, a.prepareUnclean(ctx, of)
	}
	decision := func(v controller.View, i int) (metadata.PartitionChange, error) {
		if unclean {
			return v.ElectLongestLog(of[i], ends[of[i]])
		}
		return v.ElectLeader(of[i], false)
	}
	errs := a.log.changePartitions(ctx, kind, len(of), 0, decision)
	var out []ElectionResult
	for i, err := range errs {
		if _, unneeded := err.(*controller.ElectionNotNeededError); all && unneeded { //nolint:errorlint // it is never wrapped
			continue
		}
		out = append(out, ElectionResult{of[i], err})
	}
	return out
}

// prepareUnclean returns the log ends for unclean elections, and marks the logs that will win as
// possibly incomplete. These elections are the operator's last resort, so they take place even if
// the marking fails.
func (a *Admin) prepareUnclean(ctx context.Context, of []controller.TopicPartition,
) map[controller.TopicPartition][]controller.LogEnd {
	v := a.log.view()
	ends, leaders := a.member.collectLogEnds(ctx, v.Image, of), map[controller.TopicPartition]metadata.BrokerID{}
	for p, logs := range ends {
		if c, err := v.ElectLongestLog(p, logs); err == nil && c.Kind == metadata.ElectionUnclean {
			leaders[p] = c.Leader
		}
	}
	a.member.markBehind(ctx, v.Image, leaders)
	return ends
}

// BrokerNotEmptyError means that a broker cannot be removed, because it is alive and has replicas.
type BrokerNotEmptyError struct {
	Broker     metadata.BrokerID
	Partitions int
}

func (e *BrokerNotEmptyError) Error() string {
	return fmt.Sprintf("broker %d still has replicas of %d partitions; decommission it first, or stop it",
		e.Broker, e.Partitions)
}

// maxEvacuating is how many partitions are reassigned away from a broker at a time.
const maxEvacuating = 500

// DecommissionRequest holds the parameters for moving all replicas off a broker that is
// decommissioned.
type DecommissionRequest struct {
	Broker   metadata.BrokerID
	Throttle int64                          // bytes per second; 0: none
	Measure  func() controller.StorageUsage // called only to plan; nil: sizes are unknown
	Since    *kctlmsg.DecommissionProgress  // see kctlmsg.DecommissionRequest; nil: begin or resume
}

func (e DecommissionRequest) plan(l *metadataLog) (controller.View, placement.Plan, error) {
	var m controller.StorageUsage
	if e.Measure != nil {
		m = e.Measure()
	}
	v := l.view()
	plan, err := controller.PlanEvacuation(v, e.Broker, m)
	return v, plan, err
}

// Decommission drains a broker and reassigns its replicas to other brokers, a few hundred at a
// time. The result left is how many partitions still have a replica on it. Call Decommission again
// until only replicas that cannot be moved remain (controller.StrandedReplica), then call AbandonReplicas
// and RemoveBroker. If CheckDecommission fails, or the decommission was cancelled after e.Since,
// nothing is changed.
func (a *Admin) Decommission(ctx context.Context, e DecommissionRequest) (left int, err error) {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return 0, err
	}
	var plan placement.Plan
	v := a.log.view()
	expected := v.DecommissionProgress(e.Broker)
	left = expected.Left
	if e.Since != nil && expected.CancelledSince(*e.Since) {
		return left, nil
	}
	moving := len(reassignmentsOffBroker(v, e.Broker, func(_ metadata.PartitionID, p *metadata.Partition) bool {
		return p.Leader != metadata.NoBroker
	}))
	if moving == 0 {
		plan, err = a.CheckDecommission(e)
	} else if left > moving+len(v.StrandedReplicas(e.Broker)) && moving <= maxEvacuating/2 {
		_, plan, err = e.plan(a.log)
	}
	if err != nil {
		return left, err
	}
	if _, registered := v.Image.Broker(e.Broker); registered && (e.Since == nil || !expected.Draining) {
		if _, err := a.Drain(ctx, e.Broker, true); err != nil {
			return left, err
		}
		expected.Draining = true
	}
	var rs []controller.Reassignment
	for _, m := range plan.Reassignments[:min(len(plan.Reassignments), max(0, maxEvacuating-moving))] {
		rs = append(rs, controller.NewReassignment(m.Topic, m.Index, m.To))
		if slices.Contains(m.From, int32(e.Broker)) {
			expected.Reassigning++
		}
	}
	if e.Since != nil {
		return left, a.continueEvacuation(ctx, e, expected, rs)
	}
	if e.Throttle > 0 { // the command may be run again with another rate
		v := a.log.view()
		throttles := metadata.ThrottlesOf(v.Image)
		rs = append(rs, reassignmentsOffBroker(v, e.Broker, func(of metadata.PartitionID, p *metadata.Partition) bool {
			return len(p.Adding) > 0 && throttles[of].BytesPerSecond != e.Throttle
		})...)
	}
	return left, cmp.Or(a.ReassignThrottled(ctx, rs, e.Throttle)...)
}

// continueEvacuation starts further reassignments, and cancels them again if the decommission was
// cancelled while they were being planned. It checks for a cancellation after its own write, and
// CancelDecommission lists the reassignments after its own write, so at least one of the two sees
// the other's change.
func (a *Admin) continueEvacuation(ctx context.Context, e DecommissionRequest, expected kctlmsg.DecommissionProgress,
	rs []controller.Reassignment,
) error {
	if len(rs) == 0 {
		return nil
	}
	if err := cmp.Or(a.ReassignThrottled(ctx, rs, e.Throttle)...); err != nil {
		return err
	}
	if cancelled, err := a.DecommissionCancelled(ctx, e.Broker, expected); err != nil || !cancelled {
		return err
	}
	return a.cancelReassignments(ctx, rs)
}

// DecommissionCancelled reports whether a decommission was cancelled after it had reached the
// progress since.
func (a *Admin) DecommissionCancelled(ctx context.Context, id metadata.BrokerID, since kctlmsg.DecommissionProgress) (bool, error) {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return false, err
	}
	return a.log.view().DecommissionProgress(id).CancelledSince(since), nil
}

// cancelReassignments cancels those of the given reassignments that are still running.
func (a *Admin) cancelReassignments(ctx context.Context, rs []controller.Reassignment) error {
	for i := range rs {
		rs[i].Replicas = nil
	}
	ended := func(err error) bool { return errors.As(err, new(*controller.NoReassignmentError)) }
	return errors.Join(slices.DeleteFunc(a.Reassign(ctx, rs), ended)...)
}

// LiveLogEnds asks the live replicas of leaderless partitions where their logs end.
func (a *Admin) LiveLogEnds(ctx context.Context, of []controller.StrandedReplica,
) map[controller.TopicPartition][]controller.LogEnd {
	partitions := make([]controller.TopicPartition, len(of))
	for i, s := range of {
		partitions[i] = s.TopicPartition
	}
	return a.member.collectLogEnds(ctx, a.log.quorum.Image(), partitions)
}

// AbandonReplicas drops those replicas of a dead broker that cannot be reassigned and that the
// operator has agreed to lose; see controller.View.AbandonReplicas.
func (a *Admin) AbandonReplicas(ctx context.Context, id metadata.BrokerID, agreed []controller.StrandedReplica) error {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return err
	}
	ends := a.LiveLogEnds(ctx, agreed)
	var rejection error
	err := a.log.proposeUntilDone(ctx, unplanned, func(v controller.View) []metadata.Command {
		var changes []metadata.PartitionChange
		changes, rejection = v.AbandonReplicas(id, agreed, ends)
		return alterCommands(changes)
	})
	if err = cmp.Or(rejection, err); err == nil {
		a.logger.Warn("decommissioning with --give-up: abandoned the dead broker's replicas that could not be moved",
			"broker", id, "partitions", len(agreed))
	}
	return err
}

// reassignmentsOffBroker returns the running reassignments that take a replica off the given broker
// and that the function chosen accepts.
func reassignmentsOffBroker(v controller.View, id metadata.BrokerID,
	chosen func(metadata.PartitionID, *metadata.Partition) bool,
) (rs []controller.Reassignment) {
	for t := range v.Image.Topics() {
		for i := range t.Partitions {
			p, of := &t.Partitions[i], metadata.PartitionID{Topic: t.ID, Partition: int32(i)}
			if slices.Contains(p.Removing, id) && chosen(of, p) {
				rs = append(rs, controller.NewReassignment(t.Name, int32(i), controller.TargetReplicas(p)))
			}
		}
	}
	return rs
}

// CancelDecommission lets a broker lead partitions again, and then cancels the reassignments away
// from it; continueEvacuation explains the order. For a broker that was removed by force, only the
// reassignments remain to be cancelled.
func (a *Admin) CancelDecommission(ctx context.Context, id metadata.BrokerID) error {
	if _, err := a.Drain(ctx, id, false); err != nil && !errors.As(err, new(*metadata.UnknownBrokerError)) {
		return err
	}
	all := func(metadata.PartitionID, *metadata.Partition) bool { return true }
	return a.cancelReassignments(ctx, reassignmentsOffBroker(a.log.view(), id, all))
}

// CheckDecommission returns the plan for the replicas that are not being reassigned yet, or the
// reason why a decommission could not be completed.
func (a *Admin) CheckDecommission(e DecommissionRequest) (placement.Plan, error) {
	v, plan, err := e.plan(a.log)
	return plan, cmp.Or(err, controller.CheckReassignments(v, plan.Reassignments), a.checkOtherVoter(e.Broker))
}

// CheckBrokerRemoval returns the reason why a broker cannot be removed, if there is one.
func (a *Admin) CheckBrokerRemoval(id metadata.BrokerID) error {
	v := a.log.view()
	b, ok := v.Image.Broker(id)
	if !ok {
		return &metadata.UnknownBrokerError{Broker: id}
	}
	if left, _ := v.ReplicaCounts(id); left > 0 && !b.Fenced {
		return &BrokerNotEmptyError{id, left}
	}
	return a.checkOtherVoter(id)
}

func (a *Admin) checkOtherVoter(id metadata.BrokerID) error {
	servers, _ := a.log.quorum.Servers()
	if slices.ContainsFunc(servers, func(s quorum.Server) bool { return s.Broker != id && s.Suffrage == quorum.Voter }) {
		return a.checkMajorityWithout(id)
	}
	return &QuorumRemovalError{fmt.Sprintf("broker %d is the only voter of the metadata log; expand the cluster to three "+
		"brokers first", id)}
}

// UnregisterBroker removes a fenced broker from the image. Partitions keep it in their replica
// lists.
// Errors: *metadata.UnknownBrokerError, and *metadata.BrokerInUseError while the broker is alive.
func (a *Admin) UnregisterBroker(ctx context.Context, id metadata.BrokerID) error {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return err
	}
	b, ok := a.log.quorum.Image().Broker(id)
	if !ok {
		return &metadata.UnknownBrokerError{Broker: id}
	}
	return a.log.propose(ctx, []metadata.Command{metadata.UnregisterBroker{ID: id, Incarnation: b.Incarnation}})[0]
}

// RemoveBroker removes a broker from the quorum and then from the image. A live broker must have no
// replicas (*BrokerNotEmptyError). A dead broker is removed although it has replicas, and they are lost.
func (a *Admin) RemoveBroker(ctx context.Context, id metadata.BrokerID) error {
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return err
	}
	if err := a.CheckBrokerRemoval(id); err != nil {
		return err
	}
	if err := a.leaveQuorum(ctx, id); err != nil {
		return err
	}
	if fence, ok := a.log.view().FenceBroker(id); ok {
		if err := a.log.propose(ctx, []metadata.Command{fence})[0]; err != nil {
			return err
		}
	}
	return a.UnregisterBroker(ctx, id)
}
