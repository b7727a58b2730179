package impairment

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// TickInterval is how often Observer.Tick and Detector.Tick must be called.
	TickInterval = 200 * time.Millisecond
	// UnreachableAfter is how long probes must get no response before a link counts as
	// disconnected. It is longer than the silence after which a broker is fenced, so a dead or
	// paused broker is never impaired.
	UnreachableAfter = 3 * time.Second
	// LargeProbeBytes is the padding of a large probe and of its response. It fills a jumbo frame.
	LargeProbeBytes = 9216

	ticksPerProbe = 5
	// overdueAfter is the time after which a probe, or a call of Tick, is late.
	overdueAfter = time.Second
	// lossWindow is how many probes of one link are remembered; see peer.lost.
	lossWindow = 64
	// A probe that TCP retransmitted counts as lost if it took at least lossDelay. Faster
	// retransmissions do no harm.
	lossDelay = 150 * time.Millisecond
)

// HealthReport is what a broker has measured.
type HealthReport struct {
	DiskFault     Cause         // CauseMetadataUnwritable, CauseLogDirUnwritable or empty
	MetadataStall time.Duration // how long the broker has been behind the controller without applying any metadata
	SyncLatency   time.Duration // latency of a small write to the slowest disk; 0 if unknown
	TimerDelay    time.Duration // how late the broker's timers fire, on average
	Load          BrokerLoad    // in bytes per second
	Peers         []PeerReport  // sorted
}

// PeerReport is what a broker knows of its link to another one.
type PeerReport struct {
	ID            metadata.BrokerID
	Responding    bool          // the peer has responded recently
	Silent        bool          // the peer has not responded for UnreachableAfter
	ReverseSilent bool          // the peer responds, but reports this broker as Silent
	Lost          int           // of the last lossWindow probes
	RoundTrip     time.Duration // the shortest of the last few; 0: unknown
}

// Observer decides when a broker probes the others, and aggregates what the broker measures. It is
// not safe for concurrent use. The zero value is ready to use.
//
// A healthy link gets one small probe a second, and the links take turns to get a large one. If
// probes fail, they become large, to find all links with an MTU mismatch. If packets are lost,
// probes become more frequent, to measure the loss rate.
type Observer struct {
	peers map[metadata.BrokerID]*peer
	ticks int
	last  time.Time // of the last Tick

	late        time.Duration
	sync        time.Duration
	syncBegan   time.Time // zero unless a sync is being timed
	load        meter
	applied     uint64
	behindSince time.Time
	appliedAt   time.Time // time of the last RecordMetadataProgress
}

type peer struct {
	member         metadata.Member
	fenced         bool
	sent           time.Time // of the probe in flight; zero if there is none
	waitingSince   time.Time // when the first probe since the last response was sent
	lastResponse   time.Time
	reverseSilent  bool
	lossReportedAt time.Time // when the peer last reported lost probes
	lost           uint64    // one bit for each probe that got a response
	roundTrips     [4]time.Duration
}

// Probe is a test request to another broker.
type Probe struct {
	To    metadata.Member
	Large bool
	Lossy bool // the sender loses probes on this link, and asks the receiver to count too
}

// ProbeResult is the result of a Probe.
type ProbeResult struct {
	Responded     bool
	Retransmitted bool // TCP had to send a packet again
	ReverseSilent bool // what RecordIncomingProbe returned on the other broker
}

// Tick returns the probes to send. For each, the caller must call RecordProbeResult within
// UnreachableAfter. late is how long after its scheduled time this call is made.
func (o *Observer) Tick(now time.Time, late time.Duration, others []*metadata.Broker) (probes []Probe) {
	o.track(now, others)
	o.late += (min(late, overdueAfter) - o.late) / 10 // one long pause must fade as fast as a short one
	o.ticks++
	var failing, losing bool
	for _, p := range o.peers {
		failing = failing || !p.fenced && (p.reverseSilent || p.waited(now) >= overdueAfter/2)
		losing = losing || bits.OnesCount64(p.lost) > 2
	}
	for i, b := range others {
		p := o.peers[b.ID]
		lossy, turn := losing || p.lost != 0, o.ticks%ticksPerProbe == 0
		hurry := p.waitingSince.IsZero() && (lossy || now.Sub(p.lossReportedAt) < overdueAfter)
		if !p.sent.IsZero() || !turn && !hurry {
			continue
		}
		large := turn && (failing || !p.waitingSince.IsZero() || o.ticks/ticksPerProbe%len(others) == i)
		probes = append(probes, Probe{To: p.member, Large: large, Lossy: lossy})
		p.sent = now
		if p.waitingSince.IsZero() {
			p.waitingSince = now
		}
	}
	return probes
}

// track updates the set of peers. A pause of this process does not count as their silence.
func (o *Observer) track(now time.Time, others []*metadata.Broker) {
	peers := make(map[metadata.BrokerID]*peer, len(others))
	for _, b := range others {
		p := o.peers[b.ID]
		if p == nil || p.member != memberOf(b) {
			p = &peer{member: memberOf(b)}
		}
		if gap := now.Sub(o.last); gap > overdueAfter && !p.waitingSince.IsZero() {
			p.waitingSince = p.waitingSince.Add(gap)
		}
		p.fenced, peers[b.ID] = b.Fenced, p
	}
	o.peers, o.last = peers, now
}

func memberOf(b *metadata.Broker) metadata.Member {
	return metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
}

func (p *peer) waited(now time.Time) time.Duration { return since(p.waitingSince, now) }

// since is the time from t to now, or 0 if t is zero.
func since(t, now time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return now.Sub(t)
}

// RecordProbeResult records the result of a probe.
func (o *Observer) RecordProbeResult(x Probe, r ProbeResult, now time.Time) {
	p := o.peers[x.To.Broker]
	if p == nil || p.member != x.To {
		return
	}
	took, repeated := since(p.sent, now), p.waitingSince.Before(p.sent)
	p.sent, p.reverseSilent = time.Time{}, r.ReverseSilent
	if !r.Responded {
		if p.waited(now) > minSlowDuration { // the peer is gone, and not just very lossy
			p.lost = 0
		}
		return
	}
	p.waitingSince, p.lastResponse = time.Time{}, now
	p.lost <<= 1
	if repeated || r.Retransmitted && took >= lossDelay { // an outage counts as one loss, so only repeated ones add up
		p.lost |= 1
	}
	copy(p.roundTrips[1:], p.roundTrips[:])
	p.roundTrips[0] = took
}

// RecordIncomingProbe records another broker's probe, and reports whether that broker is Silent.
// This way both ends learn of a link that works in only one direction.
func (o *Observer) RecordIncomingProbe(from metadata.BrokerID, lossy bool, now time.Time) (silent bool) {
	p := o.peers[from]
	if p == nil {
		return false
	}
	if lossy {
		p.lossReportedAt = now
	}
	return p.waited(o.last) >= UnreachableAfter
}

// SyncStarted records that a timed sync begins.
func (o *Observer) SyncStarted(now time.Time) { o.syncBegan = now }

// SyncFinished records how long the sync took on the slowest disk, and returns the delay before the
// next timed sync.
func (o *Observer) SyncFinished(took time.Duration) (delay time.Duration) {
	o.sync, o.syncBegan = took, time.Time{}
	if took >= slowFloor {
		return time.Second
	}
	return 5 * time.Second
}

// syncTime returns how long the last timed sync took, or the running one if that is late.
func (o *Observer) syncTime() time.Duration {
	if running := since(o.syncBegan, o.last); running > overdueAfter {
		return max(o.sync, running)
	}
	return o.sync
}

// RecordMetadataProgress records how much of the metadata log this broker and the controller have
// applied. It reports whether this broker is up to date, or has made progress since the last call.
func (o *Observer) RecordMetadataProgress(applied, controller uint64, now time.Time) bool {
	follows := applied >= controller || applied > o.applied
	if follows || now.Sub(o.appliedAt) > UnreachableAfter { // a time without a controller does not count
		o.behindSince = now
	}
	o.applied, o.appliedAt = applied, now
	return follows
}

// Report returns what was measured up to the last Tick. The caller adds HealthReport.DiskFault.
func (o *Observer) Report() HealthReport {
	r := HealthReport{MetadataStall: o.appliedAt.Sub(o.behindSince), SyncLatency: o.syncTime(), TimerDelay: o.late, Load: o.load.rates()}
	for _, id := range slices.Sorted(maps.Keys(o.peers)) {
		p := o.peers[id]
		r.Peers = append(r.Peers, PeerReport{
			ID: id, Responding: o.last.Sub(p.lastResponse) < 2*overdueAfter,
			Silent: p.waited(o.last) >= UnreachableAfter, ReverseSilent: p.reverseSilent,
			Lost: bits.OnesCount64(p.lost), RoundTrip: slices.Min(p.roundTrips[:]),
		})
	}
	return r
}
