package impairment

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
)

// fails reports whether one broker's probes of another get no response, according to either broker.
func (p *snapshot) fails(from, to metadata.BrokerID) bool {
	return p.link(from, to).Silent || p.link(to, from).ReverseSilent
}

// broken reports whether a link fails in either direction. Replication needs only the direction
// from follower to leader, but that direction can change with every election.
func (p *snapshot) broken(x subject) bool { return p.fails(x.a, x.b) || p.fails(x.b, x.a) }

// disconnected reports whether a broken link counts as evidence yet. The links affected by one
// fault break a second or two apart, and the first alone could put the blame on its healthy end. So
// a link counts only when neither end has another link that is undecided.
func (p *snapshot) disconnected(x subject) bool {
	undecided := func(id metadata.BrokerID) bool { return cached(p.undecidedOf, id, p.undecided) }
	return p.broken(x) && (p.previous.Disconnected(x.a, x.b) || !undecided(x.a) && !undecided(x.b))
}

// undecided reports whether a broker has a link whose probe is overdue, and that will soon turn out
// to work or to be broken. A link to a broker that has just returned takes longer to count, so only
// a broker with a single broken link waits for it.
func (p *snapshot) undecided(id metadata.BrokerID) bool {
	unanswered := func(l PeerReport) bool { return l != PeerReport{} && !l.Responding }
	overdue := func(o metadata.BrokerID) bool { return unanswered(p.link(id, o)) || unanswered(p.link(o, id)) }
	broken := func(o metadata.BrokerID) bool { return p.broken(between(id, o)) }
	return slices.ContainsFunc(p.evaluated, func(o metadata.BrokerID) bool { return overdue(o) && !broken(o) }) ||
		slices.ContainsFunc(p.returned, overdue) && len(filter(p.evaluated, broken)) == 1
}

func (p *snapshot) disconnectedFrom(id metadata.BrokerID, among []metadata.BrokerID) []metadata.BrokerID {
	return filter(among, func(o metadata.BrokerID) bool { return p.disconnected(between(id, o)) })
}

// unreachable lists the disconnected links, and the brokers that are to blame. Either end of a link
// may be at fault, so a broker is blamed only if most of its links are disconnected while other
// links work, or if it is disconnected from the controller and no voter would be a better
// controller.
func (p *snapshot) unreachable() (found []suspicion) {
	count := map[metadata.BrokerID]int{}
	for _, x := range filter(linksAmong(p.evaluated), p.disconnected) {
		found = append(found, suspicion{subject: x, cause: CauseUnreachable})
		count[x.a]++
		count[x.b]++
	}
	suspects := filter(p.evaluated, func(id metadata.BrokerID) bool { return count[id] > 0 })
	slices.SortStableFunc(suspects, func(a, b metadata.BrokerID) int { return cmp.Compare(count[b], count[a]) })
	stays := p.betterController(p.previous, false) == metadata.NoBroker
	rest := p.evaluated
	for _, id := range suspects {
		others := filter(rest, func(o metadata.BrokerID) bool { return o != id })
		lost := p.disconnectedFrom(id, others)
		blamed := 2*len(lost) > len(others) || stays && slices.Contains(lost, p.Self)
		if blamed && p.someLinkWorks(others) {
			found = append(found, suspicion{subject: between(id, id), cause: CauseUnreachable, evidence: p.unreachableEvidence(id)})
			rest = others
		}
	}
	return found
}

// someLinkWorks reports whether any link between the given brokers is not disconnected.
func (p *snapshot) someLinkWorks(among []metadata.BrokerID) bool {
	for i, id := range among {
		if len(p.disconnectedFrom(id, among[:i])) < i {
			return true
		}
	}
	return false
}

func (p *snapshot) unreachableEvidence(id metadata.BrokerID) string {
	in := filter(p.evaluated, func(o metadata.BrokerID) bool { return p.fails(o, id) })
	out := filter(p.evaluated, func(o metadata.BrokerID) bool { return p.fails(id, o) })
	switch {
	case len(out) == 0:
		return "its cluster port does not respond to " + formatBrokers(in)
	case len(in) == 0:
		return "it receives no response from the cluster port of " + formatBrokers(out)
	}
	text := "network probes fail between it and " + formatBrokers(p.disconnectedFrom(id, p.evaluated))
	if p.brokers[id].fresh && p.fails(id, p.Self) && p.fails(p.Self, id) {
		text += ", although its small heartbeats get through, which suggests an MTU mismatch"
	}
	return text
}

func formatBrokers(ids []metadata.BrokerID) string {
	var list []string
	for _, id := range slices.Sorted(slices.Values(ids)) {
		list = append(list, strconv.Itoa(int(id)))
	}
	if n := len(list) - 1; n > 0 {
		return "brokers " + strings.Join(list[:n], ", ") + " and " + list[n]
	}
	return "broker " + list[0]
}

// reaches reports whether a broker's link to another one works in both directions. The broker
// learns of a failure in the reverse direction only with its next probe, so the other end's report
// counts too.
func (p *snapshot) reaches(from, to metadata.BrokerID) bool {
	return from == to || p.link(from, to).Responding && !p.fails(to, from)
}

// betterController returns a voter that reaches more brokers than the controller, or as many if
// only the controller is impaired. A broker that the controller cannot reach can do no work at all,
// so reachability comes first. Each broker counts its own reachable peers, so the controller role
// cannot move in a cycle.
func (p *snapshot) betterController(s *State, impaired bool) metadata.BrokerID {
	best := metadata.NoBroker
	if p.ReportOnly || !impaired && len(p.disconnectedFrom(p.Self, p.evaluated)) == 0 {
		return best
	}
	score := func(id metadata.BrokerID, impaired bool) int {
		n := 2 * len(filter(p.Brokers, func(b *metadata.Broker) bool { return p.reaches(id, b.ID) }))
		if impaired {
			n--
		}
		return n
	}
	top := score(p.Self, impaired)
	candidates := p.respondingVoters(p.Self)
	if len(candidates) == 0 { // it is still the Raft leader, so Raft's small packets get through
		candidates = p.Voters
	}
	for _, id := range candidates {
		b := p.brokers[id]
		if b == nil || id == p.Self || b.Fenced || b.Draining || b.DiskFault == CauseMetadataUnwritable || b.MetadataStall > UnreachableAfter {
			continue
		}
		if n := score(id, s.AvoidsBroker(id)); n > top && 2*(1+len(p.respondingVoters(id))) > len(p.Voters) {
			best, top = id, n
		}
	}
	return best
}

// respondingVoters returns the voters that respond to a broker's probes. Raft needs only the
// leader's own connections.
func (p *snapshot) respondingVoters(id metadata.BrokerID) []metadata.BrokerID {
	return filter(p.Voters, func(o metadata.BrokerID) bool { return p.link(id, o).Responding })
}
