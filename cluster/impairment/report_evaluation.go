package impairment

import (
	"cmp"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
)

// snapshot combines the brokers' reports at one moment, for one evaluation by the Detector.
type snapshot struct {
	ClusterMetadata
	previous *State // the result of the last evaluation
	brokers  map[metadata.BrokerID]*brokerSnapshot
	// evaluated lists the brokers that have been present for returnGrace. Those that are already
	// impaired come first, so that they are blamed in a tie and the result does not flap.
	evaluated []metadata.BrokerID
	returned  []metadata.BrokerID // present, but not yet evaluated
	// undecidedOf and roundTripTo cache undecided and comparison.roundTrip, which are needed for
	// each link but depend on only one broker.
	undecidedOf map[metadata.BrokerID]bool
	roundTripTo map[metadata.BrokerID]time.Duration
}

// brokerSnapshot is one broker in a snapshot.
type brokerSnapshot struct {
	*metadata.Broker
	HealthReport
	fresh   bool // the report is recent; otherwise Peers is empty
	present bool // the broker sends reports, or responds to a broker that does
	// rack identifies the broker's failure domain by the id of the first broker in it. Unless the
	// cluster has several racks, each broker is its own failure domain.
	rack metadata.BrokerID
}

func (j *Detector) takeSnapshot(c ClusterMetadata, now time.Time) *snapshot {
	p := &snapshot{
		ClusterMetadata: c, previous: new(j.state), brokers: make(map[metadata.BrokerID]*brokerSnapshot, len(c.Brokers)),
		undecidedOf: map[metadata.BrokerID]bool{}, roundTripTo: map[metadata.BrokerID]time.Duration{},
	}
	racks := slices.ContainsFunc(c.Brokers, func(b *metadata.Broker) bool { return b.Rack != c.Brokers[0].Rack })
	for _, b := range c.Brokers {
		k := j.brokers[b.ID]
		s := &brokerSnapshot{Broker: b, HealthReport: k.report, fresh: now.Sub(k.reported) <= reportTTL, rack: b.ID}
		if racks && b.Rack != "" {
			first := slices.IndexFunc(c.Brokers, func(o *metadata.Broker) bool { return o.Rack == b.Rack })
			s.rack = c.Brokers[first].ID
		}
		if now.Sub(k.reported) > returnGrace {
			s.HealthReport = HealthReport{DiskFault: s.DiskFault}
		} else if !s.fresh {
			s.Peers = nil
		}
		p.brokers[b.ID] = s
	}
	var healthy []metadata.BrokerID
	for _, b := range c.Brokers {
		s, k := p.brokers[b.ID], j.brokers[b.ID]
		s.present = s.fresh || slices.ContainsFunc(c.Brokers, func(by *metadata.Broker) bool {
			return p.link(by.ID, b.ID).Responding
		})
		switch {
		case !s.present:
			k.lastAway = now
		case now.Sub(k.lastAway) < returnGrace:
			p.returned = append(p.returned, b.ID)
		case p.wasImpaired(b.ID):
			p.evaluated = append(p.evaluated, b.ID)
		default:
			healthy = append(healthy, b.ID)
		}
	}
	p.evaluated = append(p.evaluated, healthy...)
	return p
}

// link returns what one broker reports of another, or zero.
func (p *snapshot) link(from, to metadata.BrokerID) PeerReport {
	if s := p.brokers[from]; s != nil {
		byID := func(r PeerReport, id metadata.BrokerID) int { return cmp.Compare(r.ID, id) }
		if i, ok := slices.BinarySearchFunc(s.Peers, to, byID); ok {
			return s.Peers[i]
		}
	}
	return PeerReport{}
}

func (p *snapshot) wasImpaired(id metadata.BrokerID) bool {
	_, ok := p.previous.Broker(id)
	return ok
}

func (p *snapshot) down(id metadata.BrokerID) bool {
	return p.brokers[id].Fenced && !p.brokers[id].present
}

// sameRack reports whether two brokers may fail together.
func (p *snapshot) sameRack(a, b metadata.BrokerID) bool {
	return p.brokers[a].rack == p.brokers[b].rack
}

// unwritableDisks lists the brokers whose disks accept no writes.
func (p *snapshot) unwritableDisks() (found []suspicion) {
	for _, b := range p.Brokers {
		if cause := p.brokers[b.ID].DiskFault; cause != "" && !b.Fenced {
			found = append(found, suspicion{subject: between(b.ID, b.ID), cause: cause, evidence: DescribeDiskCause(cause)})
		}
	}
	return found
}

// minSkewDuration is longer than it takes to measure the clocks again after one has been set.
const minSkewDuration = 5 * time.Second

func (p *snapshot) clockSkews() (found []suspicion) {
	for _, b := range p.Brokers {
		if skew, wrong := p.ClockSkews[b.ID]; wrong {
			evidence := "its clock is " + FormatClockSkew(skew) + " the majority of brokers"
			found = append(found, suspicion{between(b.ID, b.ID), CauseClockSkew, evidence, minSkewDuration})
		}
	}
	return found
}

// FormatClockSkew describes how far a clock is off, as in "2h behind" and "2h ahead of".
func FormatClockSkew(ahead time.Duration) string {
	if ahead < 0 {
		return humanize.Duration(-ahead.Round(time.Second)) + " behind"
	}
	return humanize.Duration(ahead.Round(time.Second)) + " ahead of"
}

// DescribeDiskCause returns the Broker.Evidence of a cause for which BlocksWrites is true.
func DescribeDiskCause(c Cause) string {
	if c == CauseMetadataUnwritable {
		return "it cannot write its copy of the metadata log"
	}
	return "one of its log directories is full or stalled"
}

// filter returns the items for which keep is true.
func filter[T any](items []T, keep func(T) bool) (kept []T) {
	for _, x := range items {
		if keep(x) {
			kept = append(kept, x)
		}
	}
	return kept
}

// cached returns the value of a broker, and computes it if it is not in the cache.
func cached[T any](cache map[metadata.BrokerID]T, id metadata.BrokerID, compute func(metadata.BrokerID) T) T {
	value, ok := cache[id]
	if !ok {
		value = compute(id)
		cache[id] = value
	}
	return value
}

// linksAmong returns all links between the given brokers.
func linksAmong(ids []metadata.BrokerID) []subject {
	links := make([]subject, 0, len(ids)*len(ids)/2)
	for i, a := range ids {
		for _, b := range ids[:i] {
			links = append(links, between(a, b))
		}
	}
	return links
}
