package controller

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

const (
	// A broker is fenced after silenceTimeout without a heartbeat, or after suspectedTimeout if gossip
	// also reports it dead and its port accepts no connection. Brokers send a heartbeat every 200 ms.
	silenceTimeout   = 2 * time.Second
	suspectedTimeout = time.Second
	// ProbeTimeout is how long the port of a silent broker may take to accept a connection.
	ProbeTimeout = 250 * time.Millisecond
	// maxPollGap is the longest time between two heartbeats to a broker that does not respond.
	maxPollGap = time.Second
	// multiFailureDelay is how much longer the controller waits when several brokers fall silent
	// simultaneously, because its own network or CPU may then be the cause. It does not wait if
	// they share a rack, their ports accept no connections, and it receives heartbeats from another
	// rack: that is the failure of an availability zone.
	multiFailureDelay = time.Second
	// A gap above maxTickGap between two ticks means that this process was paused. Heartbeats that
	// were missed during the gap do not count.
	maxTickGap = 500 * time.Millisecond
	// unregisteredTTL is how long the state of an unregistered process is kept.
	unregisteredTTL = time.Minute
)

// FenceReason describes why a broker is considered dead.
type FenceReason string

// The reasons why a broker is considered dead.
const (
	FenceReasonExited       FenceReason = "its process has exited"
	FenceReasonUnresponsive FenceReason = "it is not responding"
	FenceReasonGossip       FenceReason = "it is not responding, and gossip reports it as dead"
)

// FenceDecision names a broker that is to be fenced, and the reason.
type FenceDecision struct {
	Member metadata.Member
	Reason FenceReason
}

// FailureDetector is the controller's failure detector. A broker is considered dead immediately if
// its process exits, and after a timeout if its heartbeats stop. Gossip only shortens that timeout.
// FailureDetector is not safe for concurrent use.
type FailureDetector struct {
	processes map[metadata.Member]*processLiveness
	since     time.Time // silence before this time does not count
	last      time.Time // when Tick was last called
	// polled is the broker to which this process last sent its periodic heartbeat, and polledAt is
	// when.
	polled   metadata.BrokerID
	polledAt time.Time
}

// processLiveness is the failure detector's state for one incarnation.
type processLiveness struct {
	lastContact, updated time.Time
	exited, gossipDead   bool // exited; dead according to gossip
	polled               bool // this process sends heartbeats to the broker; see RecordHeartbeatResponse
	registered           bool // Tick has seen the broker registered and unfenced
	listens              bool // the broker's port has accepted a connection since lastContact
}

// NewFailureDetector returns a FailureDetector whose timeouts start at now.
func NewFailureDetector(now time.Time) *FailureDetector {
	return &FailureDetector{processes: map[metadata.Member]*processLiveness{}, since: now, last: now}
}

func (l *FailureDetector) stateOf(m metadata.Member, now time.Time) *processLiveness {
	s, ok := l.processes[m]
	if !ok {
		s = &processLiveness{lastContact: now} // the timeout starts now
		l.processes[m] = s
	}
	s.updated = now
	return s
}

// RecordHeartbeat records a heartbeat from a process.
func (l *FailureDetector) RecordHeartbeat(m metadata.Member, now time.Time) {
	s := l.stateOf(m, now)
	s.lastContact, s.listens = now, false
}

// RecordHeartbeatSent records that this broker is sending its periodic heartbeat to the broker id.
// A broker's silence only counts while it is being polled, so a change of target or a gap in the
// polling cancels the effect of RecordHeartbeatResponse.
func (l *FailureDetector) RecordHeartbeatSent(id metadata.BrokerID, now time.Time) {
	if id != l.polled || now.Sub(l.polledAt) > maxPollGap {
		l.resetPolls()
	}
	l.polled, l.polledAt = id, now
}

func (l *FailureDetector) resetPolls() {
	for _, s := range l.processes {
		s.polled = false
	}
}

// RecordPortOpen records that a silent process's port accepts connections. Its machine is up and
// the process is only stalled, so gossip's report that it is dead does not shorten the timeout.
func (l *FailureDetector) RecordPortOpen(m metadata.Member, now time.Time) {
	l.stateOf(m, now).listens = true
}

// RecordHeartbeatResponse records a response to this broker's own periodic heartbeat. The silence
// of such a process counts even from before this controller's term, so a hung former controller is
// fenced as fast as any other broker.
func (l *FailureDetector) RecordHeartbeatResponse(m metadata.Member, now time.Time) {
	s := l.stateOf(m, now)
	s.lastContact, s.polled, s.listens = now, true, false
	l.polled, l.polledAt = m.Broker, now
}

// RecordExit records a process exit: its connections broke, and new ones fail with ECONNREFUSED.
func (l *FailureDetector) RecordExit(m metadata.Member, now time.Time) {
	l.stateOf(m, now).exited = true
}

// RecordGossip records whether gossip reports a process as alive.
func (l *FailureDetector) RecordGossip(m metadata.Member, alive bool, now time.Time) {
	l.stateOf(m, now).gossipDead = !alive
}

// BeginTerm starts a term as controller. Timeouts restart, because heartbeats went to the previous controller.
func (l *FailureDetector) BeginTerm(now time.Time) {
	l.since, l.last = now, now
	if now.Sub(l.polledAt) > maxPollGap {
		l.resetPolls()
	}
}

// Tick returns the registered brokers that are to be fenced, never self. Call it much more often than the shortest timeout.
func (l *FailureDetector) Tick(now time.Time, brokers []*metadata.Broker, self metadata.Member) []FenceDecision {
	if now.Sub(l.last) > maxTickGap {
		l.since = now
		l.resetPolls()
	}
	l.last = now
	probed := now.Sub(l.since) > ProbeTimeout // a new controller has had time to probe the ports
	var silent, out []FenceDecision
	racks := map[string]bool{} // of the silent brokers
	registered := make(map[metadata.Member]bool, len(brokers))
	for _, b := range brokers {
		m := metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
		registered[m] = true
		if m == self {
			continue
		}
		s := l.processes[m]
		if b.Fenced { // reset the state for its next registration
			if s != nil {
				*s = processLiveness{lastContact: now, updated: now}
			}
			continue
		}
		if s = l.stateOf(m, now); !s.registered && !s.polled {
			s.lastContact = now // a process sends no heartbeats before it has registered
		}
		s.registered = true
		switch {
		case s.exited:
			out = append(out, FenceDecision{m, FenceReasonExited})
		case s.gossipDead && !s.listens && probed && l.silence(s, now) > suspectedTimeout:
			silent, racks[b.Rack] = append(silent, FenceDecision{m, FenceReasonGossip}), true
		case l.silence(s, now) > silenceTimeout:
			silent, racks[b.Rack] = append(silent, FenceDecision{m, FenceReasonUnresponsive}), true
		}
	}
	for m, s := range l.processes {
		if !registered[m] && now.Sub(s.updated) > unregisteredTTL {
			delete(l.processes, m)
		}
	}
	if len(silent) < 2 {
		return append(out, silent...)
	}
	// After a restart of all brokers, this broker may become the controller before it has
	// registered. Its previous incarnation is fenced last, so that its logs count in the elections:
	// this broker is known to be back, and after a restore the other brokers' disks may be older.
	if i := slices.IndexFunc(silent, func(v FenceDecision) bool { return v.Member.Broker == self.Broker }); i >= 0 {
		silent = slices.Concat(silent[:i], silent[i+1:], silent[i:i+1])
	}
	rackLost := len(racks) == 1 && !racks[""] && l.hasContactOutside(racks, brokers, now)
	for _, v := range silent {
		if s := l.processes[v.Member]; rackLost && !s.listens || l.silence(s, now) > silenceTimeout+multiFailureDelay {
			out = append(out, v)
		}
	}
	return out
}

// hasContactOutside reports whether a broker outside the given racks has just been in contact.
func (l *FailureDetector) hasContactOutside(racks map[string]bool, brokers []*metadata.Broker, now time.Time) bool {
	return slices.ContainsFunc(brokers, func(b *metadata.Broker) bool {
		s := l.processes[metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}]
		return s != nil && !b.Fenced && !racks[b.Rack] && now.Sub(s.lastContact) < maxTickGap
	})
}

// TimeSinceContact returns the time since the last contact with a process.
func (l *FailureDetector) TimeSinceContact(m metadata.Member, now time.Time) time.Duration {
	return l.silence(l.processes[m], now)
}

// silence returns how long a process has not been heard from. The time before l.since counts only
// if this broker was polling that process.
func (l *FailureDetector) silence(s *processLiveness, now time.Time) time.Duration {
	if s == nil || s.lastContact.Before(l.since) && !s.polled {
		return now.Sub(l.since)
	}
	return now.Sub(s.lastContact)
}
