// Package expiry keeps one broker's file or clock from deleting what the other brokers would keep.
//
// Every few seconds, each broker exchanges a Message with each other one. From those it learns:
//
//   - Their defaults. config.Layers puts the longest life among them in force. The brokers store
//     these reports and pass them on, so a broker that is down still counts, also for a new one.
//   - Their clocks. Whatever is deleted for its age goes by State.Now.
//   - When the cluster did not run. That time does not count against an idle group or id.
//
// None of this is in the metadata log.
package expiry

import (
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// ClockReading is this machine's two clocks at one moment. Uptime is monotonic, and also runs while the
// machine is suspended.
type ClockReading struct{ Wall, Uptime time.Time }

// SettingsReport holds the static settings of one run of a broker, as far as they are compared.
type SettingsReport struct {
	Incarnation uuid.UUID
	Static      map[string]string
}

// Message is what a broker tells the others. It also stores its last one, for its next start.
type Message struct {
	// Reports are the sender's own report and all that it has received. Call and HandleRequest omit those
	// that the receiver already has.
	Reports map[metadata.BrokerID]SettingsReport
	Hash    Hash `json:"-"` // of all the sender's reports; it is sent, but not stored
	Wall    time.Time
	Steady  time.Time // its wall clock without the leaps that it does not believe yet
	Ran     time.Time // when it last knew the cluster to run
	Pauses  []Downtime
	// WaitEnds is when it will believe its wall clock after a pause. It is stored, but not sent.
	WaitEnds time.Time
}

// Peer is another broker of the cluster.
type Peer struct {
	Incarnation   uuid.UUID // as registered; zero for a voter that has yet to register
	Fenced, Voter bool
}

// Cluster is what a State needs to know of the metadata.
type Cluster struct {
	Peers         map[metadata.BrokerID]Peer
	IsVoter       bool
	HasController bool
}

// State is one broker's knowledge. It is not safe for concurrent use.
type State struct {
	self        metadata.BrokerID
	cluster     Cluster
	ready       bool
	reports     reportSet
	hashes      map[metadata.BrokerID]Hash // from each peer's last answer since it last registered
	steady      steadyClock
	samples     map[metadata.BrokerID]clockSample
	running     runningTime
	differences map[string]seenDifference // by the name of the setting
}

// New returns the state of a broker that starts. last is the Message that it has stored, or zero.
func New(self metadata.Member, static map[string]string, last Message, now ClockReading) *State {
	s := &State{
		self: self.Broker, reports: reportSet{byID: map[metadata.BrokerID]SettingsReport{}},
		hashes: map[metadata.BrokerID]Hash{}, samples: map[metadata.BrokerID]clockSample{},
		steady:  newSteadyClock(last, now),
		running: runningTime{lastRunning: last.Ran, downtimes: slices.Clone(last.Pauses), outOfContact: true},
	}
	for _, id := range slices.Sorted(maps.Keys(last.Reports)) {
		s.reports.set(id, last.Reports[id])
	}
	s.reports.set(s.self, ownReport(self, static))
	return s
}

// UpdateMembers follows the cluster's members. Call it before EndRound, and whenever the brokers have changed.
func (s *State) UpdateMembers(c Cluster) {
	maps.DeleteFunc(s.hashes, func(id metadata.BrokerID, _ Hash) bool {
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

// StoredMessage returns the message to store for the next start. It has all reports.
func (s *State) StoredMessage(now ClockReading) Message { return s.messageFor(0, now) }

// RequestFor returns the message to send to a peer.
func (s *State) RequestFor(to metadata.BrokerID, now ClockReading) Message {
	return s.messageFor(s.hashes[to], now)
}

// HandleRequest processes another broker's call, and returns the response.
func (s *State) HandleRequest(call Message, now ClockReading) Message {
	s.Merge(call)
	return s.messageFor(call.Hash, now)
}

func (s *State) messageFor(receiver Hash, now ClockReading) Message {
	return Message{
		Reports: s.reports.missingFrom(receiver), Hash: s.reports.hash,
		Wall: now.Wall, Steady: s.steady.read(now), WaitEnds: s.steady.waitEnds(now),
		Ran: s.running.lastRunning, Pauses: slices.Clone(s.running.downtimes),
	}
}

// Hash returns the hash of this broker's reports.
func (s *State) Hash() Hash { return s.reports.hash }

// Merge takes in another broker's call. Its clock is left out, since the call may have waited long.
func (s *State) Merge(m Message) {
	for _, id := range slices.Sorted(maps.Keys(m.Reports)) {
		r := m.Reports[id]
		if _, has := s.reports.byID[id]; s.isPeer(id) && (!has || r.Incarnation == s.cluster.Peers[id].Incarnation) {
			s.reports.set(id, r)
		}
	}
	s.running.merge(m.Ran, m.Pauses)
	s.updateReady()
}

// HandleResponse takes in the answer to a call that this broker has sent at the time sent.
func (s *State) HandleResponse(from metadata.BrokerID, m Message, sent, now ClockReading) {
	if s.isPeer(from) && now.Uptime.Sub(sent.Uptime) <= CallTimeout {
		s.samples[from] = newClockSample(m, sent, now)
		s.steady.confirm(m.Steady, now)
	}
	s.hashes[from] = m.Hash
	s.Merge(m)
}

// EndRound ends a round of calls. Only then can a broker that was away tell whether the others were too.
func (s *State) EndRound(now ClockReading) {
	if s.ready && s.cluster.HasController {
		s.running.advance(s.majoritySteadyTime(now), s.steady.hasUnconfirmedJump())
	}
}

// updateReady ends the wait of a starting broker. It has then heard the clocks of most voters, which
// must be running, and knows the present defaults of every live broker.
func (s *State) updateReady() {
	if s.ready {
		return
	}
	lead := 0 // the voters that are accounted for, less the others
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

// Ready reports whether this broker has heard enough since its start to delete by itself.
func (s *State) Ready() bool { return s.ready }
