// Package membership implements what consumer, share and streams groups have in common: members and
// their sessions, epochs, the target assignment, and the reconciliation by which each member
// reaches it (KIP-848). Each group type embeds a Tracker, and describes its record formats and
// rules with a Schema.
//
// The group epoch increases when the input of the assignor changes. The target epoch is the group
// epoch for which the target assignment was computed. A member's epoch is the newest target epoch
// for which it has nothing left to revoke.
//
// To handle a heartbeat, a group either calls Leave, or calls FindOrAddMember, SaveMember, BumpGroupEpoch (if the
// assignor's input changed), UpdateTargetAssignment and Reconcile, in that order. The package is pure.
package membership

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/codec"
)

// Member epochs with a special meaning in heartbeats.
const (
	JoinEpoch        = 0
	LeaveEpoch       = -1
	StaticLeaveEpoch = -2 // a static member leaves and keeps its assignment
)

const never = time.Duration(math.MaxInt64)

// Member is a member of a group. D holds the data that is specific to the group type.
type Member[K comparable, D any] struct {
	ID, InstanceID               string
	RackID, ClientID, ClientHost string
	RebalanceTimeout             time.Duration
	Data                         D

	// The remaining fields are set only by the Tracker and by the decoders of a Schema.

	Epoch, PreviousEpoch       int32
	State                      MemberState
	Target, Assigned, Revoking PartitionSet[K]
	AssignedEpochs             AssignmentEpochs[K] // for Assigned and Revoking

	session, rebalance time.Duration // deadlines
	requests           uint64        // the number of calls of RenewSession
	assignmentSent     bool          // this coordinator has sent the member its assignment
	dropped            uint64        // group.MembershipStep.DroppedResponses at the member's last response
	missedEpoch        bool          // the member's last heartbeat had PreviousEpoch
}

// Codec is the record type and the value format of one part of a member. Decode gets a reader that
// is positioned after the version.
type Codec[K comparable, D any] struct {
	Type   int16
	Encode func(*Member[K, D]) []byte
	Decode func(*Member[K, D], *codec.Reader)
}

// Schema holds the record formats and rules that differ between consumer, share and streams groups.
type Schema[K comparable, D any] struct {
	Member, Target, Current Codec[K, D]
	TargetEpochType         int16
	// SaveGroup writes the record that holds the group epoch.
	SaveGroup func(*group.MembershipStep)
	// Session is the session timeout of a member.
	Session func(*Member[K, D]) time.Duration

	// The remaining fields are optional.

	// Shared indicates that several members may hold the same partition, so they get their target
	// assignment immediately.
	Shared bool
	// Blocked reports whether a member must wait for a partition. By default it waits while there are PartitionOwners.
	Blocked func(m *Member[K, D], k K, partition int32) bool
	// Replaceable reports whether a static member may be replaced although it has not left.
	Replaceable func(*Member[K, D]) bool
	// Removed is called after a member is removed, before the group epoch rises.
	Removed func(*group.MembershipStep, *Member[K, D])
}

// Tracker holds the members of one group. Embedded, it provides most of group.Membership.
type Tracker[K comparable, D any] struct {
	Epoch, TargetEpoch int32

	schema       Schema[K, D]
	members      group.SmallMap[string, *Member[K, D]]
	instances    group.SmallMap[string, *Member[K, D]]
	holders      map[PartitionKey[K]][]*Member[K, D] // nil until there are two members
	unreconciled group.SmallMap[*Member[K, D], bool] // members that have not reached the target
	assigning    bool                                // a job computes the target
	targetTime   int64                               // when the target was computed, in milliseconds since 1970; 0: never
	emptySince   int64
	changed      time.Duration // when the group epoch last rose
	wake         time.Duration // no deadline is earlier
	history      rebalanceTracker
}

// LoadTracker builds the Tracker of a group from its records. epoch is the stored group epoch, or 0. A
// member with an unreadable record is left out, and so has to rejoin.
func LoadTracker[K comparable, D any](schema Schema[K, D], now group.ClockReading, epoch int32, rs group.CompactedRecords) *Tracker[K, D] {
	r := &Tracker[K, D]{schema: schema, changed: never, wake: never}
	v := codec.NewValueReader(rs[group.RecordKey{Type: schema.TargetEpochType}])
	r.TargetEpoch = max(v.Int32(), 1)
	v.TaggedFields(func(tag uint64, data []byte) {
		if tag == 0 {
			r.targetTime = codec.NewTaggedFieldReader(data).Int64()
		}
	})
	r.Epoch, r.emptySince = max(epoch, r.TargetEpoch), cmp.Or(r.targetTime, now.Wall)
	for id := range rs.OfType(schema.Member.Type) {
		m, readable := &Member[K, D]{ID: id}, true
		for _, c := range []Codec[K, D]{schema.Member, schema.Target, schema.Current} {
			if value := rs[group.RecordKey{Type: c.Type, Name: id}]; value != nil {
				v := codec.NewValueReader(value)
				c.Decode(m, v)
				readable = readable && v.Err == nil
			}
		}
		if readable {
			r.insert(now, m)
		} else {
			r.Epoch = max(r.Epoch, r.TargetEpoch+1)
		}
	}
	if r.Len() == 0 {
		r.targetTime = 0
	}
	return r
}

// ImportClassicMembers fills a new Tracker with the members of a classic group, at their generation.
func (r *Tracker[K, D]) ImportClassicMembers(s *group.MembershipStep, epoch int32, members []*Member[K, D]) {
	r.Epoch, r.TargetEpoch = epoch, epoch
	r.schema.SaveGroup(s)
	for _, m := range members {
		r.insert(s.Now, m)
		r.putRecords(s, m, r.schema.Member, r.schema.Target, r.schema.Current)
	}
	r.saveTargetEpoch(s)
}

func (r *Tracker[K, D]) insert(now group.ClockReading, m *Member[K, D]) {
	if r.holders == nil && r.Len() == 1 {
		r.holders = map[PartitionKey[K]][]*Member[K, D]{}
		first := r.Members()[0]
		r.setHeldPartitions(first, first.Assigned, first.Revoking)
	}
	r.members.Set(m.ID, m)
	if m.InstanceID != "" {
		r.instances.Set(m.InstanceID, m)
	}
	r.setHeldPartitions(m, m.Assigned, m.Revoking)
	r.updateReconciled(m)
	r.RenewSession(now, m)
	r.SetRebalanceTimer(now, m, false)
	r.SetRebalanceTimer(now, m, m.State == MemberUnrevokedPartitions)
}

func (r *Tracker[K, D]) putRecords(s *group.MembershipStep, m *Member[K, D], parts ...Codec[K, D]) {
	for _, c := range parts {
		s.PutRecord(c.Type, m.ID, c.Encode(m))
	}
}

// Len is the number of members.
func (r *Tracker[K, D]) Len() int { return r.members.Len() }

// EmptySince is when the last member left, in milliseconds since 1970.
func (r *Tracker[K, D]) EmptySince() int64 { return r.emptySince }

// Members lists the members by id.
func (r *Tracker[K, D]) Members() []*Member[K, D] {
	all := make([]*Member[K, D], 0, r.Len())
	for _, m := range r.members.All() {
		all = append(all, m)
	}
	slices.SortFunc(all, func(a, b *Member[K, D]) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// StaticMember returns the member with an instance id, or nil.
func (r *Tracker[K, D]) StaticMember(instanceID string) *Member[K, D] {
	return r.instances.Get(instanceID)
}

// FindMember returns the member with the ids of a request. The instance id may be empty.
func (r *Tracker[K, D]) FindMember(memberID, instanceID string) (*Member[K, D], error) {
	m := r.members.Get(memberID)
	if instanceID != "" {
		m = r.instances.Get(instanceID)
	}
	switch {
	case m == nil:
		return nil, group.ErrUnknownMember
	case m.ID != memberID:
		return nil, group.ErrFencedInstance
	}
	return m, nil
}

// HeartbeatSender is the sender of a heartbeat.
type HeartbeatSender struct {
	MemberID, InstanceID string
	Epoch                int32
}

// FindOrAddMember finds the member that sent a heartbeat, or adds it at JoinEpoch, and renews its session.
// owned is nil if the heartbeat does not list the member's partitions. added is false for a static
// member that takes over the assignment and Data of its predecessor. An error leaves the Tracker
// unchanged.
func (r *Tracker[K, D]) FindOrAddMember(
	s *group.MembershipStep, c HeartbeatSender, owned PartitionSet[K], maxSize int,
) (m *Member[K, D], added bool, err error) {
	if c.Epoch == JoinEpoch {
		m, added, err = r.join(s, c, maxSize)
	} else if m, err = r.FindMember(c.MemberID, c.InstanceID); err == nil && c.Epoch != m.Epoch {
		// The response that raised the epoch may have been lost.
		lost := c.Epoch == m.PreviousEpoch && m.Epoch != StaticLeaveEpoch &&
			(r.schema.Shared || owned != nil && len(owned.Minus(m.Assigned)) == 0)
		if !lost {
			err = fmt.Errorf("%w (got %d, expected %d)", group.ErrFencedEpoch, c.Epoch, m.Epoch)
		}
	}
	if err != nil {
		return nil, false, err
	}
	m.missedEpoch = c.Epoch != m.Epoch && c.Epoch != JoinEpoch
	m.assignmentSent = m.assignmentSent && c.Epoch == m.Epoch && c.Epoch != JoinEpoch
	r.RenewSession(s.Now, m)
	return m, added, nil
}

func (r *Tracker[K, D]) join(s *group.MembershipStep, c HeartbeatSender, maxSize int) (m *Member[K, D], added bool, err error) {
	m, old := r.members.Get(c.MemberID), r.instances.Get(c.InstanceID)
	switch {
	case len(c.MemberID) > math.MaxInt16 || len(c.InstanceID) > math.MaxInt16:
		return nil, false, group.ErrNameTooLong
	case m != nil && c.InstanceID != "" && m != old:
		return nil, false, group.ErrFencedInstance
	case m != nil:
		return m, false, nil
	case old != nil:
		if old.Epoch != StaticLeaveEpoch && (r.schema.Replaceable == nil || !r.schema.Replaceable(old)) {
			return nil, false, fmt.Errorf("%w: %s", group.ErrUnreleasedInstance, c.InstanceID)
		}
		r.ReplaceMemberID(s, old, c.MemberID)
		return old, false, nil
	case r.members.Len() >= maxSize:
		return nil, false, fmt.Errorf("%w: %d", group.ErrMaxSizeReached, maxSize)
	}
	m = &Member[K, D]{ID: c.MemberID, InstanceID: c.InstanceID}
	r.insert(s.Now, m)
	r.history.begin(s.Now, group.CauseMemberJoined, m.ID)
	return m, true, nil
}

// ReplaceMemberID replaces a static member's id with that of its successor, which fences the old member id.
func (r *Tracker[K, D]) ReplaceMemberID(s *group.MembershipStep, m *Member[K, D], id string) {
	r.eraseMember(s, m)
	m.ID, m.Epoch, m.PreviousEpoch = id, JoinEpoch, JoinEpoch
	r.members.Set(id, m)
	r.updateReconciled(m)
	r.putRecords(s, m, r.schema.Member, r.schema.Target, r.schema.Current)
}

func (r *Tracker[K, D]) eraseMember(s *group.MembershipStep, m *Member[K, D]) {
	r.members.Delete(m.ID)
	for _, typ := range []int16{r.schema.Current.Type, r.schema.Target.Type, r.schema.Member.Type} {
		s.PutRecord(typ, m.ID, nil)
	}
}

// SaveMember writes the member's metadata if it changed.
func (r *Tracker[K, D]) SaveMember(s *group.MembershipStep, m *Member[K, D]) {
	r.putRecords(s, m, r.schema.Member)
}

// BumpGroupEpoch raises the group epoch, so that a new target assignment will be computed.
func (r *Tracker[K, D]) BumpGroupEpoch(s *group.MembershipStep) {
	r.Epoch++
	r.changed = s.Now.Mono
	r.history.begin(s.Now, group.CauseTopicsChanged, "")
	r.schema.SaveGroup(s)
}

// Leave handles a heartbeat with LeaveEpoch or StaticLeaveEpoch.
func (r *Tracker[K, D]) Leave(s *group.MembershipStep, c HeartbeatSender) error {
	m, err := r.FindMember(c.MemberID, c.InstanceID)
	if err != nil {
		return err
	}
	if c.Epoch != StaticLeaveEpoch {
		r.Remove(s, m)
		return nil
	}
	r.RenewSession(s.Now, m)
	m.Epoch = StaticLeaveEpoch
	for _, u := range m.AssignedEpochs.Keys() {
		m.AssignedEpochs.Set(u, JoinEpoch)
	}
	r.setMemberState(s, m, MemberStable, m.Assigned, nil)
	return nil
}

// Remove takes members out of the group and frees their partitions.
func (r *Tracker[K, D]) Remove(s *group.MembershipStep, members ...*Member[K, D]) {
	if len(members) == 0 {
		return
	}
	r.history.begin(s.Now, group.CauseMemberLeft, members[0].ID)
	for _, m := range members {
		r.eraseMember(s, m)
		r.setHeldPartitions(m, nil, nil)
		r.instances.Delete(m.InstanceID)
		r.unreconciled.Delete(m)
		if r.schema.Removed != nil {
			r.schema.Removed(s, m)
		}
	}
	r.BumpGroupEpoch(s)
	if r.members.Len() == 0 {
		r.TargetEpoch, r.targetTime, r.emptySince = r.Epoch, s.Now.Wall, s.Now.Wall
		r.saveTargetEpoch(s)
		r.targetTime = 0 // the next member need not wait for the assignment interval
		r.maybeEndRebalance(s)
	}
}

// RemoveAll removes all members for an offset reset, and returns the previous group epoch.
func (r *Tracker[K, D]) RemoveAll(s *group.MembershipStep) int32 {
	epoch := r.Epoch
	r.history.begin(s.Now, group.CauseOffsetReset, "")
	r.Remove(s, r.Members()...)
	return epoch
}

// RenewSession renews a member's session.
func (r *Tracker[K, D]) RenewSession(now group.ClockReading, m *Member[K, D]) {
	m.requests++
	m.session = now.Mono + r.schema.Session(m)
	r.wake = min(r.wake, m.session)
}

// SetRebalanceTimer starts or stops the member's rebalance timeout. A timeout that is already running is not
// restarted.
func (r *Tracker[K, D]) SetRebalanceTimer(now group.ClockReading, m *Member[K, D], waiting bool) {
	if !waiting {
		m.rebalance = never
		return
	}
	m.rebalance = min(m.rebalance, now.Mono+m.RebalanceTimeout)
	r.wake = min(r.wake, m.rebalance)
}

// NextDeadline returns the earliest time at which Tick may have work to do.
func (r *Tracker[K, D]) NextDeadline() (time.Duration, bool) { return r.wake, r.wake != never }

// maxExpired limits the members that one Tick removes, so that their tombstones fit into one batch.
const maxExpired = 200

// Tick removes the members whose session or rebalance timeout has passed.
func (r *Tracker[K, D]) Tick(s *group.MembershipStep) {
	if s.Now.Mono < r.wake {
		return
	}
	var expired []*Member[K, D]
	r.wake = never
	for _, m := range r.Members() {
		if due := min(m.session, m.rebalance); due <= s.Now.Mono && len(expired) < maxExpired {
			expired = append(expired, m)
			s.NoteSessionTimeout()
			r.history.begin(s.Now, group.CauseSessionTimeout, m.ID)
			if m.rebalance < m.session {
				r.history.entry.Removed++
				r.history.entry.Late = cmp.Or(r.history.entry.Late, m.ID)
			}
		} else {
			r.wake = min(r.wake, due)
		}
	}
	r.Remove(s, expired...)
}

// State is the group's state.
func (r *Tracker[K, D]) State() group.State {
	switch {
	case r.members.Len() == 0:
		return group.Empty
	case r.schema.Shared:
		return group.Stable
	case r.Epoch > r.TargetEpoch:
		return group.Assigning
	case r.unreconciled.Len() > 0:
		return group.Reconciling
	}
	return group.Stable
}

// HeartbeatInterval returns the heartbeat interval for a response. Members learn of changes only
// through heartbeats, so the interval is short while the group reconciles. It stays short for one
// configured interval after a change, because members tend to start together.
func (r *Tracker[K, D]) HeartbeatInterval(now group.ClockReading, configured time.Duration) time.Duration {
	if r.allReconciled() && (r.changed == never || now.Mono-r.changed >= configured) {
		return configured
	}
	const shortest, perMember, longest = 100 * time.Millisecond, 2 * time.Millisecond, time.Second
	return min(max(shortest, time.Duration(r.members.Len())*perMember), longest, configured)
}
