package groupops

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// manyGroups is the number of groups above which one measurement of the whole cluster is cheaper than asking for each.
const manyGroups = 100

// FillTotalLag finds the total lag of groups. It takes the lag from the brokers' own measurements
// where it can, and measures the other groups through Kafka's protocol. That is needed with Apache
// Kafka, or if a leader does not respond.
func FillTotalLag(ctx context.Context, c ops.Client, groups []ConsumerGroup) error {
	var lags kctlmsg.GroupLagsResponse
	if len(groups) > manyGroups {
		coordinator := ops.BestEffortRequestor(c.Broker(groups[0].Coordinator))
		lags, _ = kctlmsg.GroupLags.Call(ctx, coordinator, kctlmsg.GroupLagsRequest{Progress: true})
		if lags.LeftOut > 0 {
			addOmittedGroups(ctx, c, &lags, groups)
		}
		explainFromLags(lags, groups)
	}
	var rest []ConsumerGroup
	var at []int
	for i := range groups {
		g := &groups[i]
		if total, ok := lags.Groups[g.ID]; ok { // one row stands for all partitions
			sum, now := lag.NewPosition(0, 0, total.Lag), c.Now()
			sum.Next.Timestamp = now.UnixMilli() - total.TimeLagMs
			g.Topics, g.Partitions = total.Topics, make([]GroupPartition, 1)
			g.Partitions[0].setPosition(sum, now)
		} else {
			rest, at = append(rest, *g), append(at, i)
		}
	}
	meter := LagMeter{TotalsOnly: true}
	_, err := meter.fillPartitions(ctx, c, rest) // a list does not wait for a slow coordinator
	for j, i := range at {
		if err != nil && rest[j].Diagnosis == nil { // otherwise the group would seem to have no lag
			rest[j].Diagnosis = []health.Diagnosis{
				{Reason: health.ReasonUnknown, Severity: health.Info, Text: "The group's lag could not be measured."},
			}
		}
		groups[i] = rest[j]
	}
	return err
}

// addOmittedGroups asks the coordinators by name for the groups that they omitted when their budget
// was exhausted.
func addOmittedGroups(ctx context.Context, c ops.Client, lags *kctlmsg.GroupLagsResponse, groups []ConsumerGroup) {
	const perRequest = 500
	byCoordinator := map[int32][]string{}
	for _, g := range groups {
		if _, measured := lags.Groups[g.ID]; !measured {
			byCoordinator[g.Coordinator] = append(byCoordinator[g.Coordinator], g.ID)
		}
	}
	for id, names := range byCoordinator {
		for some := range slices.Chunk(names, perRequest) {
			q := kctlmsg.GroupLagsRequest{Progress: true, Groups: some}
			more, err := kctlmsg.GroupLags.Call(ctx, c.Kafka.Broker(int(id)), q)
			if err != nil {
				break // the caller measures them through Kafka's protocol
			}
			maps.Copy(lags.Groups, more.Groups)
			lags.Progress = append(lags.Progress, more.Progress...)
		}
	}
}

// total combines a value of each of the PartitionsCountedInLag. It ignores the offsets of deleted
// topics.
func (g *ConsumerGroup) total(value func(GroupPartition) int64) (t lag.Aggregate) {
	for _, p := range g.PartitionsCountedInLag() {
		if p.at != nil {
			t.Add(value(p))
		} else if p.exists {
			t.Add(lag.Unknown)
		}
	}
	return t
}

// Lag returns the sum of the partitions' lags in offsets, or nil if it is unknown; see
// lag.Aggregate.
func (g *ConsumerGroup) Lag() *int64 {
	return ifKnown(g.total(func(p GroupPartition) int64 { return p.at.OffsetLag() }).Sum())
}

// EffectiveLag is Lag without the offsets before each partition's next record, which hold nothing
// that the group would consume. Lag checks are based on this value.
func (g *ConsumerGroup) EffectiveLag() *int64 {
	return ifKnown(g.total(func(p GroupPartition) int64 { return p.at.UnreadOrMissedCount() }).Sum())
}

// LagExcludingDelayed is EffectiveLag without the records that a share group's settings delay on
// purpose. Alerts are based on this value.
func (g *ConsumerGroup) LagExcludingDelayed() *int64 {
	return ifKnown(g.total(func(p GroupPartition) int64 { return p.at.UnreadOrMissedCount() - p.at.DelayedCount() }).Sum())
}

// DelayedRecordCount counts a share group's records that are unfinished and not due, or is nil like
// Lag.
func (g *ConsumerGroup) DelayedRecordCount() *int64 {
	return ifKnown(g.total(func(p GroupPartition) int64 { return orUnknown(p.Waiting) }).Sum())
}

// DiscardedRecordCount counts the records that a share group has discarded without processing them,
// or is nil like Lag.
func (g *ConsumerGroup) DiscardedRecordCount() *int64 {
	return ifKnown(g.total(func(p GroupPartition) int64 { return orUnknown(p.Discarded) }).Sum())
}

// DiscardedIsUpperBound reports whether DiscardedRecordCount is an upper bound; see
// kctlmsg.DiscardedRecords.IsUpperBound.
func (g *ConsumerGroup) DiscardedIsUpperBound() bool {
	return slices.ContainsFunc(g.Partitions, func(p GroupPartition) bool { return p.upperBound })
}

// TimeLag returns the largest time lag in seconds, or nil like Lag. It omits the partitions that
// lag.CountsInTimeLag excludes.
func (g *ConsumerGroup) TimeLag() *float64 { return secondsIfKnown(g.ages().Max()) }

func (g *ConsumerGroup) ages() lag.Aggregate {
	counts := g.countsInTimeLag()
	return g.total(func(p GroupPartition) int64 {
		switch {
		case !counts(p):
			return 0
		case p.TimeLag == nil:
			return lag.Unknown
		}
		return int64(math.Round(*p.TimeLag * 1000))
	})
}

// LagWithUnknownAge returns the part of EffectiveLag that is in the partitions which TimeLag omits.
func (g *ConsumerGroup) LagWithUnknownAge() (records int64) {
	counts := g.countsInTimeLag()
	for _, p := range g.PartitionsCountedInLag() {
		if p.at != nil && !counts(p) {
			records += max(0, p.at.UnreadOrMissedCount())
		}
	}
	return records
}

func (g *ConsumerGroup) countsInTimeLag() func(GroupPartition) bool {
	offsets, _ := g.countOffsets()
	return func(p GroupPartition) bool {
		return lag.CountsInTimeLag(p.Committed != nil, len(g.Members), offsets[p.Topic])
	}
}

// countOffsets counts the committed offsets in existing partitions.
func (g *ConsumerGroup) countOffsets() (inTopic map[string]int, inGroup int) {
	inTopic = map[string]int{}
	for _, p := range g.Partitions {
		if p.exists && p.Committed != nil {
			inTopic[p.Topic]++
			inGroup++
		}
	}
	return inTopic, inGroup
}

// CountUnknownLagPartitions counts the partitions whose lag is unknown, and so is missing from the
// total.
func (g *ConsumerGroup) CountUnknownLagPartitions() int {
	unresponsive, beyond := g.unmeasured()
	return unresponsive + beyond
}

func (g *ConsumerGroup) unmeasured() (unresponsive, beyond int) {
	for _, p := range g.PartitionsCountedInLag() {
		if p.at == nil && p.exists {
			unresponsive++
		} else if p.at != nil && p.at.BeyondLogEnd() {
			beyond++
		}
	}
	return unresponsive, beyond
}

// DescribeUnknownLag describes the partitions that CountUnknownLagPartitions counts.
func (g *ConsumerGroup) DescribeUnknownLag() string {
	var where []string
	unresponsive, beyond := g.unmeasured()
	if unresponsive > 0 {
		where = append(where, humanize.Count(unresponsive, "partition")+" whose leader did not respond")
	}
	if beyond > 0 {
		where = append(where, humanize.Count(beyond, "partition")+" whose log ends before the committed offset")
	}
	return strings.Join(where, " and ")
}

// DescribeLagUncertainty explains why the group's lag may be larger than measured, as a phrase that
// follows the group's name. It is empty if EffectiveLag is fully known and, with inTime, TimeLag is
// too.
func (g *ConsumerGroup) DescribeLagUncertainty(inTime bool) string {
	switch {
	case g.CountUnknownLagPartitions() > 0:
		return "has an unknown lag in " + g.DescribeUnknownLag()
	case g.EffectiveLag() == nil:
		return "has no committed offsets"
	case inTime && g.ages().HasUnknownValues():
		return "has an unknown time lag (its next record has no timestamp, or cannot be read)"
	}
	return ""
}
