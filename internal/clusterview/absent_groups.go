package clusterview

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/running"
)

// What is measured only for groups whose consumers have gone.

const (
	// clockSlack is how far a producer's clock may be ahead for its timestamps to count.
	clockSlack = time.Minute
	// maxSuccessorGap is the longest time between the end of one group and the start of its successor.
	maxSuccessorGap = 5 * time.Minute
	// expiryHorizon is how far ahead the expiry of offsets is announced. It outlasts a weekend.
	expiryHorizon = 3 * 24 * time.Hour
)

// queueTailProbes asks for the last record of each partition of a topic, which shows whether
// records still arrive, also to a new coordinator. The last offset may hold a transaction marker.
func (s *lagMeasurement) queueTailProbes(t *metadata.Topic) {
	if s.tails[t] != nil {
		return
	}
	for i, log := range s.leaderLogs(t) {
		for back := range int64(2) {
			s.tails[t] = append(s.tails[t], s.probeFor(t.Partitions[i].Leader, log, probeKey{
				topic: t.ID, partition: int32(i), epoch: t.Partitions[i].LeaderEpoch,
				offset: max(0, log.HighWatermark-1-back),
			}))
		}
	}
}

// lastArrivalMs is the newest timestamp that the tail probes have found, or 0.
func (s *lagMeasurement) lastArrivalMs(t *metadata.Topic) (newest int64) {
	for _, p := range s.tails[t] {
		if p != nil && p.completed && p.found.Next.Timestamp <= s.now+clockSlack.Milliseconds() {
			newest = max(newest, p.found.Next.Timestamp)
		}
	}
	return newest
}

// absenceTracker is what the measurements have shown since a group's consumers left. Unlike the records'
// timestamps it cannot be wrong, but a new coordinator lacks it.
type absenceTracker struct {
	leftMs    int64
	end, atMs int64 // the sum of the log ends at the last measurement, and its time
	arrivalMs int64
}

func (a *absenceTracker) observe(o *observation, nowMs int64) {
	if a.leftMs != o.leftMs || o.Lag == o.Uncommitted {
		*a = absenceTracker{leftMs: o.leftMs}
	} else if o.sample.end > a.end {
		a.arrivalMs = a.atMs
	}
	a.end, a.atMs = o.sample.end, nowMs
	if o.Lag > o.Uncommitted {
		o.ArrivalMs = max(o.ArrivalMs, a.arrivalMs)
	}
}

// expiringOffsets returns the milliseconds that are left to those offsets of a group without members
// that expire soon. With a short retention, that is in its second half.
func expiringOffsets(g *group.Group, term group.RetentionPolicy, retention time.Duration,
) (expiring map[group.TopicPartition]int64) {
	if g.MemberCount() > 0 {
		return nil
	}
	soon := term.CutoffFor(retention - min(expiryHorizon, retention/2)).UnixMilli()
	g.VisitOffsets(func(o group.CommittedOffset) {
		if margin, ok := g.ExpiryMarginMs(&o, term); ok && term.CutoffMs+margin < soon {
			if expiring == nil {
				expiring = map[group.TopicPartition]int64{}
			}
			left := running.TimeUntilExpiry(time.UnixMilli(term.CutoffMs+margin), retention, term.CutoffFor)
			expiring[o.TopicPartition] = left.Milliseconds()
		}
	})
	return expiring
}

// generatedPart matches a UUID, a hash or a time in a group id.
var generatedPart = lazyregexp.New(`[0-9a-f-]{8,}|[0-9]{5,}`)

// markReplaced finds the groups of applications that take a new group id at each start: when such a
// group's consumers left, another group began whose id differs only in a generated part.
func markReplaced(groups []Group) {
	gone := func(g Group) bool {
		return !g.Progress.LeftOut && !g.Progress.Replaced && g.Members == 0 && g.Progress.Activity.ExpectedToReturn()
	}
	if !slices.ContainsFunc(groups, gone) {
		return
	}
	stem := func(g *Group) string { return generatedPart().ReplaceAllLiteralString(g.ID, "*") }
	starts := map[string][]int64{}
	for i := range groups {
		if a := groups[i].Progress.Activity; a.Joined || a.RanMs > 0 {
			key := stem(&groups[i])
			starts[key] = append(starts[key], a.FirstMs)
		}
	}
	for i := range groups {
		if g := &groups[i]; gone(*g) {
			g.Progress.Replaced = slices.ContainsFunc(starts[stem(g)], func(firstMs int64) bool {
				gap := firstMs - g.Progress.Activity.LastMs
				return firstMs > g.Progress.Activity.FirstMs && max(gap, -gap) <= maxSuccessorGap.Milliseconds()
			})
		}
	}
}
