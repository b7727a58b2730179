package impairment

import (
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Slowness is relative. A measurement is an outlier if it is above a floor, and is slowFactor times
// the usual value in the other racks. So if all brokers are slow, none is impaired.
const (
	slowFactor = 8
	slowFloor  = 50 * time.Millisecond
	lossFloor  = 0.05 // fraction of the probes, each with one packet in each direction
	// minSlowDuration is how long a broker must be an outlier before it is impaired. A link must be
	// one for twice as long, so that a broker's packet loss is attributed to that broker before its
	// links are blamed.
	minSlowDuration = 10 * time.Second
	// A broker is busy if it handles at least busyFloor bytes a second, and 1.5 times the usual
	// load.
	busyFloor = 8 << 20
	// At backlogFloor bytes a second or more, a replica that is catching up may be saturating a
	// slow link.
	backlogFloor = 64 << 10
)

// slowness lists the brokers and links that are far slower than the others.
func (p *snapshot) slowness() (found []suspicion) {
	reporting := filter(p.evaluated, func(id metadata.BrokerID) bool { return p.brokers[id].fresh })
	losses := p.sumLosses(reporting)
	for _, b := range p.Brokers { // a very slow broker is occasionally fenced, which must not clear it
		if s, ok := p.compare(b.ID, reporting).suspicion(losses); ok {
			found = append(found, s)
		}
	}
	healthy := filter(reporting, func(id metadata.BrokerID) bool { return !p.wasImpaired(id) })
	return append(found, p.lossyLinks(healthy)...)
}

// lossyLinks lists the links that lose far more packets than those between other pairs of racks.
func (p *snapshot) lossyLinks(healthy []metadata.BrokerID) (found []suspicion) {
	losses, fills := p.sumLosses(healthy), map[metadata.BrokerID]bool{}
	fillsNetwork := func(id metadata.BrokerID) bool { return p.compare(id, healthy).fillsNetwork() }
	for _, x := range linksAmong(healthy) {
		_, was := p.previous.Link(x.a, x.b)
		own := p.loss(x).ratio()
		if !isOutlier(own, 0, lossFloor, was) ||
			!was && (cached(fills, x.a, fillsNetwork) || cached(fills, x.b, fillsNetwork)) {
			continue
		}
		elsewhere := losses.all.minus(losses.byRacks[p.racksOf(x)])
		if elsewhere.links > 0 && isOutlier(own, elsewhere.ratio(), lossFloor, was) {
			found = append(found, suspicion{subject: x, cause: CausePacketLoss, minDuration: 2 * minSlowDuration})
		}
	}
	return found
}

// isOutlier compares a measurement with the usual value. For a broker or link that is already
// impaired, it must fall to half of the threshold, so that a value near the threshold does not move
// leaders back and forth.
func isOutlier[T time.Duration | float64](metric, usual, floor T, impaired bool) bool {
	if impaired {
		metric *= 2
	}
	return metric >= max(floor, slowFactor*usual)
}

// loss counts the lost probes on some links.
type loss struct{ lost, links int }

func (l loss) plus(o loss) loss  { return loss{l.lost + o.lost, l.links + o.links} }
func (l loss) minus(o loss) loss { return loss{l.lost - o.lost, l.links - o.links} }

// ratio is the fraction of the probes that were lost.
func (l loss) ratio() float64 { return float64(l.lost) / float64(2*lossWindow*max(1, l.links)) }

func (p *snapshot) loss(x subject) loss {
	return loss{p.link(x.a, x.b).Lost + p.link(x.b, x.a).Lost, 1}
}

// lossSums sums the losses on the links among some brokers. Comparing a broker or a link with the
// rest of the cluster then takes one subtraction instead of a pass over all links.
type lossSums struct {
	all     loss
	byRacks map[subject]loss           // by the racks of both ends
	byRack  map[metadata.BrokerID]loss // by the rack of either end
}

func (p *snapshot) sumLosses(among []metadata.BrokerID) lossSums {
	s := lossSums{byRacks: map[subject]loss{}, byRack: map[metadata.BrokerID]loss{}}
	for _, x := range linksAmong(among) {
		l, racks := p.loss(x), p.racksOf(x)
		s.all, s.byRacks[racks] = s.all.plus(l), s.byRacks[racks].plus(l)
		s.byRack[racks.a] = s.byRack[racks.a].plus(l)
		if racks.isLink() {
			s.byRack[racks.b] = s.byRack[racks.b].plus(l)
		}
	}
	return s
}

func (p *snapshot) racksOf(x subject) subject {
	return between(p.brokers[x.a].rack, p.brokers[x.b].rack)
}

// comparison compares one broker with the others.
type comparison struct {
	*snapshot
	broker            *brokerSnapshot
	impaired          bool
	rackPeers, others []metadata.BrokerID // the other brokers in the same rack, and in other racks
}

func (p *snapshot) compare(id metadata.BrokerID, with []metadata.BrokerID) comparison {
	return comparison{
		snapshot: p, broker: p.brokers[id], impaired: p.wasImpaired(id),
		rackPeers: filter(with, func(o metadata.BrokerID) bool { return o != id && p.sameRack(id, o) }),
		others:    filter(with, func(o metadata.BrokerID) bool { return !p.sameRack(id, o) }),
	}
}

// medians returns the lower and the upper median of a metric over the brokers in other racks.
// Callers use the one that is less likely to impair the broker.
func medians[T ~int64 | float64](c comparison, metric func(*brokerSnapshot) T) (lower, upper T) {
	if len(c.others) == 0 {
		return 0, 0
	}
	all := make([]T, len(c.others))
	for i, id := range c.others {
		all[i] = metric(c.brokers[id])
	}
	slices.Sort(all)
	return all[(len(all)-1)/2], all[len(all)/2]
}

func (c comparison) suspicion(losses lossSums) (suspicion, bool) {
	if len(c.others) == 0 {
		return suspicion{}, false
	}
	for _, check := range []struct {
		cause       Cause
		evidence    func() string
		minDuration time.Duration
	}{
		{CauseSlowDisk, c.slowDisk, minSlowDuration},
		{CauseMetadataBehind, c.behind, 0},
		{CauseCPUStarved, c.starved, minSlowDuration},
		{CausePacketLoss, func() string { return c.lossy(losses) }, minSlowDuration},
		{CauseSlowNetwork, c.slowNetwork, minSlowDuration},
	} {
		if evidence := check.evidence(); evidence != "" {
			return suspicion{between(c.broker.ID, c.broker.ID), check.cause, evidence, check.minDuration}, true
		}
	}
	return suspicion{}, false
}

// busy reports whether the broker's load explains its slowness. It is false for a broker that is
// already impaired, because catching up is a load too.
func (c comparison) busy(load func(*brokerSnapshot) int64) bool {
	if c.impaired || load(c.broker) < busyFloor {
		return false
	}
	usual, _ := medians(c, load)
	return 2*load(c.broker) >= 3*usual
}

func written(s *brokerSnapshot) int64     { return s.Load.Written }
func transferred(s *brokerSnapshot) int64 { return s.Load.Transferred }

func (c comparison) fillsNetwork() bool {
	return c.busy(transferred) || !c.impaired && c.broker.Load.Backlog >= backlogFloor
}

// outlier returns the evidence if one of the broker's own times is an outlier.
func (c comparison) outlier(what string, metric func(*brokerSnapshot) time.Duration, load func(*brokerSnapshot) int64) string {
	_, usual := medians(c, metric)
	if !isOutlier(metric(c.broker), usual, slowFloor, c.impaired) || c.busy(load) {
		return ""
	}
	return fmt.Sprintf("%s %s, compared with %s on the other brokers", what, humanize.Duration(metric(c.broker)),
		humanize.Duration(max(usual, time.Millisecond)))
}

// slowDisk returns the evidence if the broker's disk is slow. It exempts a disk that is writing a
// backlog, however busy the other disks are. That also applies if the broker is impaired for
// another cause, since it has to catch up afterwards.
func (c comparison) slowDisk() string {
	was, _ := c.previous.Broker(c.broker.ID)
	c.impaired = was.Cause == CauseSlowDisk
	c.others = filter(c.others, func(id metadata.BrokerID) bool { return c.brokers[id].SyncLatency > 0 })
	if len(c.others) == 0 || !c.impaired && c.broker.Load.Backlog >= busyFloor {
		return ""
	}
	return c.outlier("its disk syncs take", func(s *brokerSnapshot) time.Duration { return s.SyncLatency }, written)
}

func (c comparison) starved() string {
	return c.outlier("its CPU scheduling delay is", func(s *brokerSnapshot) time.Duration { return s.TimerDelay }, transferred)
}

func (c comparison) behind() string {
	_, usual := medians(c, func(s *brokerSnapshot) time.Duration { return s.MetadataStall })
	if !isOutlier(c.broker.MetadataStall, usual, minSlowDuration, c.impaired) {
		return ""
	}
	return "it has not applied any metadata changes for " + humanize.Duration(c.broker.MetadataStall)
}

// lossy returns the evidence if most of the broker's links lose packets, and a link between other
// brokers does not. If there is no other link to compare with, a broker that is already impaired
// stays impaired.
func (c comparison) lossy(losses lossSums) string {
	own, _ := medians(c, func(o *brokerSnapshot) float64 { return c.loss(between(c.broker.ID, o.ID)).ratio() })
	if own == 0 || len(c.others) < 2 && !c.impaired || c.fillsNetwork() {
		return ""
	}
	usual := losses.all.minus(losses.byRack[c.broker.rack]).ratio()
	if !isOutlier(own, usual, lossFloor, c.impaired) {
		return ""
	}
	return fmt.Sprintf("%.0f%% of its network probes were retransmitted, compared with %.0f%% between the other brokers",
		100*own, 100*usual)
}

// roundTrip returns the median round-trip time from the other racks to a broker of this rack.
func (c comparison) roundTrip(to metadata.BrokerID) time.Duration {
	d, _ := medians(c, func(from *brokerSnapshot) time.Duration { return c.link(from.ID, to).RoundTrip })
	return d
}

// slowNetwork compares the broker with those of its own rack, which are as far away as it is.
func (c comparison) slowNetwork() string {
	roundTrip := func(to metadata.BrokerID) time.Duration { return cached(c.roundTripTo, to, c.roundTrip) }
	own := roundTrip(c.broker.ID)
	if !isOutlier(own, 0, slowFloor, c.impaired) || c.fillsNetwork() {
		return ""
	}
	for _, id := range c.rackPeers {
		if near := roundTrip(id); near > 0 && isOutlier(own-near, 0, max(slowFloor, near), c.impaired) {
			return fmt.Sprintf("its round-trip time is %s, compared with %s for broker %d in the same rack",
				humanize.Duration(own), humanize.Duration(max(near, time.Millisecond)), id)
		}
	}
	return ""
}
