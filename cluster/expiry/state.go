// Package expiry determines the settings and the time by which a broker deletes old data, so that a
// wrong configuration file or clock on one broker cannot delete data that the other brokers would
// retain.
//
// Every two seconds, each broker exchanges a PeerMessage with every other broker, and updates its
// State from it. The last message is stored locally for the next startup; none of this is in the
// metadata log. The package does no I/O: a service in the node sends and stores the messages. A
// starting broker deletes nothing until it has the clocks of a majority of the voters and the
// current defaults of every live broker (State.ReadyToExpire).
//
// # Default settings
//
// Each broker reports its static defaults for retention, compaction, backups, and the expiration of
// group offsets, producer ids and transactional ids. If they differ, config.Layers selects the
// value that retains the most data. If the default cleanup policies differ, no records are removed
// from topics without their own cleanup.policy. Topic-level and cluster-wide settings are in the
// metadata log, and take effect immediately.
//
// Brokers store and relay each other's reports, so the last known settings of a broker that is down
// still count, even on a new broker, until it returns or is removed. A shorter default therefore
// takes effect only after every broker has restarted with it.
//
// State.DefaultMismatches supplies the finding settings-differ. It also covers defaults that each
// broker applies on its own, such as min.insync.replicas and karst.durability. It tracks how long
// no value has changed, so that a rolling restart raises no alert: the finding becomes a warning
// only after 30 minutes.
//
// # Clocks
//
// All time-based deletion uses State.TrustedNow, which is the latest time that both the local clock
// and the clocks of a majority of the brokers have reached. A clock that is off by more than
// MaxClockSkew is reported as the finding clock-skew. If the local clock is off by more than
// ClockTolerance, State.Timestamp returns the majority's time, which the broker then uses to assign
// and validate record timestamps.
//
// A majority cannot protect a standalone broker, or a cluster whose clocks are all wrong in the
// same way. So each broker also delays its trust in its own clock (steadyClock):
//
//   - After more than ten minutes of downtime, data that expired in the meantime is retained for
//     another five minutes, in which NTP can correct a clock that was wrong at boot. A restart does
//     not extend this delay.
//   - A jump of more than one hour is ignored for one day. Time in which the machine was suspended
//     is not a jump if the uptime includes it.
//
// Either delay ends early if another broker already trusts the same time.
//
// # Downtime
//
// Clients cannot renew anything while the cluster is stopped or has no controller. The brokers
// record and exchange these periods, and State.Cutoff does not count them towards the expiration of
// idle groups and ids.
//
// # Loss of contact with the controller
//
// One related rule is implemented by the partition leader, not here. A leader suspends retention
// while it has no contact with the controller, because the retention might have been increased in
// the meantime. It resumes if its disk is so full that it is about to reject writes.
package expiry

import (
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// ClockReading holds this machine's two clocks at one moment. Uptime is monotonic, and also
// advances while the machine is suspended.
type ClockReading struct{ Wall, Uptime time.Time }

// SettingsReport holds those static settings of one broker incarnation that the brokers compare.
type SettingsReport struct {
	Incarnation uuid.UUID
	Static      map[string]string
}

// PeerMessage is what brokers send each other, as both request and response. Each broker also
// stores its last one as JSON for its next startup, so the field names are part of the stored
// format.
type PeerMessage struct {
	// Reports are the sender's own report and all that it has received. RequestFor and
	// HandleRequest omit those that the receiver already has.
	Reports map[metadata.BrokerID]SettingsReport
	Hash    ReportsHash `json:"-"` // of all the sender's reports; it is sent, but not stored
	Wall    time.Time
	Steady  time.Time // the sender's wall clock, without unconfirmed jumps
	Ran     time.Time // when the sender last knew that the cluster was running
	Pauses  []Downtime
	// WaitEnds is when the broker will trust its wall clock after a downtime. It is stored, but not
	// sent.
	WaitEnds time.Time
}

// Peer is another broker of the cluster.
type Peer struct {
	Incarnation   uuid.UUID // as registered; zero for a voter that has yet to register
	Fenced, Voter bool
}

// ClusterMembers is the part of the cluster metadata that a State needs.
type ClusterMembers struct {
	Peers         map[metadata.BrokerID]Peer
	IsVoter       bool
	HasController bool
}

// State is what one broker knows about the defaults, clocks and downtime of its cluster. It is not
// safe for concurrent use.
type State struct {
	self        metadata.BrokerID
	cluster     ClusterMembers
	ready       bool
	reports     reportSet
	hashes      map[metadata.BrokerID]ReportsHash // the hash in each peer's last response since the peer registered
	steady      steadyClock
	samples     map[metadata.BrokerID]clockSample
	running     runningTime
	differences map[string]seenDifference // by setting name
}

// New returns the state of a starting broker. last is the PeerMessage that the broker has stored,
// or zero.
func New(self metadata.Member, static map[string]string, last PeerMessage, now ClockReading) *State {
	s := &State{
		self: self.Broker, reports: reportSet{byID: map[metadata.BrokerID]SettingsReport{}},
		hashes: map[metadata.BrokerID]ReportsHash{}, samples: map[metadata.BrokerID]clockSample{},
		steady:  newSteadyClock(last, now),
		running: runningTime{lastRunning: last.Ran, downtimes: slices.Clone(last.Pauses), outOfContact: true},
	}
	for _, id := range slices.Sorted(maps.Keys(last.Reports)) {
		s.reports.set(id, last.Reports[id])
	}
	s.reports.set(s.self, ownReport(self, static))
	return s
}

// UpdateMembers sets the cluster's members. Call it before EndExchangeRound, and whenever the
// brokers have changed.
func (s *State) UpdateMembers(c ClusterMembers) {
	maps.DeleteFunc(s.hashes, func(id metadata.BrokerID, _ ReportsHash) bool {
		return c.Peers[id].Incarnation != s.cluster.Peers[id].Incarnation
	})
	s.cluster = c
	for _, id := range slices.Sorted(maps.Keys(s.reports.byID)) {
		if id != s.self && !s.isPeer(id) {
			s.reports.remove(id)
		}
	}
	maps.DeleteFunc(s.samples, func(id metadata.BrokerID, _ clockSample) bool { return !s.isPeer(id) })
	s.running.outOfContact = s.running.outOfContact || !c.HasController
	s.updateReady()
}

func (s *State) isPeer(id metadata.BrokerID) bool {
	_, member := s.cluster.Peers[id]
	return member
}

// MessageToPersist returns the message to store for the next startup. It contains all reports.
func (s *State) MessageToPersist(now ClockReading) PeerMessage { return s.messageFor(0, now) }

// RequestFor returns the request to send to a peer.
func (s *State) RequestFor(to metadata.BrokerID, now ClockReading) PeerMessage {
	return s.messageFor(s.hashes[to], now)
}

// HandleRequest processes another broker's request, and returns the response.
func (s *State) HandleRequest(call PeerMessage, now ClockReading) PeerMessage {
	s.Merge(call)
	return s.messageFor(call.Hash, now)
}

func (s *State) messageFor(receiver ReportsHash, now ClockReading) PeerMessage {
	return PeerMessage{
		Reports: s.reports.missingFrom(receiver), Hash: s.reports.hash,
		Wall: now.Wall, Steady: s.steady.read(now), WaitEnds: s.steady.waitEnds(now),
		Ran: s.running.lastRunning, Pauses: slices.Clone(s.running.downtimes),
	}
}

// ReportsHash returns the hash of this broker's reports.
func (s *State) ReportsHash() ReportsHash { return s.reports.hash }

// Merge adds the reports and downtimes from another broker's message. It ignores the clock
// readings, because a request may have been delayed for an unknown time.
func (s *State) Merge(m PeerMessage) {
	for _, id := range slices.Sorted(maps.Keys(m.Reports)) {
		r := m.Reports[id]
		if _, has := s.reports.byID[id]; s.isPeer(id) && (!has || r.Incarnation == s.cluster.Peers[id].Incarnation) {
			s.reports.set(id, r)
		}
	}
	s.running.merge(m.Ran, m.Pauses)
	s.updateReady()
}

// HandleResponse processes the response to a request that this broker sent at the time sent.
func (s *State) HandleResponse(from metadata.BrokerID, m PeerMessage, sent, now ClockReading) {
	if s.isPeer(from) && now.Uptime.Sub(sent.Uptime) <= MaxClockRoundTrip {
		s.samples[from] = newClockSample(m, sent, now)
		s.steady.confirm(m.Steady, now)
	}
	s.hashes[from] = m.Hash
	s.Merge(m)
}

// EndExchangeRound ends a round of requests to all peers. Only then does a broker that was down or
// out of contact know whether the rest of the cluster was running meanwhile.
func (s *State) EndExchangeRound(now ClockReading) {
	if s.ready && s.cluster.HasController {
		s.running.advance(s.majoritySteadyTime(now), s.steady.hasUnconfirmedJump())
	}
}

// updateReady marks a starting broker as ready once it has the clocks of a majority of the voters,
// which any working cluster can supply, and the current defaults of every live broker.
func (s *State) updateReady() {
	if s.ready {
		return
	}
	lead := 0 // voters whose clocks are known, minus the other voters
	if s.cluster.IsVoter {
		lead++
	}
	for id, p := range s.cluster.Peers {
		_, heard := s.samples[id]
		switch {
		case !p.Fenced && (s.reports.byID[id].Incarnation != p.Incarnation || len(s.samples) == 0):
			return
		case p.Voter && heard:
			lead++
		case p.Voter:
			lead--
		}
	}
	s.ready = lead > 0
}

// ReadyToExpire reports whether this broker has received enough from the others since its startup
// to delete expired data.
func (s *State) ReadyToExpire() bool { return s.ready }
