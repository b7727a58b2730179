package impair

import (
	"maps"
	"math/bits"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// Interval is how often Observer.Tick and Judge.Tick are to be called.
	Interval = 200 * time.Millisecond
	// CutAfter is how long probes must go unanswered until a link counts as cut. It is longer than
	// the silence after which a broker is fenced, so a dead or paused broker is never impaired.
	CutAfter = 3 * time.Second
	// LargeBytes is the padding of a large probe and of its answer. It fills a jumbo frame.
	LargeBytes = 9216

	ticksPerProbe = 5
	// overdue is the time after which a probe, or a call of Tick, is late.
	overdue = time.Second
	// lossWindow is how many probes of one link are remembered; see peer.lost.
	lossWindow = 64
	// A probe that was sent again counts as lost if it took lossDelay. Faster repairs hurt nobody.
	lossDelay = 150 * time.Millisecond
)

// Report is what a broker has measured.
type Report struct {
	Disks  Cause         // Stuck, Unwritable or empty
	Behind time.Duration // for how long it has applied nothing of what the controller has
	Sync   time.Duration // of a small write to its slowest disk; 0: unknown
	Late   time.Duration // how late its timers fire, on average
	Load   Load          // in bytes per second
	Peers  []PeerReport  // sorted
}

// PeerReport is what a broker knows of its link to another one.
type PeerReport struct {
	ID        metadata.BrokerID
	Answers   bool          // it has answered lately
	Silent    bool          // it has not answered for CutAfter
	Deaf      bool          // it answers, and says that this broker is Silent
	Lost      int           // of the last lossWindow probes
	RoundTrip time.Duration // the shortest of the last few; 0: unknown
}

// Observer decides when a broker probes the others, and sums up what it measures. It is not safe
// for concurrent use. The zero value is ready.
//
// A healthy link gets one small probe a second, and the links take turns at a large one. Trouble
// makes the probes large, to tell how far a wrong MTU reaches, or frequent, to count lost packets.
type Observer struct {
	peers map[metadata.BrokerID]*peer
	ticks int
	last  time.Time // of Tick

	late        time.Duration
	sync        time.Duration
	syncBegan   time.Time // zero unless a sync is being timed
	load        meter
	applied     uint64
	behindSince time.Time
	followedAt  time.Time // of Follows
}

type peer struct {
	member     metadata.Member
	fenced     bool
	sent       time.Time // of the probe in flight; zero if there is none
	unanswered time.Time // when the first probe since the last answer was sent
	answered   time.Time
	deaf       bool
	hurried    time.Time // when it last said that it loses probes
	lost       uint64    // one bit for each answered probe
	trips      [4]time.Duration
}

// Probe is a call to another broker.
type Probe struct {
	To    metadata.Member
	Large bool
	Lossy bool // the sender loses probes on this link, and asks the receiver to count too
}

// Outcome is the result of a Probe.
type Outcome struct {
	Answered bool
	Resent   bool // TCP had to send a packet again
	Deaf     bool // what Probed returned on the other broker
}

// Tick returns the probes to send. Each must end in Done, after CutAfter at the latest. late is how
// long after its time this call comes.
func (o *Observer) Tick(now time.Time, late time.Duration, others []*metadata.Broker) (probes []Probe) {
	o.track(now, others)
	o.late += (min(late, overdue) - o.late) / 10 // one long pause must fade as fast as a short one
	o.ticks++
	var failing, losing bool
	for _, p := range o.peers {
		failing = failing || !p.fenced && (p.deaf || p.waited(now) >= overdue/2)
		losing = losing || bits.OnesCount64(p.lost) > 2
	}
	for i, b := range others {
		p := o.peers[b.ID]
		lossy, turn := losing || p.lost != 0, o.ticks%ticksPerProbe == 0
		hurry := p.unanswered.IsZero() && (lossy || now.Sub(p.hurried) < overdue)
		if !p.sent.IsZero() || !turn && !hurry {
			continue
		}
		large := turn && (failing || !p.unanswered.IsZero() || o.ticks/ticksPerProbe%len(others) == i)
		probes = append(probes, Probe{To: p.member, Large: large, Lossy: lossy})
		p.sent = now
		if p.unanswered.IsZero() {
			p.unanswered = now
		}
	}
	return probes
}

// track updates the set of peers. A pause of this process is not held against them.
func (o *Observer) track(now time.Time, others []*metadata.Broker) {
	peers := make(map[metadata.BrokerID]*peer, len(others))
	for _, b := range others {
		p := o.peers[b.ID]
		if p == nil || p.member != memberOf(b) {
			p = &peer{member: memberOf(b)}
		}
		if gap := now.Sub(o.last); gap > overdue && !p.unanswered.IsZero() {
			p.unanswered = p.unanswered.Add(gap)
		}
		p.fenced, peers[b.ID] = b.Fenced, p
	}
	o.peers, o.last = peers, now
}

func memberOf(b *metadata.Broker) metadata.Member {
	return metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
}

func (p *peer) waited(now time.Time) time.Duration { return since(p.unanswered, now) }

// since is the time from t to now, or 0 if t is zero.
func since(t, now time.Time) time.Duration {
	if t.IsZero() {
		return 0
	}
	return now.Sub(t)
}

// Done records the end of a probe.
func (o *Observer) Done(x Probe, r Outcome, now time.Time) {
	p := o.peers[x.To.Broker]
	if p == nil || p.member != x.To {
		return
	}
	took, repeated := since(p.sent, now), p.unanswered.Before(p.sent)
	p.sent, p.deaf = time.Time{}, r.Deaf
	if !r.Answered {
		if p.waited(now) > slowPatience { // the peer is gone, and not just very lossy
			p.lost = 0
		}
		return
	}
	p.unanswered, p.answered = time.Time{}, now
	p.lost <<= 1
	if repeated || r.Resent && took >= lossDelay { // an outage counts once, so only many add up
		p.lost |= 1
	}
	copy(p.trips[1:], p.trips[:])
	p.trips[0] = took
}

// Probed records another broker's probe, and reports whether that broker is Silent. So both ends
// know of a link that opens in only one direction.
func (o *Observer) Probed(from metadata.BrokerID, lossy bool, now time.Time) (silent bool) {
	p := o.peers[from]
	if p == nil {
		return false
	}
	if lossy {
		p.hurried = now
	}
	return p.waited(o.last) >= CutAfter
}

// Syncing records that a timed sync begins.
func (o *Observer) Syncing(now time.Time) { o.syncBegan = now }

// Synced records how long the sync took on the slowest disk, and returns the pause before the next.
func (o *Observer) Synced(took time.Duration) (pause time.Duration) {
	o.sync, o.syncBegan = took, time.Time{}
	if took >= slowFloor {
		return time.Second
	}
	return 5 * time.Second
}

// syncTime returns how long the last timed sync took, or the running one if that is late.
func (o *Observer) syncTime() time.Duration {
	if running := since(o.syncBegan, o.last); running > overdue {
		return max(o.sync, running)
	}
	return o.sync
}

// Follows records how much of the metadata log this broker and the controller have applied. It
// reports whether this broker has all of it, or has got further since the last call.
func (o *Observer) Follows(applied, controller uint64, now time.Time) bool {
	follows := applied >= controller || applied > o.applied
	if follows || now.Sub(o.followedAt) > CutAfter { // a time without a controller does not count
		o.behindSince = now
	}
	o.applied, o.followedAt = applied, now
	return follows
}

// Report returns what was measured up to the last Tick. The caller adds Report.Disks.
func (o *Observer) Report() Report {
	r := Report{Behind: o.followedAt.Sub(o.behindSince), Sync: o.syncTime(), Late: o.late, Load: o.load.rates()}
	for _, id := range slices.Sorted(maps.Keys(o.peers)) {
		p := o.peers[id]
		r.Peers = append(r.Peers, PeerReport{
			ID: id, Answers: o.last.Sub(p.answered) < 2*overdue, Silent: p.waited(o.last) >= CutAfter, Deaf: p.deaf,
			Lost: bits.OnesCount64(p.lost), RoundTrip: slices.Min(p.trips[:]),
		})
	}
	return r
}
