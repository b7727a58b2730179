package share

import (
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/group/membership"
)

// AssignorName is the name of the only assignor.
const AssignorName = "simple"

// planAssignment implements membership.AssignmentPlanner.
func (g *Group) planAssignment(members []*Member) func() []membership.Partitions {
	g.urgent = false
	topics := map[string][]TopicPartition{}
	for name := range g.subscribers {
		id, _ := g.env.Topic(name)
		for _, p := range g.stateMeta.initialized[id] {
			topics[name] = append(topics[name], TopicPartition{id, p})
		}
	}
	subscriptions, previous := make([][]string, len(members)), make([]membership.Partitions, len(members))
	for i, m := range members {
		subscriptions[i], previous[i] = m.Data, m.Target
	}
	return func() []membership.Partitions { return assign(topics, subscriptions, previous) }
}

// partitionPool holds the partitions of all topics that have the same subscribers.
type partitionPool struct {
	members    []int
	partitions []TopicPartition
}

// assign gives every partition to at least one member, and every member at least one partition of
// each partitionPool that it subscribes to. It spreads the partitions evenly and moves few of them.
func assign(topics map[string][]TopicPartition, subscriptions [][]string, previous []membership.Partitions) []membership.Partitions {
	targets, subscribers := make([]membership.Partitions, len(subscriptions)), map[string][]int{}
	for m, names := range subscriptions {
		targets[m] = membership.Partitions{}
		for _, name := range names {
			subscribers[name] = append(subscribers[name], m)
		}
	}
	pools := map[string]partitionPool{}
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		key := fmt.Sprint(subscribers[name])
		pools[key] = partitionPool{subscribers[name], append(pools[key].partitions, topics[name]...)}
	}
	for _, pl := range pools {
		pl.assign(previous, targets)
	}
	return targets
}

func (pl partitionPool) assign(previous, targets []membership.Partitions) {
	index := make(map[TopicPartition]int, len(pl.partitions))
	for p, tp := range pl.partitions {
		index[tp] = p
	}
	memberOf, partitionOf := slices.Repeat([]int{-1}, len(pl.partitions)), slices.Repeat([]int{-1}, len(pl.members))
	for m, member := range pl.members {
		for id, partition := range previous[member].All() {
			if p, ok := index[TopicPartition{id, partition}]; ok {
				memberOf[p], partitionOf[m] = m, max(partitionOf[m], p)
			}
		}
	}
	give := func(m, p int) { targets[pl.members[m]].Add(pl.partitions[p].Topic, pl.partitions[p].Partition) }
	if len(pl.partitions) >= len(pl.members) {
		for p, m := range spreadOverBins(memberOf, len(pl.members)) {
			give(m, p)
		}
		return
	}
	for m, p := range spreadOverBins(partitionOf, len(pl.partitions)) {
		give(m, p)
	}
}

// spreadOverBins puts items into bins whose loads differ by one at most. binOf has each item's
// previous bin, or -1, and is updated.
func spreadOverBins(binOf []int, bins int) []int {
	load, quota, extra := make([]int, bins), len(binOf)/bins, len(binOf)%bins
	put := func(bin int) bool {
		if load[bin] == quota && extra > 0 {
			extra--
		} else if load[bin] >= quota {
			return false
		}
		load[bin]++
		return true
	}
	for i, bin := range binOf {
		if bin >= 0 && !put(bin) {
			binOf[i] = -1
		}
	}
	next := 0
	for i := range binOf {
		if binOf[i] < 0 {
			for !put(next) {
				next++
			}
			binOf[i] = next
		}
	}
	return binOf
}
