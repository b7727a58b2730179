package clusterview

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// This file has the measurements that apply only to absent groups: groups that have had consumers,
// and have no members now.

const (
	// clockSlack is how far a producer's clock may be ahead before its timestamps are ignored.
	clockSlack = time.Minute
	// maxSuccessorGap is the longest time between the end of one group and the start of the group
	// that replaces it.
	maxSuccessorGap = 5 * time.Minute
	// expiryHorizon is how far in advance the expiration of offsets is reported. It is longer than
	// a weekend.
	expiryHorizon = 3 * 24 * time.Hour
)

// queueTailProbes queues probes for the last record of each partition of a topic. Their timestamps
// show whether records are still arriving, even to a new coordinator that has no earlier
// measurements. It probes the last two offsets, because the last one may hold a transaction marker.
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

// absenceTracker detects from successive measurements whether records have arrived since a group's
// consumers left. Unlike record timestamps, the measurements cannot be wrong, but a new coordinator
// does not have them.
type absenceTracker struct {
	leftMs    int64
	end, atMs int64 // the sum of the log end offsets at the last measurement, and its time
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

// expiringOffsets returns the remaining milliseconds for each offset of a group without members
// that expires soon. "Soon" means within expiryHorizon, or within half of the retention if that is
// shorter.
func expiringOffsets(g *group.Group, term group.RetentionPolicy, retention time.Duration,
) (expiring map[group.TopicPartition]int64) {
	if g.MemberCount() > 0 {
		return nil
	}
	soon := term.CutoffFor(retention - min(expiryHorizon, retention/2)).UnixMilli()
	g.VisitOffsets(func(o group.CommittedOffset) {
		if margin, ok := g.MillisUntilOffsetExpiry(&o, term); ok && term.CutoffMs+margin < soon {
			if expiring == nil {
				expiring = map[group.TopicPartition]int64{}
			}
			left := timeutil.TimeUntilExpiry(time.UnixMilli(term.CutoffMs+margin), retention, term.CutoffFor)
			expiring[o.TopicPartition] = left.Milliseconds()
		}
	})
	return expiring
}

// generatedPart matches a UUID, a hash or a timestamp in a group id.
var generatedPart = lazyregexp.New(`[0-9a-f-]{8,}|[0-9]{5,}`)

// markReplaced marks the abandoned groups of applications that generate a new group id whenever
// they start. A group counts as replaced if, when its consumers left, another group began whose id
// differs only in a generated part.
func markReplaced(groups []Group) {
	gone := func(g Group) bool {
		return !g.Progress.LeftOut && !g.Progress.Replaced && g.Members == 0 && g.Progress.Activity.ExpectedToRestart()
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
