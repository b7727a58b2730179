package partition

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A copying leader appends batches under the source's leader epochs. An epoch and an offset then no
// longer name one leader's bytes: two leaders may cut the same offsets into other batches, or find
// them deleted at the source. Three rules keep the replicas equal all the same:
//
//  1. A leader copies only after each member of the ISR has matched its log. Until then the
//     leader's log ends where it began, so what a member has beyond that diverges as usual.
//  2. A replica outside the ISR and the ELR is told to drop its uncommitted records first.
//  3. A follower that still gets a batch across its end truncates to that batch's base.

// TakesCopies reports whether the leader may append copied batches, as far as its replicas decide.
func (l *Leader) TakesCopies(now time.Time) bool {
	unmatched := func(f follower) bool { return (f.committed || f.proposed) && f.end < 0 }
	return l.view.hasMinISR() && len(l.view.ELR) == 0 && !l.Verifying(now) &&
		!slices.ContainsFunc(l.followers, unmatched)
}

// MayClearCopy reports whether a leader that has appended its closing markers may open the
// partition. All in-sync replicas must have synced the log: the metadata would survive a power cut,
// and nobody would copy the lost records or write the lost markers again.
func (l *Leader) MayClearCopy(end, synced int64) bool { return l.SyncedEnd(synced) >= end }

// DoubtsTail reports whether rule 2 applies to a fetch, which must then go through Serve even if
// its offset and epoch match. After a copy has ended, the gap in the epochs shows a copied tail.
func (l *Leader) DoubtsTail(x Fetch, q FetchRequest) bool {
	ended := x.HighWatermark > 0 && q.LastEpoch >= 0 && l.view.LeaderEpoch-q.LastEpoch >= metadata.EpochGap
	if !l.view.Copying && !ended || q.From <= x.HighWatermark {
		return false
	}
	f := l.follower(x.Broker)
	return f != nil && f.end < 0 && !l.view.Eligible(x.Broker)
}

// crosses is rule 3. An empty log instead begins again at the batch, inside which the leader's
// starts.
func (a FetchResponse) crosses(log LogState) bool {
	return a.FirstBase < log.End && log.End < a.FirstEnd && log.Start < log.End
}
