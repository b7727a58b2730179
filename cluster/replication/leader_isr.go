package replication

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
)

// proposeISR returns a proposal for the desired ISR, if that differs from the committed one and may
// be proposed now. The proposed members count for the high watermark from here on.
//
// After an uncertain outcome it proposes again, even if the ISR is unchanged. Any applied proposal
// raises the partition epoch, which resolves the uncertain one.
func (l *Leader) proposeISR(now time.Time) *ISRProposal {
	if l.inFlight || l.applied || now.Before(l.retryAt) {
		return nil
	}
	if to := l.followerAhead(); to != nil {
		l.inFlight = true
		return l.proposeSuccessor(to)
	}
	if l.IsVerifyingLog(now) {
		return nil
	}
	// The ELR is emptied when an ISR of sufficient size is committed. If min.insync.replicas was
	// lowered, that requires a proposal of the unchanged ISR.
	emptiesELR := len(l.view.ELR) > 0 && l.view.hasMinISR()
	var changes []ISRChange
	for i := range l.followers {
		if f := &l.followers[i]; f.committed != l.belongsInISR(f, now) {
			changes = append(changes, ISRChange{Broker: f.broker, Reason: l.isrChangeReason(f, now)})
		}
	}
	if !emptiesELR && len(changes) == 0 && len(l.open) == 0 {
		return nil
	}
	p := ISRProposal{LeaderEpoch: l.view.LeaderEpoch, PartitionEpoch: l.view.PartitionEpoch, Changes: changes}
	for _, id := range l.view.Replicas {
		if id == l.self.Broker {
			p.ISR = append(p.ISR, l.self)
		} else if f := l.follower(id); l.belongsInISR(f, now) {
			p.ISR = append(p.ISR, Member{Broker: id, Incarnation: f.incarnation})
			f.proposed = true
		}
	}
	if !slices.ContainsFunc(l.open, func(q openProposal) bool { return slices.Equal(q.isr, p.ISR) }) {
		l.open = append(l.open, openProposal{isr: p.ISR})
	}
	l.inFlight = true
	return &p
}

// belongsInISR reports whether a follower should be in the ISR. A member stays if it has all
// records, or was caught up within replica.lag.time.max.ms, or during the grace period of
// awaitsImpairmentCheck. A non-member must also have reached the high watermark and the start of
// this epoch (KIP-101), and its broker must be allowed to join.
//
// A member that has all records still leaves if none of its fetches has confirmed the leadership
// for replica.lag.time.max.ms. Otherwise the consumers of an idle partition would depend on the
// controller indefinitely.
func (l *Leader) belongsInISR(f *follower, now time.Time) bool {
	keepsUp := l.keepsUp(f, l.maxLag, now)
	if f.committed {
		whole := f.end < 0 || f.end >= l.hw // a member below the high watermark has lost records
		return whole && (keepsUp || l.keepsUp(f, ConfirmationTimeout, now) && l.awaitsImpairmentCheck(now))
	}
	if f.session == nil || f.silentFor(l.confirmWindow, now) || f.incarnation.IsZero() || !f.mayJoinISR {
		return false
	}
	if l.excludedAsImpaired(f.broker) {
		return false
	}
	return keepsUp && f.end >= 0 && f.committable >= l.hw && f.end >= l.epochStart && f.syncedToJoin()
}

// keepsUp reports whether a follower has been within the given lag. A member of the ISR must also
// have fetched within that time, unless others confirm the leadership.
func (l *Leader) keepsUp(f *follower, lag time.Duration, now time.Time) bool {
	gone := f.committed && f.silentFor(max(lag, l.confirmWindow), now) && !l.followersConfirm(now)
	return !gone && (f.committable >= l.end || now.Sub(f.caughtUp) <= lag)
}

// awaitsImpairmentCheck reports whether the ISR members get ConfirmationTimeout to catch up,
// because none of them keeps up. In that case it may be the leader that is unreachable. With
// min.insync.replicas=1, replicas that leave the ISR do not stay eligible, so the leader would
// become the only replica that can be elected. A short replica.lag.time.max.ms must not cause that
// before the controller has determined which broker is impaired.
func (l *Leader) awaitsImpairmentCheck(now time.Time) bool {
	stays := func(f follower) bool { return f.committed && l.keepsUp(&f, l.maxLag, now) }
	return l.view.minISR() == 1 && !slices.ContainsFunc(l.followers, stays)
}

// excludedAsImpaired reports whether the controller would remove a follower from the ISR again,
// because the follower or its network link is impaired. Such a follower may well keep up for a
// moment.
func (l *Leader) excludedAsImpaired(id metadata.BrokerID) bool {
	if l.impaired == nil || l.impaired().AllHealthy() {
		return false
	}
	replica := func(id metadata.BrokerID) impairment.Replica {
		p, _ := l.view.peer(id)
		return impairment.Replica{ID: id, Rack: p.Rack, Leaving: !p.MayJoinISR, Adding: slices.Contains(l.view.Adding, id)}
	}
	isr := make([]impairment.Replica, len(l.view.ISR))
	for i, member := range l.view.ISR {
		isr[i] = replica(member)
	}
	return l.impaired().ExcludesFromISR(l.self.Broker, replica(id), isr, l.view.minISR())
}

// isrChangeReason explains why a follower's membership of the ISR is to change.
func (l *Leader) isrChangeReason(f *follower, now time.Time) ISRChangeReason {
	switch {
	case !f.committed:
		return ISRReasonCaughtUp
	case f.end >= 0 && f.end < l.hw:
		return ISRReasonLostRecords
	case f.silentFor(l.maxLag, now):
		return ISRReasonNotFetching
	}
	return ISRReasonLagging
}

// HighWatermark is one past the last offset that is committed, as far as this leadership knows.
func (l *Leader) HighWatermark() int64 { return l.hw }

// EpochStart is where the log ended when this leadership began. While the high watermark lies below it, clients may have
// seen a higher one under an earlier leader (KIP-207).
func (l *Leader) EpochStart() int64 { return l.epochStart }

// ISRSize returns the size of the committed ISR, and the size that acks=all requires.
func (l *Leader) ISRSize() (have, want int) { return len(l.view.ISR), l.view.minISR() }

// ReplicaState is a snapshot of the leader's state for one follower.
type ReplicaState struct {
	Broker              metadata.BrokerID
	End, LogStart       int64     // -1 until the follower's first fetch in this leader epoch
	InISR, InMaximalISR bool      // in the committed ISR; in the committed or a proposed ISR
	CaughtUp            time.Time // at the earliest, when this leadership began
}

// Replicas returns the followers in the order of the replicas.
func (l *Leader) Replicas() []ReplicaState {
	all := make([]ReplicaState, len(l.followers))
	for i := range l.followers {
		f := &l.followers[i]
		all[i] = ReplicaState{
			Broker: f.broker, End: f.end, LogStart: f.logStart,
			InISR: f.committed, InMaximalISR: f.committed || f.proposed, CaughtUp: later(f.caughtUp, l.began),
		}
	}
	return all
}

// A follower replicates hours of records in seconds, and has the last of them only in its page
// cache. Once it is in the ISR, a reassignment deletes the old replica, and the outcomes of
// completed transactions are dropped from the metadata. A power loss would then destroy records
// that had long been on disk. A follower therefore joins only when it has synced what the leader
// had synced at the moment the follower caught up. If that offset advanced with the leader's later
// syncs, the follower might never reach it.

// setSyncTargetForJoin sets the offset that a follower must sync to join the ISR, when the follower
// reaches the high watermark. It clears the offset once the follower is a member.
func (l *Leader) setSyncTargetForJoin(f *follower, leaderSynced int64) {
	switch {
	case f.committed:
		f.mustSync = 0
	case f.committable >= l.hw && (f.mustSync == 0 || !f.mayJoinISR):
		f.mustSync = min(leaderSynced, f.end)
	}
}

// syncedToJoin reports whether the follower has synced enough to join the ISR.
func (f *follower) syncedToJoin() bool { return f.synced >= f.mustSync }

// SyncedEnd returns the offset below which every replica that could become the leader has synced
// the log, so that no record below it is lost even if all of them lose power. The parameter own is
// the offset up to which the leader has synced.
//
// The result is -1 while there are eligible replicas outside the ISR, because the leader does not
// know how far they have synced.
func (l *Leader) SyncedEnd(own int64) int64 {
	if len(l.view.ELR) > 0 {
		return -1
	}
	end := min(own, l.hw)
	for i := range l.followers {
		if f := &l.followers[i]; f.committed || f.proposed {
			end = min(end, f.synced, f.end) // f.end is -1 until the follower's log was compared with the leader's
		}
	}
	return end
}

// FollowersSynced reports whether the followers in the ISR have synced the log up to end.
func (l *Leader) FollowersSynced(end int64) bool {
	for i := range l.followers {
		f := &l.followers[i]
		if (f.committed || f.proposed) && min(f.end, f.synced) < end {
			return false
		}
	}
	return true
}
