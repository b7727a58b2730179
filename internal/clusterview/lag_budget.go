package clusterview

import (
	"cmp"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Applications can leave thousands of abandoned groups behind, so a report measures only as many
// groups as a budget allows. The budget's unit is a position: a group has one for each partition of
// its topics.
const (
	lagBudget = 500_000
	// idleBudget is the part of lagBudget that groups without consumers may use. It is small
	// because each of their positions lags, and therefore needs a probe.
	idleBudget = 20_000
	// topicCost is the memory for a group's progress in one topic, in positions.
	topicCost = 8
)

// budgetEntry holds the properties of a group that determine its cost and its priority in the
// budget.
type budgetEntry struct {
	id     string
	index  int // in the report's Groups
	cost   int
	usedMs int64
	live   bool // the group has consumers
	// mayWarn indicates that the group can raise a warning while it is idle. Newer short-lived
	// groups must not clear that warning by using up the budget.
	mayWarn bool
}

func budgetEntryOf(g *group.Group, im *metadata.Image, nowMs int64) budgetEntry {
	a := g.Activity()
	c := budgetEntry{
		id: g.ID(), usedMs: g.LastUsedMs(), cost: len(coordinator.SharePartitions(g)),
		live:    g.MemberCount() > 0 || !a.Joined && a.HasRunLong() && nowMs-a.LastMs <= kctlmsg.ActiveAfterCommitMs,
		mayWarn: a.IsEstablishedGroup() || a.ExpectedToRestart() || g.HasMissedRecords() || g.Type() == group.TypeShare,
	}
	count := func(topic string) {
		if t, ok := im.Topic(topic); ok {
			c.cost += topicCost + len(t.Partitions)
		}
	}
	if g.MemberCount() > 0 && g.Type() != group.TypeShare {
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

// allocateBudget returns the entries of the groups to measure, in order of priority. Live groups
// come first. Idle groups that may warn get up to half of the idle budget, and the remainder goes
// to the most recently used groups. A group may exceed the remaining budget, so no group is too
// large to be measured.
func allocateBudget(entries []budgetEntry, budget, idle int) (chosen []budgetEntry) {
	slices.SortFunc(entries, func(a, b budgetEntry) int {
		switch {
		case a.live != b.live:
			return oneIf(b.live) - oneIf(a.live)
		case a.live || a.usedMs == b.usedMs: // the choice must not change with each heartbeat
			return strings.Compare(a.id, b.id)
		}
		return cmp.Compare(b.usedMs, a.usedMs)
	})
	take := func(limit int, wanted func(budgetEntry) bool) (spent int) {
		entries = slices.DeleteFunc(entries, func(c budgetEntry) bool {
			if spent >= limit || !wanted(c) {
				return false
			}
			chosen, spent = append(chosen, c), spent+max(c.cost, topicCost)
			return true
		})
		return spent
	}
	idle = min(idle, budget-take(budget, func(c budgetEntry) bool { return c.live }))
	idle -= min(idle/2, take(idle/2, func(c budgetEntry) bool { return c.mayWarn }))
	take(idle, func(budgetEntry) bool { return true })
	return chosen
}
