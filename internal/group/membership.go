package group

import (
	"bytes"
	"fmt"
	"slices"
	"time"
)

// Type is the protocol of a group. All types share one namespace of group ids.
type Type int8

// The group types.
const (
	TypeClassic  Type = iota
	TypeConsumer      // KIP-848
	TypeShare         // KIP-932
	TypeStreams       // KIP-1071
)

// String is the name in ListGroups.
func (t Type) String() string { return [...]string{"classic", "consumer", "share", "streams"}[t] }

// Membership holds the members of a consumer, share or streams group. It changes its in-memory
// state immediately, and records each change with MembershipStep.PutRecord. The Group holds back
// every response until all records so far are committed. If the log rejects a write, the Group
// discards the Membership and loads a new one, as after a failover.
type Membership interface {
	// Decide handles the Body of a MembershipRequest. It calls MembershipStep.Respond or
	// MembershipStep.RunOutsideLock, or returns an error.
	Decide(s *MembershipStep, request any) error
	Tick(s *MembershipStep)
	NextDeadline() (time.Duration, bool)
	State() State
	Len() int
	// EmptySince is when the last member left, in milliseconds since 1970.
	EmptySince() int64
	// Subscriptions lists the topics that the members read, sorted.
	Subscriptions() []string
	Subscribed(topic string) bool
}

// CommitValidator is a Membership whose group can have committed offsets. It validates the member
// in offset commits and fetches.
type CommitValidator interface {
	CheckOffsetCommit(r *CommitRequest) error
	CheckOffsetFetch(memberID string, epoch int32) error
}

// ClassicCompatible is a Membership that also serves members of the classic protocol: its Decide
// receives *JoinRequest, *SyncRequest, *HeartbeatRequest and *LeaveRequest.
type ClassicCompatible interface {
	// Upgrade takes over the members of a classic group. protocols maps each member id to the
	// protocols that the member supports.
	Upgrade(s *MembershipStep, m *Metadata, protocols map[string][]Protocol) error
}

// MembershipLoader builds a Membership from the records of a group. It must not keep the records. A
// new group has no records. The members' sessions start now.
type MembershipLoader func(id string, now ClockReading, rs CompactedRecords) Membership

// MembershipRequest is a request to a Membership. A group of another type rejects it with
// ErrNotFound.
type MembershipRequest struct {
	Type Type
	// Create allows the request to create the group, or to convert a classic group. That does not
	// happen if the request fails or writes no record.
	Create bool
	Body   any
}

func (*MembershipRequest) isRequest() {}

// Type is the group's type; TypeClassic if it does not exist.
func (g *Group) Type() Type { return g.runner.typ }

// MembershipAs returns the group's Membership for reading, which is nil for TypeClassic. It fails
// with ErrNotFound unless the group has type t.
func (g *Group) MembershipAs(t Type) (Membership, error) {
	switch {
	case !g.exists():
		return nil, NotFoundError(fmt.Sprintf("Group %s not found.", g.id))
	case g.runner.typ != t:
		return nil, NotFoundError(fmt.Sprintf("Group %s is not a %s group.", g.id, t))
	}
	return g.runner.members, nil
}

// CheckOffsetFetch validates the member id and epoch of an OffsetFetch request, if it has them.
func (g *Group) CheckOffsetFetch(memberID string, epoch int32) error {
	if c, ok := g.runner.members.(CommitValidator); ok && (memberID != "" || epoch >= 0) {
		return c.CheckOffsetFetch(memberID, epoch)
	}
	return nil
}

// MembershipStep collects what one call of a Membership decides. It is valid during that call only.
type MembershipStep struct {
	Now ClockReading

	runner    *membershipRunner
	ticket    CallID // zero once the call has a reply
	replies   []Reply
	records   []Record
	job       *BackgroundJob
	downgrade *Metadata
}

// Respond sets the response to the request.
func (s *MembershipStep) Respond(a Response) { s.reply(a, nil) }

func (s *MembershipStep) reply(a Response, err error) {
	if s.ticket != 0 {
		s.replies = append(s.replies, Reply{Ticket: s.ticket, Response: a, Err: err})
	}
	s.ticket = 0
}

// DroppedResponses returns a counter that increases whenever responses are replaced by errors
// because a write timed out. The Membership keeps its state in that case, so it must resend
// whatever it normally sends to a member only once.
func (s *MembershipStep) DroppedResponses() uint64 { return s.runner.dropped }

// PutRecord writes a record unless its key has that value already. A nil value is a tombstone. A
// step's records are one batch.
func (s *MembershipStep) PutRecord(typ int16, name string, value []byte) {
	k := RecordKey{typ, name}
	if !bytes.Equal(s.runner.latest.Get(k), value) {
		value = bytes.Clone(value) // the value is kept, so drop the writer's spare capacity
		s.runner.latest.set(k, value)
		s.records = append(s.records, &MembershipRecord{Group: s.runner.g.id, RecordKey: k, Value: value})
	}
}

// RunOutsideLock ends the step with work that runs outside the lock, and so must not touch the
// Membership. Other requests are handled meanwhile. Afterwards, the continuation then resumes the
// request, unless the Membership was discarded.
func (s *MembershipStep) RunOutsideLock(work func(), then func(*MembershipStep) error) {
	s.job = &BackgroundJob{Run: work, then: then, ticket: s.ticket, of: s.runner.members}
	s.ticket = 0
}

// DowngradeToClassic ends the step by converting the group to a classic group. m has no leader,
// which indicates to this coordinator and any later one that the assignments are incomplete and the
// members must rejoin.
func (s *MembershipStep) DowngradeToClassic(m *Metadata) { s.downgrade = m }

// RecordRebalance adds a finished rebalance to the group's RebalanceHistory.
func (s *MembershipStep) RecordRebalance(r Rebalance) { s.runner.g.classic.addToHistory(r) }

// BackgroundJob is a long computation, such as an assignment.
type BackgroundJob struct {
	Run func()

	then   func(*MembershipStep) error
	ticket CallID
	of     Membership
}

// FinishJob continues the request that waited for a job.
func (g *Group) FinishJob(now ClockReading, j *BackgroundJob) Decision {
	s, k := &step{now: now, ticket: j.ticket}, &g.runner
	k.jobs = slices.DeleteFunc(k.jobs, func(other *BackgroundJob) bool { return other == j })
	if j.of == k.members {
		k.runStep(s, j.then)
	} else {
		s.reject(j.ticket, ErrUnknownMember)
	}
	return s.out
}
