package membership

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
)

// MemberState is a member's progress toward its target assignment. The values are those that a
// consumer group's records store.
type MemberState int8

// The values of MemberState.
const (
	MemberStable               MemberState = iota // it has the target assignment of its epoch
	MemberUnrevokedPartitions                     // it must revoke partitions
	MemberUnreleasedPartitions                    // it waits for partitions that other members hold
)

// AssignmentPlanner copies the assignor's input from the members. The function that it returns runs
// outside the lock, and returns the target assignments in the order of the members.
type AssignmentPlanner[K comparable, D any] func(members []*Member[K, D]) func() []PartitionSet[K]

// UpdateTargetAssignment computes a new target assignment if the group epoch has increased, no
// computation is running, and the last assignment is at least interval old. In any case it
// continues the member's request by calling the continuation then.
func (r *Tracker[K, D]) UpdateTargetAssignment(
	s *group.MembershipStep, m *Member[K, D], interval time.Duration, plan AssignmentPlanner[K, D], then func(*group.MembershipStep) error,
) error {
	age := s.Now.Wall - r.targetTime // negative if the clock was set back
	early := r.targetTime != 0 && age >= 0 && age < interval.Milliseconds() || s.AwaitsRejoinAfterReset()
	if r.Epoch == r.TargetEpoch || r.assigning || early {
		return then(s)
	}
	r.assigning = true
	epoch, members, resume := r.Epoch, r.Members(), r.ContinueIfLatestRequest(m, then)
	assign := plan(members)
	var targets []PartitionSet[K]
	s.RunOutsideLock(func() { targets = assign() }, func(s *group.MembershipStep) error {
		r.assigning = false
		if epoch > r.TargetEpoch {
			r.setTarget(s, epoch, members, targets)
		}
		return resume(s)
	})
	return nil
}

// ContinueIfLatestRequest wraps the continuation of a request that waits for a job. The wrapper
// fails the request if the member has left or sent a newer request meanwhile.
func (r *Tracker[K, D]) ContinueIfLatestRequest(m *Member[K, D], then func(*group.MembershipStep) error) func(*group.MembershipStep) error {
	requests := m.requests
	return func(s *group.MembershipStep) error {
		if r.members.Get(m.ID) != m || m.requests != requests {
			return group.ErrUnknownMember
		}
		return then(s)
	}
}

func (r *Tracker[K, D]) setTarget(s *group.MembershipStep, epoch int32, members []*Member[K, D], targets []PartitionSet[K]) {
	for i, m := range members {
		if r.members.Get(m.ID) == m && (m.Target == nil || !m.Target.Equal(targets[i])) {
			m.Target = targets[i]
			r.putRecords(s, m, r.schema.Target)
		}
	}
	r.TargetEpoch, r.targetTime = epoch, s.Now.Wall
	r.saveTargetEpoch(s)
	for _, m := range r.members.All() {
		r.updateReconciled(m)
	}
}

func (r *Tracker[K, D]) saveTargetEpoch(s *group.MembershipStep) { r.putTargetEpoch(s, r.targetTime) }

// SaveActivity writes the record that holds the group's activity and partition counts again.
func (r *Tracker[K, D]) SaveActivity(s *group.MembershipStep) {
	r.putTargetEpoch(s, cmp.Or(r.targetTime, r.emptySince))
}

func (r *Tracker[K, D]) putTargetEpoch(s *group.MembershipStep, atMs int64) {
	tags := [...]codec.Writer{group.TagActivity: s.EncodedActivity(), group.TagPartitionCounts: s.EncodedPartitionCounts()}
	if atMs != 0 {
		tags[0] = codec.Writer{}.Int64(atMs)
	}
	s.PutRecord(r.schema.TargetEpochType, "", codec.NewValueWriter().Int32(r.TargetEpoch).TaggedFields(tags[:]...))
}

// Reconcile moves a member toward its target assignment. The member first revokes the partitions
// that are no longer in its target. It then gets the target epoch, and those of its new partitions
// that are free. owned is nil if the heartbeat does not list the member's partitions. wanted,
// unless nil, selects the keys that the member may keep and get. The result reports whether the
// response must include m.Assigned.
func (r *Tracker[K, D]) Reconcile(s *group.MembershipStep, m *Member[K, D], owned PartitionSet[K], wanted func(K) bool) (send bool) {
	send = !m.assignmentSent || m.dropped != s.DroppedResponses()
	m.assignmentSent, m.dropped = true, s.DroppedResponses()
	if !r.unreconciled.Get(m) && wanted == nil {
		return send
	}
	mayOwn := func(set PartitionSet[K]) bool {
		return len(set) > 0 && !r.schema.Shared && (owned == nil || len(set.Filter(owned.Has)) > 0)
	}
	if mayOwn(m.Revoking) {
		return send
	}
	if !m.missedEpoch { // this response may be lost too
		m.PreviousEpoch = max(m.Epoch, JoinEpoch)
	}
	before, target := m.Assigned, m.Target
	if wanted != nil {
		target = target.Filter(func(k K, _ int32) bool { return wanted(k) })
	}
	if surplus := before.Minus(target); mayOwn(surplus) {
		r.setMemberState(s, m, MemberUnrevokedPartitions, before.Minus(surplus), surplus)
		return true
	}
	r.setHeldPartitions(m, before.Filter(target.Has), nil)
	next := target.Filter(func(k K, p int32) bool { return before.Has(k, p) || !r.MustWaitForPartition(m, k, p) })
	m.Epoch = r.TargetEpoch
	progress := MemberStable
	if !next.Equal(target) {
		progress = MemberUnreleasedPartitions
	}
	r.setMemberState(s, m, progress, next, nil)
	return send || !next.Equal(before)
}

// MustWaitForPartition reports whether a member must wait for a partition that it does not hold.
func (r *Tracker[K, D]) MustWaitForPartition(m *Member[K, D], k K, partition int32) bool {
	if r.schema.Blocked != nil {
		return r.schema.Blocked(m, k, partition)
	}
	return len(r.PartitionOwners(k, partition)) > 0
}

// PartitionOwners lists the members that have a partition assigned or have yet to revoke it. The
// list is empty if Schema.Shared is set.
func (r *Tracker[K, D]) PartitionOwners(k K, partition int32) []*Member[K, D] {
	u := PartitionKey[K]{k, partition}
	if r.holders == nil && !r.schema.Shared {
		for _, only := range r.members.All() {
			if _, held := only.AssignedEpochs.Lookup(u); held {
				return []*Member[K, D]{only}
			}
		}
	}
	return r.holders[u]
}

func (r *Tracker[K, D]) setMemberState(s *group.MembershipStep, m *Member[K, D], p MemberState, assigned, revoking PartitionSet[K]) {
	m.State = p
	r.setHeldPartitions(m, assigned, revoking)
	r.updateReconciled(m)
	r.SetRebalanceTimer(s.Now, m, false)
	r.SetRebalanceTimer(s.Now, m, p == MemberUnrevokedPartitions)
	r.putRecords(s, m, r.schema.Current)
	r.maybeEndRebalance(s)
}

// setHeldPartitions sets the partitions that a member has assigned and those that it has yet to
// revoke.
func (r *Tracker[K, D]) setHeldPartitions(m *Member[K, D], assigned, revoking PartitionSet[K]) {
	if len(assigned) > 0 && assigned.Equal(m.Target) {
		assigned = m.Target // one copy is enough
	}
	if len(revoking) == 0 {
		revoking = nil
	}
	m.Assigned, m.Revoking = assigned, revoking
	if r.schema.Shared {
		return
	}
	for _, u := range m.AssignedEpochs.Keys() {
		if assigned.Has(u.Key, u.Partition) || revoking.Has(u.Key, u.Partition) {
			continue
		}
		m.AssignedEpochs.Delete(u)
		if r.holders == nil {
			continue
		}
		if r.holders[u] = slices.DeleteFunc(r.holders[u], func(h *Member[K, D]) bool { return h == m }); len(r.holders[u]) == 0 {
			delete(r.holders, u)
		}
	}
	for _, set := range []PartitionSet[K]{assigned, revoking} {
		for k, p := range set.All() {
			u := PartitionKey[K]{k, p}
			if _, ok := m.AssignedEpochs.Lookup(u); !ok {
				m.AssignedEpochs.Set(u, max(m.Epoch, JoinEpoch))
			}
			if r.holders != nil && !slices.Contains(r.holders[u], m) {
				r.holders[u] = append(r.holders[u], m)
			}
		}
	}
}

func (r *Tracker[K, D]) updateReconciled(m *Member[K, D]) {
	if m.Epoch == r.TargetEpoch && m.State == MemberStable {
		r.unreconciled.Delete(m)
	} else {
		r.unreconciled.Set(m, true)
	}
}

// CheckCommit accepts a commit at the member's epoch. It accepts an older epoch for partitions that
// the member has held since then, because a commit can be in flight together with the heartbeat
// that raises the epoch (KIP-1251). key finds the key of an offset.
func (r *Tracker[K, D]) CheckCommit(c *group.CommitRequest, key func(*group.OffsetToCommit) K) error {
	m, err := r.FindMember(c.MemberID, "")
	switch {
	case err != nil:
		return err
	case !c.SupportsMemberEpoch:
		return group.ErrCommitVersionTooOld
	case c.Generation == m.Epoch:
		return nil
	}
	for i := range c.Offsets {
		o := &c.Offsets[i]
		since, held := m.AssignedEpochs.Lookup(PartitionKey[K]{key(o), o.Partition})
		if !held || c.Generation < since || c.Generation > m.Epoch {
			return staleEpochError(c.Generation, m.Epoch)
		}
	}
	return nil
}

// CheckOffsetFetch returns an error unless an OffsetFetch has the member's current epoch.
func (r *Tracker[K, D]) CheckOffsetFetch(memberID string, epoch int32) error {
	m, err := r.FindMember(memberID, "")
	if err == nil && epoch != m.Epoch {
		return staleEpochError(epoch, m.Epoch)
	}
	return err
}

func staleEpochError(got, want int32) error {
	return fmt.Errorf("%w (got %d, expected %d)", group.ErrStaleEpoch, got, want)
}

// rebalanceTracker tracks a rebalance, from the moment the group epoch rises until every member has
// its target assignment.
type rebalanceTracker struct {
	began time.Duration
	entry *group.Rebalance // nil while none is running
}

// begin starts a rebalance unless one is running.
func (h *rebalanceTracker) begin(now group.ClockReading, cause group.RebalanceCause, member string) {
	if h.entry == nil {
		*h = rebalanceTracker{began: now.Mono, entry: &group.Rebalance{Cause: cause, Member: member, Started: now.Wall}}
	}
}

func (r *Tracker[K, D]) allReconciled() bool {
	return r.Epoch == r.TargetEpoch && r.unreconciled.Len() == 0
}

func (r *Tracker[K, D]) maybeEndRebalance(s *group.MembershipStep) {
	if h := &r.history; h.entry != nil && r.allReconciled() {
		h.entry.Generation, h.entry.Members, h.entry.Took = r.Epoch, r.Len(), s.Now.Mono-h.began
		s.RecordRebalance(*h.entry)
		h.entry = nil
	}
}
