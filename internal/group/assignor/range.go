package assignor

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/karstlog/karst/internal/group/membership"
)

// Range divides each topic into ranges of consecutive partitions, one for each subscriber. Topics
// with the same subscribers and partition count are divided alike (co-partitioned), so that a
// member can join them by key. Rack awareness may break up the ranges.
func Range(topics []Topic, members []Member) []membership.Partitions {
	pr := newAssignmentInput(topics, members)
	bundles := map[string][]*topic{}
	for _, t := range pr.topics {
		key := binary.AppendUvarint(nil, uint64(len(t.partitions)))
		for _, c := range t.classes {
			key = binary.AppendUvarint(key, uint64(c.id))
		}
		bundles[string(key)] = append(bundles[string(key)], t)
	}
	for _, bundle := range bundles {
		first := bundle[0].partitions // represents the whole bundle
		for _, t := range bundle[1:] {
			for i, p := range t.partitions {
				first[i].racks &= p.racks
				first[i].previous = cmp.Or(first[i].previous, p.previous)
			}
		}
		bundle[0].divideIntoRanges()
		for _, t := range bundle[1:] {
			for i, p := range t.partitions {
				p.owner = first[i].owner
			}
		}
	}
	return pr.targets()
}

func (t *topic) divideIntoRanges() {
	var members []*member
	for _, c := range t.classes {
		members = append(members, c.members...)
	}
	for _, m := range members {
		m.load = 0
	}
	// Static members come first, sorted by instance id, which is stable across restarts.
	slices.SortFunc(members, func(a, b *member) int {
		return cmp.Or(min(len(b.InstanceID), 1)-min(len(a.InstanceID), 1), cmp.Compare(a.InstanceID, b.InstanceID), cmp.Compare(a.ID, b.ID))
	})
	if keepsRackLayout(t.partitions, members) {
		for _, p := range t.partitions {
			p.assignTo(p.previous)
		}
	} else {
		assignRanges(t.partitions, members)
	}
	for improveRackLocality(t.partitions) {
		continue
	}
}

// keepsRackLayout reports whether the previous assignment was rack-aware, and is still complete and
// balanced.
func keepsRackLayout(all []*partition, members []*member) bool {
	var racks rackSet
	had := map[*member]int{}
	for _, p := range all {
		racks |= p.racks
		had[p.previous]++
	}
	share := len(all) / len(members)
	return racks != 0 && had[nil] == 0 && !slices.ContainsFunc(members, func(m *member) bool { return had[m] < share || had[m] > share+1 })
}

// assignRanges gives each range of partitions to the member that owned most of them before. The
// remaining ranges go to the other members in order.
func assignRanges(all []*partition, members []*member) {
	type spanOverlap struct {
		by      *member
		span    []*partition
		overlap int
	}
	var overlaps []spanOverlap
	var spans [][]*partition
	for left := len(members); len(all) > 0; left-- {
		span := all[:(len(all)+left-1)/left]
		spans, all = append(spans, span), all[len(span):]
		had := map[*member]int{}
		for _, p := range span {
			had[p.previous]++
			if p.previous != nil {
				overlaps = append(overlaps, spanOverlap{p.previous, span, had[p.previous]})
			}
		}
	}
	offer := func(span []*partition, m *member) {
		if span[0].owner == nil && m.load == 0 {
			for _, p := range span {
				p.assignTo(m)
			}
		}
	}
	slices.SortStableFunc(overlaps, func(a, b spanOverlap) int { return b.overlap - a.overlap })
	for _, c := range overlaps {
		offer(c.span, c.by)
	}
	for _, span := range spans {
		for ; span[0].owner == nil; members = members[1:] {
			offer(span, members[0])
		}
	}
}
