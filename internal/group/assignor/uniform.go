package assignor

import (
	"slices"

	"github.com/karstlog/karst/internal/group/membership"
)

// Uniform spreads all partitions evenly: no member has two more partitions than another member that
// could take one of them. With equal subscriptions and no racks, it moves the fewest partitions
// possible.
func Uniform(topics []Topic, members []Member) []membership.Partitions {
	pr := newAssignmentInput(topics, members)
	var all []*partition
	for _, t := range pr.topics {
		all = append(all, t.partitions...)
	}
	for _, p := range all {
		if p.previous != nil {
			p.assignTo(p.previous)
		}
	}
	for _, p := range all { // topics with few subscribers come first
		if p.owner == nil {
			p.assignTo(p.topic.leastLoaded(0))
		}
	}
	// The loop terminates: evenOutLoads makes the loads more even, and improveRackLocality never
	// makes them less even.
	for len(all) > 0 && (evenOutLoads(pr.members, all) || improveRackLocality(all)) {
		continue
	}
	return pr.targets()
}

// evenOutLoads offers each partition once to a member that has at least two partitions fewer than
// its owner, starting at the most loaded member. It reports whether a partition moved.
func evenOutLoads(members []*member, all []*partition) (moved bool) {
	offers := map[*member][]*partition{} // taken from the end, which has the partitions that move anyway
	for _, kept := range []bool{true, false} {
		for _, p := range all {
			if (p.owner == p.previous) == kept {
				offers[p.owner] = append(offers[p.owner], p)
			}
		}
	}
	byLoad := func(a, b *member) int { return a.load - b.load }
	lowest := slices.MinFunc(members, byLoad).load
	for donors := slices.Clone(members); len(donors) > 0; {
		from := slices.MaxFunc(donors, byLoad)
		if from.load <= lowest+1 {
			break
		}
		list := offers[from]
		if len(list) == 0 {
			donors = slices.DeleteFunc(donors, func(m *member) bool { return m == from })
			continue
		}
		p := list[len(list)-1]
		offers[from] = list[:len(list)-1]
		if to := p.topic.leastLoaded(0); to.load+1 < from.load {
			p.assignTo(to)
			moved = true
		}
	}
	return moved
}
