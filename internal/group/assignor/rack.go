package assignor

func (p *partition) hasReplicaInRackOf(m *member) bool { return p.racks&m.rack != 0 }

// improveRackLocality moves and swaps partitions so that more of them are read in a rack that has a
// replica, and reports whether it changed anything. It prefers to swap with partitions that change
// their owner anyway.
func improveRackLocality(all []*partition) bool {
	var moving []*partition
	for _, p := range all {
		if p.owner != p.previous {
			moving = append(moving, p)
		}
	}
	return swapForRackLocality(moving) || swapForRackLocality(all)
}

func swapForRackLocality(all []*partition) (improved bool) {
	// Partitions whose owners and replicas are in the same racks need the same swap partners, so
	// they share one scan. That keeps a pass linear.
	type situation struct{ owner, replicas rackSet }
	scanned := map[situation]int{}
	for _, p := range all {
		from := p.owner
		if p.racks == 0 || p.hasReplicaInRackOf(from) {
			continue
		}
		if to := p.topic.leastLoaded(p.racks); to != nil && to.load < from.load {
			p.assignTo(to)
			improved = true
			continue
		}
		key := situation{from.rack, p.racks}
		i := scanned[key]
		for i < len(all) && !p.worthSwapping(all[i]) {
			i++
		}
		scanned[key] = i
		if i < len(all) {
			p.owner, all[i].owner, improved = all[i].owner, from, true
		}
	}
	return improved
}

// worthSwapping reports whether swapping the owners of p and q gives p an owner in a rack with one
// of its replicas, without taking that advantage from q.
func (p *partition) worthSwapping(q *partition) bool {
	return p.hasReplicaInRackOf(q.owner) && (q.hasReplicaInRackOf(p.owner) || !q.hasReplicaInRackOf(q.owner)) &&
		q.owner.Subscription.Has(p.topic.Name) && p.owner.Subscription.Has(q.topic.Name)
}
