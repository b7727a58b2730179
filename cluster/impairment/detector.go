package impairment

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

const (
	// reportTTL is how long a report stays valid.
	reportTTL = 1500 * time.Millisecond
	// warmUp is how long a new controller collects reports before it evaluates them.
	warmUp = time.Second
	// returnGrace is how long the links of a broker that was away are not evaluated. Probes that
	// were sent during its absence must first fail and be repeated.
	returnGrace = UnreachableAfter + 2*time.Second
	// maxEvidenceGap is how long the evidence of a fault may be absent before the fault counts as
	// ended.
	maxEvidenceGap = 1500 * time.Millisecond
	// A broker or link is healthy again baseRecoveryDelay after its evidence has ended. Each
	// relapse within relapseWindow doubles that delay, at most maxDoublings times.
	baseRecoveryDelay = 10 * time.Second
	maxDoublings      = 5
	relapseWindow     = 10 * time.Minute
)

// ClusterMetadata is the part of the metadata that a Detector needs.
type ClusterMetadata struct {
	Self       metadata.BrokerID
	Brokers    []*metadata.Broker // sorted by id
	Voters     []metadata.BrokerID
	ReportOnly bool // see State
	// ClockSkews holds, for each broker whose clock is wrong enough to impair it, how far that
	// clock is ahead of the majority's.
	ClockSkews map[metadata.BrokerID]time.Duration
}

// Detector turns the brokers' reports into a State. Every broker has one, because any broker may
// become the controller: the controller calls Tick, and the others call SetControllerState. It is
// not safe for concurrent use.
type Detector struct {
	brokers   map[metadata.BrokerID]*processState
	histories map[subject]*history
	state     State
	last      time.Time // of the last Tick or SetControllerState
	termStart time.Time // when this broker became the controller; zero on other brokers
	// betterSince is the time since which another voter would have been a better controller.
	betterSince time.Time
}

// processState is what a Detector knows about a broker's process.
type processState struct {
	incarnation uuid.UUID
	report      HealthReport
	reported    time.Time
	lastAway    time.Time // the last time that no other broker could reach this process
}

// history tracks the evidence against one broker or link over time.
type history struct {
	cause           Cause
	evidence        string
	first, lastSeen time.Time // start and end of the latest run of evidence
	since           time.Time // when the impairment began; zero if there is none
	ended           time.Time
	relapses        int
}

// suspicion is current evidence of a fault. Its subject becomes impaired once the evidence has
// lasted for minDuration.
type suspicion struct {
	subject
	cause       Cause
	evidence    string
	minDuration time.Duration
}

// NewDetector returns a Detector in which no broker or link is impaired.
func NewDetector() *Detector {
	return &Detector{brokers: map[metadata.BrokerID]*processState{}, histories: map[subject]*history{}}
}

// RecordReport records the report of a registered broker.
func (j *Detector) RecordReport(from metadata.Member, r HealthReport, now time.Time) {
	k := j.process(from, now)
	k.report, k.reported = r, now
}

// process returns the state of a broker's process. A restart clears the history of the broker and
// its links.
func (j *Detector) process(m metadata.Member, now time.Time) *processState {
	k := j.brokers[m.Broker]
	if k == nil || k.incarnation != m.Incarnation {
		k = &processState{incarnation: m.Incarnation, lastAway: now}
		j.brokers[m.Broker] = k
		maps.DeleteFunc(j.histories, func(x subject, _ *history) bool { return x.a == m.Broker || x.b == m.Broker })
	}
	return k
}

// track updates the set of registered brokers. After a period without a controller, all of them
// count as having just returned.
func (j *Detector) track(brokers []*metadata.Broker, now time.Time) {
	registered := make(map[metadata.BrokerID]*processState, len(brokers))
	for _, b := range brokers {
		registered[b.ID] = j.process(memberOf(b), now)
		if now.Sub(j.last) > UnreachableAfter {
			registered[b.ID].lastAway = now
		}
	}
	j.brokers, j.last = registered, now
	maps.DeleteFunc(j.histories, func(x subject, h *history) bool {
		return registered[x.a] == nil || registered[x.b] == nil || now.Sub(h.lastSeen) > 2*relapseWindow
	})
}

// SetControllerState replaces this detector's state with the State that the controller has sent.
func (j *Detector) SetControllerState(s State, brokers []*metadata.Broker, now time.Time) {
	j.track(brokers, now)
	j.state, j.termStart, j.betterSince = s, time.Time{}, time.Time{}
	listed := map[subject]bool{}
	adopt := func(x subject, b Broker) {
		h := j.historyOf(x)
		if !b.Recovering || h.lastSeen.IsZero() {
			h.lastSeen = now
		}
		h.begin(b.Since)
		h.cause, h.evidence, listed[x] = b.Cause, b.Evidence, true
	}
	for _, b := range s.Brokers {
		adopt(between(b.ID, b.ID), b)
	}
	for _, l := range s.Links {
		adopt(between(l.A, l.B), Broker{Cause: l.Cause, Since: now, Recovering: l.Recovering})
	}
	for x, h := range j.histories {
		if !listed[x] {
			h.end(now)
		}
	}
	for _, b := range brokers {
		if b.Fenced && !s.Disconnected(b.ID, s.Controller) {
			j.brokers[b.ID].lastAway = now
		}
	}
}

func (j *Detector) historyOf(x subject) *history {
	if j.histories[x] == nil {
		j.histories[x] = &history{}
	}
	return j.histories[x]
}

// Tick evaluates the reports. It returns the new State, and the voter to which the controller
// should transfer its role, or metadata.NoBroker.
func (j *Detector) Tick(c ClusterMetadata, now time.Time) (s State, nextController metadata.BrokerID) {
	if j.termStart.IsZero() || now.Sub(j.last) > reportTTL {
		j.termStart = now
	}
	j.track(c.Brokers, now)
	if now.Sub(j.termStart) < warmUp {
		j.state.Controller = c.Self
		return j.state, metadata.NoBroker
	}
	p := j.takeSnapshot(c, now)
	suspicions := slices.Concat(p.unwritableDisks(), p.unreachable(), p.slowness(), p.clockSkews())
	j.decide(p, suspicions, now)
	j.state = j.buildState(p, now)
	return j.state, j.nextController(p, now)
}

// decide updates the histories. suspicions is sorted with the most severe first, and only the first
// one of each subject counts.
func (j *Detector) decide(p *snapshot, suspicions []suspicion, now time.Time) {
	var impaired []subject
	noted := map[subject]bool{}
	for _, s := range suspicions {
		if !noted[s.subject] && j.historyOf(s.subject).recordEvidence(s, now) {
			impaired = append(impaired, s.subject)
		}
		noted[s.subject] = true
	}
	for _, x := range slices.SortedFunc(maps.Keys(j.histories), subject.compare) {
		switch h := j.histories[x]; {
		case h.since.IsZero() || noted[x]:
		case now.Sub(h.lastSeen) >= h.recoveryDelay():
			h.end(now)
		default:
			impaired = append(impaired, x)
		}
	}
	// Faults in several racks more likely have a cluster-wide cause, and there would be nowhere to
	// move the work. So only the rack with the most severe fault counts.
	first := metadata.NoBroker
	for _, x := range impaired {
		switch h := j.histories[x]; {
		case x.isLink() || h.cause.BlocksWrites():
			h.begin(now)
		case first == metadata.NoBroker || p.sameRack(first, x.a):
			first = x.a
			h.begin(now)
		default:
			h.end(now)
			if noted[x] && noted[between(first, first)] {
				j.histories[between(first, first)].evidence += fmt.Sprintf("; broker %d also has a fault (%s), but it "+
					"remains a partition leader, because the cluster handles one rack at a time", x.a, h.cause)
			}
		}
	}
}

// recordEvidence records a suspicion, and reports whether the subject now counts as impaired.
func (h *history) recordEvidence(s suspicion, now time.Time) bool {
	if h.cause.BlocksWrites() && !s.cause.BlocksWrites() {
		h.end(now)
	}
	if now.Sub(h.lastSeen) > maxEvidenceGap || h.cause != s.cause {
		h.first = now
	}
	h.cause, h.evidence, h.lastSeen = s.cause, s.evidence, now
	return !h.since.IsZero() || now.Sub(h.first) >= s.minDuration
}

func (h *history) begin(now time.Time) {
	if !h.since.IsZero() {
		return
	}
	h.since, h.relapses = now, min(h.relapses+1, maxDoublings)
	if now.Sub(h.ended) > relapseWindow {
		h.relapses = 0
	}
}

func (h *history) end(now time.Time) {
	if !h.since.IsZero() {
		h.since, h.ended = time.Time{}, now
	}
}

func (h *history) recoveryDelay() time.Duration {
	if h.cause.BlocksWrites() {
		return 0
	}
	return baseRecoveryDelay << h.relapses
}

// buildState lists the impaired brokers and links, omitting brokers that are down and their links.
func (j *Detector) buildState(p *snapshot, now time.Time) State {
	s := State{Controller: p.Self, ReportOnly: p.ReportOnly}
	for _, x := range slices.SortedFunc(maps.Keys(j.histories), subject.compare) {
		h := j.histories[x]
		recovering := now.Sub(h.lastSeen) > maxEvidenceGap
		switch {
		case h.since.IsZero() || p.down(x.a) || p.down(x.b):
		case x.isLink():
			s.Links = append(s.Links, Link{A: x.a, B: x.b, Cause: h.cause, Recovering: recovering})
		default:
			s.Brokers = append(s.Brokers,
				Broker{ID: x.a, Cause: h.cause, Evidence: h.evidence, Since: h.since, Recovering: recovering})
		}
	}
	return s
}

// nextController returns the voter that should replace the controller. The reports of one fault
// arrive over about a second, and the next controller must have received the State, so the
// controller waits briefly.
func (j *Detector) nextController(p *snapshot, now time.Time) metadata.BrokerID {
	own, impaired := j.state.Broker(p.Self)
	best := p.betterController(&j.state, impaired && !own.Recovering)
	if best == metadata.NoBroker {
		j.betterSince = time.Time{}
		return best
	}
	j.betterSince = cmp.Or(j.betterSince, now)
	if now.Sub(j.betterSince) < maxEvidenceGap {
		return metadata.NoBroker
	}
	return best
}
