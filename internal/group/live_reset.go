package group

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// A live reset changes the offsets of a group while its consumers are running. A consumer fetches
// its committed offsets whenever it is assigned partitions. So the reset removes all members and
// stores the new offsets in one batch. The members rejoin, and start from the new offsets.
//
// Removing a member is not enough to keep its old position from coming back. A client may commit
// that position without a member id, or with its new member id after rejoining. So a reset offset
// is fenced in two stages. Until a member has fetched the offset, all commits are rejected. After
// that, only a member's commit at or above the reset offset is accepted. The stage is stored as the
// offset's Origin, so it also applies on a new coordinator.

const (
	// resetFenceTimeout ends both stages, so that consumers that seek to their own positions can
	// commit again. It equals the default of max.poll.interval.ms, within which processing in
	// flight has finished.
	resetFenceTimeout = 5 * time.Minute
	// txnHoldDuration is how long new transactions must wait to commit offsets after an attempted
	// reset. Otherwise a busy application would always have pending offsets, which block the reset.
	txnHoldDuration = 2 * time.Second
	// rejoinWait is how long the next assignment waits for the removed members. It is longer than
	// the default heartbeat intervals. Without it, the first member to rejoin would get partitions
	// that the others still read, and a late commit could decide where their next owner starts.
	rejoinWait = 6 * time.Second
)

// The errors of a live reset.
var (
	ErrLiveResetUnsupported = errors.New("the group cannot be reset while it is active")
	ErrResetBlockedByTxn    = errors.New("an open transaction has pending offset commits for the group")
	ErrResetInProgress      = errors.New("the group's offsets are being reset")
	ErrOffsetChanged        = errors.New("cannot reset the committed offset, because it has changed")
)

// LiveResetRequest is a request that removes all members and commits offsets. The response is a
// *CommitResponse. The caller retries after ErrResetBlockedByTxn. The group does not queue the
// request, so an abandoned reset never takes effect later.
type LiveResetRequest struct {
	Offsets []OffsetToCommit
	// Expected holds the offsets that must still be the committed ones. It may be nil.
	Expected map[TopicPartition]int64
	DryRun   bool
}

// MarkResetFetchedRequest notifies the group that a client is about to receive offsets for which
// IsUnfetchedReset is true. The response is nil.
type MarkResetFetchedRequest struct {
	ClientID   string
	Partitions []TopicPartition
}

func (*LiveResetRequest) isRequest()        {}
func (*MarkResetFetchedRequest) isRequest() {}

// ResettableMembership is a Membership that allows a LiveResetRequest.
type ResettableMembership interface {
	// RemoveAll removes the members, and returns an epoch that none of them has exceeded.
	RemoveAll(s *MembershipStep) int32
	ClientIDs() []string
	// ClassicSubscription is nil unless the member uses the classic protocol.
	ClassicSubscription(memberID string) []byte
}

// resetState is the coordinator's in-memory state of live resets. It is not stored in the log.
type resetState struct {
	holdUntil  time.Duration // see txnHoldDuration
	write      WriteID       // of the last reset
	generation int32         // the highest generation among the members that the reset removed
	removed    int32         // the number of members that the reset removed
	waitUntil  time.Duration // see rejoinWait
	// clients has the client ids of the members that recent resets have removed, with the time.
	clients map[string]time.Duration
}

func (r *resetState) noteClients(now ClockReading, ids []string) {
	if r.clients == nil {
		r.clients = map[string]time.Duration{}
	}
	maps.DeleteFunc(r.clients, func(_ string, at time.Duration) bool { return now.Mono-at > resetFenceTimeout })
	for _, id := range ids {
		r.clients[id] = now.Mono
	}
}

func (g *Group) awaitsMembers(now ClockReading) bool {
	return now.Mono < g.reset.waitUntil && g.MemberCount() < int(g.reset.removed)
}

// AwaitsRejoinAfterReset reports whether the next assignment waits for members that a
// LiveResetRequest has removed.
func (s *MembershipStep) AwaitsRejoinAfterReset() bool { return s.runner.g.awaitsMembers(s.Now) }

func (g *Group) liveReset(s *step, r *LiveResetRequest) error {
	if err := g.checkID(); err != nil {
		return err
	}
	if why := g.liveResetObstacle(); why != "" {
		return fmt.Errorf("%w: %s", ErrLiveResetUnsupported, why)
	}
	if r.DryRun || len(r.Offsets) == 0 {
		s.respond(s.ticket, &CommitResponse{})
		return nil
	}
	fence := g.MemberCount() > 0 || g.IsWriteInFlight(g.reset.write)
	for _, o := range r.Offsets {
		if g.HasPendingTxnOffset(o.Topic, o.Partition) {
			g.reset.holdUntil = s.now.Mono + txnHoldDuration
			return ErrResetBlockedByTxn
		}
		old, _ := g.Offset(o.Topic, o.Partition)
		want, expected := r.Expected[TopicPartition{o.Topic, o.Partition}]
		if expected && old.Offset != want && old.Offset != o.Offset { // the latter indicates a retried request
			return fmt.Errorf("%w from %d to %d in %s-%d", ErrOffsetChanged, want, old.Offset, o.Topic, o.Partition)
		}
		fence = fence || old.fenced(s.now) // the members of an earlier reset are not back yet
	}
	g.removeAllMembers(s)
	commit := &CommitRequest{Offsets: r.Offsets, Retention: -1, Reset: true, ResetIf: ResetAlways}
	if fence {
		commit.origin = OriginResetUnfetched
	}
	f, rs := g.commitRecords(s, commit)
	g.addToWrite(s, f, rs)
	g.reset.write, g.reset.holdUntil = s.out.Write, 0
	return nil
}

// liveResetObstacle returns the reason why a live reset would have no effect on the group or would
// do harm. It returns "" if there is none.
func (g *Group) liveResetObstacle() string {
	isConnector := func(id string) bool { return strings.HasPrefix(id, "connector-consumer-") }
	switch protocol := g.ProtocolType(); {
	case g.runner.typ == TypeShare:
		return "share group members do not use committed offsets"
	case g.runner.typ == TypeStreams || g.classic.supported["stream"] > 0:
		return "it is a Kafka Streams application, whose state stores would not match the new offsets"
	case protocol == "connect" || slices.ContainsFunc(g.clientIDs(), isConnector):
		return "it belongs to Kafka Connect, whose connectors track their own positions"
	case protocol != "" && protocol != consumerType:
		return fmt.Sprintf("its members are not consumers (their protocol type is %.100q)", protocol)
	case g.MemberCount() == 0 && g.activity.LastMs != 0 && !g.activity.Joined:
		return "its consumers commit offsets without joining the group, so they cannot be made to fetch the new offsets"
	}
	for _, o := range g.committed.all() {
		if o.origin == OriginAnonymousTxn && g.committed.lastMs-o.commitTime < resetFenceTimeout.Milliseconds() {
			return "its transactions commit offsets without a member id, so a late commit could undo the reset"
		}
	}
	return ""
}

// clientIDs lists the client ids of the members that can have partitions.
func (g *Group) clientIDs() (ids []string) {
	if m, ok := g.runner.members.(ResettableMembership); ok {
		return m.ClientIDs()
	}
	for _, m := range g.classic.members {
		if !m.isNew {
			ids = append(ids, m.client.id)
		}
	}
	return ids
}

func (g *Group) removeAllMembers(s *step) {
	if g.MemberCount() == 0 {
		return
	}
	g.reset.noteClients(s.now, g.clientIDs())
	g.reset.removed, g.reset.waitUntil = int32(g.MemberCount()), s.now.Mono+rejoinWait
	if m, ok := g.runner.members.(ResettableMembership); ok {
		g.runner.runStep(s, func(s *MembershipStep) error { g.reset.generation = m.RemoveAll(s); return nil })
		return
	}
	c := &g.classic
	g.reset.generation = c.generation
	clear(c.reserved) // a running rebalance must not wait for them
	c.round.initial, c.round.cause = false, rebalanceCause{kind: CauseOffsetReset}
	g.removeAndRebalance(s, CauseOffsetReset, func(*member) bool { return true })
}

// fenced reports whether the offset was written by a live reset and is still protected against late
// commits.
func (o *Offset) fenced(now ClockReading) bool {
	age := now.Wall - o.CommitTime
	return (o.Origin == OriginResetUnfetched || o.Origin == OriginResetFetched) && max(age, -age) < resetFenceTimeout.Milliseconds()
}

// IsUnfetchedReset reports whether a MarkResetFetchedRequest must succeed before a consumer gets
// the offset.
func (o *Offset) IsUnfetchedReset() bool { return o.Origin == OriginResetUnfetched }

// markResetFetched distinguishes members from tools by the client id, because a classic OffsetFetch
// has no member id.
func (g *Group) markResetFetched(s *step, r *MarkResetFetchedRequest) error {
	var read []CommittedOffset
	member, inFlight := slices.Contains(g.clientIDs(), r.ClientID), g.writes.partitionsInFlight()
	for _, tp := range r.Partitions {
		o, _ := g.Offset(tp.Topic, tp.Partition)
		if !member || !o.IsUnfetchedReset() || !o.fenced(s.now) {
			continue
		}
		if inFlight[tp] {
			return ErrResetInProgress
		}
		o.Origin = OriginResetFetched
		read = append(read, CommittedOffset{tp, o})
	}
	if len(read) == 0 {
		s.respond(s.ticket, nil)
	} else {
		g.writeOffsets(s, read)
	}
	return nil
}

// keepsOldPosition reports whether a member has rejoined as the owner of a partition whose reset
// offset no member has fetched. With a cooperative assignor, franz-go does that if it learns of its
// removal from a failed commit, and it would continue from its old position. A failed SyncGroup
// makes every client drop its partitions.
func (g *Group) keepsOldPosition(now ClockReading, memberID string) bool {
	if !g.committed.wasReset {
		return false
	}
	var subscription []byte
	if m, ok := g.runner.members.(ResettableMembership); ok {
		subscription = m.ClassicSubscription(memberID)
	} else if m := g.classic.members[memberID]; m != nil {
		subscription = m.metadata(g.classic.protocol)
	}
	return slices.ContainsFunc(ownedPartitions(subscription), func(tp TopicPartition) bool {
		o, _ := g.Offset(tp.Topic, tp.Partition)
		return o.IsUnfetchedReset() && o.fenced(now)
	})
}

// rejectPreResetCommit rejects a commit that may hold a position from before a live reset.
// memberErr is the result of validating the commit's member.
func (g *Group) rejectPreResetCommit(now ClockReading, r *CommitRequest, memberErr error) error {
	if memberErr != nil {
		// ErrFencedInstance would terminate a static member that has rejoined, and after
		// ErrStaleEpoch clients retry the commit with their new epoch.
		misleads := errors.Is(memberErr, ErrFencedInstance) || errors.Is(memberErr, ErrStaleEpoch)
		if misleads && r.Generation > 0 && r.Generation <= g.reset.generation {
			return g.lateCommitError(r.MemberID)
		}
		return memberErr
	}
	if r.Reset || r.ResetIf == ResetAlways || g.isOtherTool(r) {
		return nil
	}
	late := func(o OffsetToCommit) bool {
		old, _ := g.Offset(o.Topic, o.Partition)
		return old.fenced(now) && (old.IsUnfetchedReset() || r.Generation < 0 || o.Offset < old.Offset)
	}
	if g.IsWriteInFlight(g.reset.write) || g.committed.wasReset && slices.ContainsFunc(r.Offsets, late) {
		return g.lateCommitError(r.MemberID)
	}
	return nil
}

// isOtherTool reports whether a commit to an empty group is known not to come from a removed member.
// An empty group alone does not show that, because a slow member commits before it rejoins.
func (g *Group) isOtherTool(r *CommitRequest) bool {
	_, removed := g.reset.clients[r.ClientID]
	return len(g.reset.clients) > 0 && !removed && r.ClientID != "" && g.MemberCount() == 0
}

// lateCommitError returns the error with which a client drops a commit, and keeps its member id.
func (g *Group) lateCommitError(memberID string) error {
	err := ErrIllegalGeneration
	if m, ok := g.runner.members.(ResettableMembership); ok && m.ClassicSubscription(memberID) == nil {
		err = ErrUnknownMember
	}
	return fmt.Errorf("%w: the group's offsets were reset", err)
}
