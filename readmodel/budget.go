package readmodel

import (
	"cmp"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/coordinator"
	"github.com/karstlog/karst/protocol/private"
)

// Applications leave groups behind by the thousands, so a report measures only as many as a budget
// allows. Its unit is a position: a group has one for each partition of its topics.
const (
	lagBudget = 500_000
	// idleShare is the part of lagBudget that groups without consumers may take. It is small because
	// each of their positions lags, and so needs a probe.
	idleShare = 20_000
	// topicCost is the memory for a group's progress in one topic, in positions.
	topicCost = 8
)

// claim is what the budget needs to know of a group.
type claim struct {
	id     string
	index  int // in the report
	cost   int
	usedMs int64
	live   bool // it has consumers
	// notable says that the group can have a warning while it is idle. Newer experiments must not
	// end that warning by taking the whole budget.
	notable bool
}

func claimOf(g *group.Group, im *metadata.Image, nowMs int64) claim {
	a := g.Activity()
	c := claim{
		id: g.ID(), usedMs: g.LastUsedMs(), cost: len(coordinator.SharePartitions(g)),
		live:    g.Members() > 0 || !a.Joined && a.RanLong() && nowMs-a.LastMs <= private.CommitGapMs,
		notable: a.Established() || a.Expected() || g.HasMissed() || g.Type() == group.Share,
	}
	count := func(topic string) {
		if t, ok := im.Topic(topic); ok {
			c.cost += topicCost + len(t.Partitions)
		}
	}
	if g.Members() > 0 && g.Type() != group.Share {
		for _, topic := range g.Subscriptions() {
			count(topic)
		}
	}
	for topic := range g.CommittedTopics() {
		if !g.Subscribed(topic) {
			count(topic)
		}
	}
	return c
}

// spend returns the claims to measure, the most important first. Those of live groups come before
// all others. Notable ones get up to half of the share for idle groups, and the remainder
// goes to those that were used last. A group may overdraw the budget, so none is too large for it.
func spend(claims []claim, budget, idle int) (chosen []claim) {
	slices.SortFunc(claims, func(a, b claim) int {
		switch {
		case a.live != b.live:
			return oneIf(b.live) - oneIf(a.live)
		case a.live || a.usedMs == b.usedMs: // the choice must not change with each heartbeat
			return strings.Compare(a.id, b.id)
		}
		return cmp.Compare(b.usedMs, a.usedMs)
	})
	take := func(limit int, wanted func(claim) bool) (spent int) {
		claims = slices.DeleteFunc(claims, func(c claim) bool {
			if spent >= limit || !wanted(c) {
				return false
			}
			chosen, spent = append(chosen, c), spent+max(c.cost, topicCost)
			return true
		})
		return spent
	}
	idle = min(idle, budget-take(budget, func(c claim) bool { return c.live }))
	idle -= min(idle/2, take(idle/2, func(c claim) bool { return c.notable }))
	take(idle, func(claim) bool { return true })
	return chosen
}
