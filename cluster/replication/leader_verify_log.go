package replication

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A leader may be missing committed records without knowing it. Every member of the ISR and the ELR
// has them all, so the leader compares its log with each member's first fetch, and transfers the
// leadership to a member that is ahead.

const (
	// verifyWait is how long a leader that may have lost records at its log end waits for the other
	// ISR and ELR members to fetch.
	verifyWait = 2 * time.Second
	// longerLogWait is how long an unverified leader delays the truncation of a replica that has a
	// longer log but is not eligible to lead. Once that replica has truncated and joined the ISR,
	// the eligible replicas that are still down leave the ELR and truncate too.
	longerLogWait = 30 * time.Second
)

// logEndVerification is a leader's progress in checking that no records are missing at the end of
// its log.
type logEndVerification struct {
	tail      *LogTailVerification // verified by the first matching fetch of an eligible replica
	initial   LogTailVerification  // the value of *tail when the leadership began
	sawLonger time.Time            // when an ineligible replica first showed a longer log; zero: never
	powerLoss bool                 // see LeaderOptions.PowerLoss

	lastEpoch metadata.LeaderEpoch // see LeaderOptions.LastEpoch
}

// extraRecordsKind classifies the records that a follower has and the leader does not.
type extraRecordsKind int

const (
	noExtraRecords        extraRecordsKind = iota
	maybeCommitted                         // records that an unverified leader may have lost
	committedRecords                       // records below the follower's high watermark
	committedOnIneligible                  // the same, on a follower that is not eligible; see shouldTransferTo
)

// defersTruncation reports whether a follower must keep its log as it is for now. The parameter a
// is the response that the follower would get otherwise.
func (l *Leader) defersTruncation(f *follower, x FollowerFetchState, a FetchResponse, log LeaderLog, now time.Time) bool {
	f.lastEpoch = a.Request.LastEpoch
	if l.supersedes(f) {
		f.extraRecords = noExtraRecords
		return false
	}
	v := &l.verification
	agreed := x.End // the offset up to which both logs may agree
	switch {
	case a.Diverging != nil:
		agreed = a.Diverging.End
	case a.Failure == FetchFailureOutOfRange:
		agreed = min(agreed, a.LeaderEnd)
	}
	longer := a.Diverging != nil && v.initial.shorterThan(a.Request)
	if !l.view.IsEligibleLeader(f.broker) {
		f.extraRecords = noExtraRecords
		if longer && l.shouldTransferTo(f, x, a, log) {
			f.extraRecords = committedOnIneligible
			return true
		}
		if !longer || !l.logEndUnverified() {
			return false
		}
		if v.sawLonger.IsZero() {
			v.sawLonger = now
		}
		return now.Sub(v.sawLonger) < longerLogWait
	}
	switch {
	case f.end >= 0: // a late request; a newer fetch has shown that the logs match
	case x.HighWatermark > agreed:
		f.extraRecords = committedRecords
	case longer:
		f.extraRecords = maybeCommitted
	}
	return f.extraRecords != noExtraRecords
}

// shouldTransferTo reports whether a follower that is not eligible should become the leader,
// because it has all of this log and committed records beyond it. That reveals a leader whose disk
// was rolled back without any other trace.
//
// The transfer is no longer possible once this leader has appended or deleted anything. After a
// power loss it is not possible at all, because the coordinator may already have resolved
// transactions from this log, and their outcomes must not change. After a metadata recovery, any of
// the follower's records may have been committed, and the outcomes of transactions are determined
// from the logs.
func (l *Leader) shouldTransferTo(f *follower, x FollowerFetchState, a FetchResponse, log LeaderLog) bool {
	committed := x.HighWatermark > l.end && !l.verification.powerLoss || recoveredBetween(f.lastEpoch, l.view.LeaderEpoch)
	return f.mayJoinISR && l.end == l.epochStart && a.Diverging.End == l.end && committed &&
		x.LogStart >= log.Start && len(l.view.ELR) == 0 && !l.logEndUnverified() && !l.view.Ingesting
}

// logEndUnverified reports whether the end of the leader's log has yet to be compared with another
// replica's, and there is an eligible replica to compare it with.
func (l *Leader) logEndUnverified() bool {
	return !l.verification.tail.Verified() && len(l.view.ISR)+len(l.view.ELR) > 1
}

// followerAhead returns a follower that is ahead of the leader and may lead; nil if there is none.
func (l *Leader) followerAhead() *follower {
	for i := range l.followers {
		f := &l.followers[i]
		if f.extraRecords != noExtraRecords && f.mayJoinISR &&
			(f.extraRecords != committedOnIneligible || l.end == l.epochStart) && !l.supersedes(f) {
			return f
		}
	}
	return nil
}

// IsVerifyingLog reports whether the leader must not accept appends, because it is transferring the
// leadership, or because it may be missing records at its log end and is still waiting for other
// replicas to fetch. The ISR does not change meanwhile.
func (l *Leader) IsVerifyingLog(now time.Time) bool {
	if l.followerAhead() != nil {
		return true
	}
	if l.verification.initial.Verified() || now.Sub(l.began) >= verifyWait {
		return false
	}
	return l.logEndUnverified() || slices.ContainsFunc(l.followers, func(f follower) bool {
		return f.committed && f.mayJoinISR && f.end < 0
	})
}

// proposeSuccessor proposes a follower as the new leader. The old leader stays in the ISR unless it
// is known to be missing committed records: the extra records of a longer log are usually just
// those that were in flight.
func (l *Leader) proposeSuccessor(to *follower) *ISRProposal {
	successor := Member{Broker: to.broker, Incarnation: to.incarnation}
	p := &ISRProposal{LeaderEpoch: l.view.LeaderEpoch, PartitionEpoch: l.view.PartitionEpoch, Successor: &successor}
	if to.extraRecords == committedOnIneligible {
		p.ISR, p.LossReported = []Member{successor}, recoveredBetween(to.lastEpoch, l.view.LeaderEpoch)
		return p
	}
	for _, id := range l.view.Replicas {
		switch f := l.follower(id); {
		case f == nil && to.extraRecords != committedRecords:
			p.ISR = append(p.ISR, l.self)
		case f != nil && (f.committed || f == to):
			p.ISR = append(p.ISR, Member{Broker: id, Incarnation: f.incarnation})
		}
	}
	return p
}
