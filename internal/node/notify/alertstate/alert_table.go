package alertstate

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/humanize"
)

// These are multiples of Options.Delay, and so by default minutes.
const (
	lingerFactor      = 2  // how long an effect may outlast a cause whose alert has fired
	catchUpFactor     = 5  // how long replicas may take to catch up after their broker is back
	flapFactor        = 5  // the total time after which a flapping finding fires
	recoveryFactor    = 10 // how long an incident must be less severe before a relapse fires again
	maxAbsenceFactor  = 11 // the longest absence that is tolerated in an intermittent finding
	resolveHoldFactor = 30 // how long a flapping finding must be absent before its alert resolves
	forgetFactor      = 60 // how long a finding must be absent before its entry is dropped
)

const (
	// While a finding is absent, entry.Flapped decreases at 1/flapDecay of the rate at which it
	// grew.
	flapDecay = 10
	// flapThreshold is the number of times that an alert must have fired before resolveHoldFactor
	// applies.
	flapThreshold = 3
	// maxSimilar bounds the entries with the same id and severity. One additional entry summarizes
	// the rest.
	maxSimilar   = 100
	overflowKind = "too many to list"
	// maxEntries is the number of entries above which those of past findings are dropped early.
	maxEntries = 2000
	// maxText bounds each stored text of a finding, in bytes.
	maxText = 1000
)

// alertTable is the controller's record of findings and pending messages. Every broker has a copy.
// It is stored as JSON, so its keys and those of entry must not change.
type alertTable struct {
	// Owner is the ballot of the controller that last changed the table. Together with Revision,
	// it determines which of two copies is newer.
	Owner    ballot `json:"Keeper"`
	Revision uint64

	Entries []*entry
	Outbox  []Message // oldest first
	Outages []string  // the ids of the most recently recorded outages, oldest first

	Incarnations map[int32]string // of the brokers, at the last health check
	Restarted    *int32           // the broker whose incarnation changed last
}

// entry tracks one incident. Its timers are sums of durations that controllers have measured, and
// not points in time, because the next controller's clock may differ.
type entry struct {
	Key     string
	Finding health.Finding // the most severe one, as last seen
	Others  []string       // the subjects of the equally severe findings
	// Episode identifies the current occurrence in the event history. It is empty while the finding
	// is absent.
	Episode string
	Since   time.Time // start of the last occurrence; only for display

	PresentFor time.Duration `json:"Lasted"` // time continuously present, and not explained by another finding
	Flapped    time.Duration // like PresentFor, but decays instead of resetting when the finding is absent
	AbsentFor  time.Duration `json:"Gone"`
	// AbsenceGrace is how much longer the finding may be absent without counting as ended. A broker
	// that has restarted or has just become a leader learns of rare rejected requests only when the
	// next ones arrive.
	AbsenceGrace time.Duration `json:"Doubt"`
	// Explained indicates that this occurrence was at some point explained by another finding or by a
	// broker restart. CauseFired indicates that the alert for its cause has fired.
	Explained  bool `json:"Excused"`
	CauseFired bool `json:"Covered"`

	PendingSeverity health.Severity `json:"Due"`  // the severity of an alert that is waiting to fire, even if the finding is gone
	FiredSeverity   health.Severity `json:"Told"` // the severity of the fired alert; empty again once it has resolved
	FireCount       int             `json:"Tellings"`
	// FiredFindings holds the findings of the messages that fired the alert. The resolving message
	// repeats them, so that the webhook can pair the two.
	FiredFindings []Finding `json:"Named"`

	// These are the highest health.Finding.Urgency recorded in the event history and sent to the
	// webhook.
	RecordedUrgency int           `json:"RecordedGravity"`
	FiredUrgency    int           `json:"ToldGravity"`
	LessUrgentFor   time.Duration `json:"Milder"` // how long it has been below those
}

func (e *entry) isPresent() bool    { return e.Episode != "" }
func (e *entry) isAlerting() bool   { return e.PendingSeverity != "" || e.FiredSeverity != "" }
func (e *entry) isActionable() bool { return e.isPresent() && e.Finding.NeedsAttention() }

// FindingTransition is the start or the end of a finding, for the event history.
type FindingTransition struct {
	Episode   string // shared by the start and the end of one occurrence
	Ended     bool
	At, Since time.Time
	Finding   health.Finding
}

func keyOf(f health.Finding) string {
	sum := sha256.Sum256([]byte(f.IncidentKey()))
	return hex.EncodeToString(sum[:12])
}

func (b *alertTable) entry(key string) *entry {
	if i := slices.IndexFunc(b.Entries, func(e *entry) bool { return e.Key == key }); i >= 0 {
		return b.Entries[i]
	}
	return nil
}

// failedCheckFinding returns the finding that represents a health check without a result.
func failedCheckFinding(why string) health.Finding {
	return health.MissingInput{What: "the cluster", Why: "the controller cannot run the health checks: " + why}.Finding()
}

// observe updates the alert table with the result of a health check. step is the time since the
// previous one.
func (l *Tracker) observe(now time.Time, step time.Duration, r health.Result) {
	b := &l.state.Table
	found := slices.DeleteFunc(slices.Clone(r.Findings), health.Finding.IsAuthorizationFailure)
	if r.Err != nil {
		found = []health.Finding{failedCheckFinding(r.Err.Error())}
	}
	b.upgradeEntries(found)
	present := b.assignEntries(found)
	restarted, isRolling := l.noteRestarts()
	failed := keyOf(failedCheckFinding(""))
	for _, e := range b.Entries {
		if all := present[e.Key]; len(all) > 0 && all[0].Severity == health.Info && e.isActionable() && !r.WasChecked(e.Finding) {
			delete(present, e.Key) // the check had too little information to warn
		}
		switch _, isPresent := present[e.Key]; {
		case isPresent:
		case !e.isPresent():
			l.markAbsent(step, e)
		case e.AbsenceGrace > step:
			e.AbsenceGrace -= step
		case r.Err == nil && (e.Key == failed || r.WasChecked(e.Finding)):
			l.end(now, e)
		}
	}
	for _, e := range b.Entries { // after the ends, because an effect may outlast a cause that has just ended
		if all, isPresent := present[e.Key]; isPresent {
			l.markPresent(now, step, e, all)
		}
		if e.Finding.ID == "broker-down" && slices.Contains(restarted, e.Finding.Subject) {
			e.PresentFor = 0 // it was up between two health checks
		}
		if isRolling && followsRestarts(e.Finding) {
			e.PresentFor, e.Flapped, e.Explained = 0, 0, true
		}
	}
	l.markDue(present)
	isFull := len(b.Entries) > maxEntries
	b.Entries = slices.DeleteFunc(b.Entries, func(e *entry) bool {
		if e.isPresent() || e.isAlerting() && l.o.HasWebhook {
			return false
		}
		return isFull || e.AbsentFor >= forgetFactor*l.o.Delay || e.FireCount == 0 && e.Flapped == 0
	})
}

// assignEntries creates entries for the findings, up to maxSimilar of a kind. It returns the
// findings by key, the most severe first.
func (b *alertTable) assignEntries(found []health.Finding) map[string][]health.Finding {
	kindOf := func(f health.Finding) string { return f.ID + " " + f.Label() }
	known, counted, alike := map[string]bool{}, map[string]bool{}, map[string]int{}
	for _, e := range b.Entries {
		known[e.Key] = true
		if e.isPresent() || e.isAlerting() {
			counted[e.Key] = true
			alike[kindOf(e.Finding)]++
		}
	}
	present := map[string][]health.Finding{}
	for _, f := range found {
		key := keyOf(f)
		if !counted[key] && alike[kindOf(f)] >= maxSimilar {
			f = health.Finding{
				ID: f.ID, Severity: f.Severity, Cause: f.Cause, Accepted: f.Accepted, Subject: "others (" + f.Label() + ")",
				Evidence: "there are more than " + humanize.Count(maxSimilar, "similar finding"),
				Fix:      "run `kctl doctor` to list them", Kind: overflowKind,
			}
			key = keyOf(f)
		}
		if !counted[key] {
			alike[kindOf(f)]++
		}
		if !known[key] {
			b.Entries = append(b.Entries, &entry{Key: key})
		}
		known[key], counted[key] = true, true
		present[key] = append(present[key], f)
	}
	for _, all := range present {
		slices.SortStableFunc(all, mostSevereFirst)
	}
	return present
}

// mostSevereFirst orders the findings of an incident. Findings that fire no alert of their own come
// last, so that they hide none that does.
func mostSevereFirst(a, b health.Finding) int {
	class := func(f health.Finding) int {
		switch {
		case !f.NeedsAttention():
			return 2
		case f.Cause != "":
			return 1
		}
		return 0
	}
	return cmp.Or(class(a)-class(b), b.Urgency()-a.Urgency())
}

// upgradeEntries converts the entries that release 0.6.0 stored, which has one for each id and
// subject. Otherwise an upgrade would resolve the open alerts and fire them again.
func (b *alertTable) upgradeEntries(found []health.Finding) {
	for _, e := range slices.Clone(b.Entries) {
		if e.RecordedUrgency > 0 {
			continue
		}
		same := func(f health.Finding) bool { return f.ID == e.Finding.ID && f.Subject == e.Finding.Subject }
		if i := slices.IndexFunc(found, same); i >= 0 {
			e.Finding.Kind = found[i].Kind
		}
		key := keyOf(e.Finding)
		other := b.entry(key)
		e.Key, e.RecordedUrgency = key, e.Finding.Urgency()
		if e.FiredSeverity != "" {
			e.recordFired()
		}
		if other != nil && other != e {
			other.FiredSeverity, other.FiredFindings = cmp.Or(other.FiredSeverity, e.FiredSeverity), append(other.FiredFindings, e.FiredFindings...)
			other.FiredUrgency = max(other.FiredUrgency, e.FiredUrgency)
			b.Entries = slices.DeleteFunc(b.Entries, func(x *entry) bool { return x == e })
		}
	}
}

// noteRestarts returns the subjects of the brokers that have restarted since the last health check.
// Health checks often miss the seconds in which a broker is down. Repeated restarts of the same
// broker do not count as a rolling restart.
func (l *Tracker) noteRestarts() (restarted []string, isRolling bool) {
	b, now := &l.state.Table, l.view.Incarnations
	for _, id := range slices.Sorted(maps.Keys(now)) {
		if b.Incarnations != nil && b.Incarnations[id] != now[id] {
			isRolling = isRolling || b.Restarted == nil || *b.Restarted != id
			b.Restarted, restarted = &id, append(restarted, health.FindingSubjectForBroker(id))
		}
	}
	if !maps.Equal(b.Incarnations, now) {
		b.Incarnations = maps.Clone(now)
		l.bumpRevision() // also sends the table to a broker with a new disk
	}
	return restarted, isRolling
}

// followsRestarts reports whether any broker's restart can cause a finding, which then appears to
// last for a whole rolling restart.
func followsRestarts(f health.Finding) bool {
	return slices.Contains([]string{
		"under-replicated", "under-min-isr", "leaderless", "voters-missing", "rack-holds-quorum", "too-few-brokers",
		"balance-paused", health.FindingIDNotifyDiffers, health.FindingIDNotChecked,
	}, f.ID)
}

func (l *Tracker) markPresent(now time.Time, step time.Duration, e *entry, all []health.Finding) {
	f, warned, before := all[0], e.isActionable(), e.PresentFor
	if warned && f.Accepted && e.Finding.Severity == health.Warning && slices.ContainsFunc(all, e.hasSubject) {
		e.PendingSeverity, e.FiredSeverity, e.FiredFindings, e.FiredUrgency = "", "", nil, 0 // it was silenced, which is not a resolution
		l.bumpRevision()
	}
	if e.isPresent() && e.Finding.Severity != health.Info && f.Severity == health.Info { // the problem is over
		l.end(now, e)
		now, f.For = now.Add(time.Millisecond), 0 // so that the end is not the last event in the history
	} else if e.isPresent() && e.Finding.Severity == health.Info && f.Severity != health.Info {
		e.Since = now // the problem begins only now
	} else if !e.isPresent() {
		e.Explained, e.AbsenceGrace = false, 0
		// No health checks run without a quorum, so the effects of a quorum loss may first be seen
		// after it has ended.
		e.CauseFired = slices.ContainsFunc(l.state.Table.Entries, func(past *entry) bool {
			return past.FiredSeverity != "" && !past.isPresent() && past.AbsentFor < l.o.Delay && f.MayBeCausedBy(past.Finding)
		})
	}
	e.Finding, e.AbsenceGrace = clipFinding(f), max(e.AbsenceGrace, min(2*f.RecurrenceGap, maxAbsenceFactor*l.o.Delay))
	e.Others = otherSubjects(all)
	if !e.isPresent() {
		l.begin(now, e)
		l.bumpRevision()
	}
	l.trackSeverity(now, step, e)
	switch {
	case !e.isActionable():
		l.markAbsent(step, e)
		return
	case f.Cause != "":
		e.PresentFor, e.Flapped, e.Explained = 0, 0, true
	case !warned:
		e.PresentFor, e.Flapped = 0, e.Flapped+min(step, l.o.Delay/2)
	case !e.isAlerting():
		e.PresentFor, e.Flapped = e.PresentFor+step, e.Flapped+step
	}
	e.AbsentFor = 0
	if e.PresentFor != before {
		l.bumpRevision()
	}
}

func (e *entry) hasSubject(f health.Finding) bool { return f.Subject == e.Finding.Subject }

// otherSubjects returns entry.Others for the sorted findings of an incident.
func otherSubjects(all []health.Finding) (others []string) {
	for _, f := range all[:min(len(all), maxDetailed)] {
		if f.ID == all[0].ID && f.Subject != all[0].Subject && mostSevereFirst(f, all[0]) == 0 {
			others = append(others, clip(f.Subject, maxText))
		}
	}
	return slices.Compact(others)
}

// trackSeverity records another start in the event history when an incident gets worse. It forgets
// the peak severity after a while, so that a disk which stays nearly full fires an alert each time
// that it fills up.
func (l *Tracker) trackSeverity(now time.Time, step time.Duration, e *entry) {
	switch g := e.Finding.Urgency(); {
	case g > e.RecordedUrgency:
		e.RecordedUrgency, e.LessUrgentFor = g, 0
		l.o.Record(FindingTransition{Episode: e.Episode, At: now, Since: now, Finding: e.withOtherSubjects()})
		l.bumpRevision()
	case g >= max(e.RecordedUrgency, e.FiredUrgency):
		e.LessUrgentFor = 0
	case e.LessUrgentFor < recoveryFactor*l.o.Delay:
		e.LessUrgentFor += step
	default:
		e.RecordedUrgency, e.FiredUrgency = g, min(e.FiredUrgency, g)
		l.bumpRevision()
	}
}

// withOtherSubjects returns the entry's finding, with the other subjects appended to its evidence.
func (e *entry) withOtherSubjects() health.Finding {
	f := e.Finding
	if len(e.Others) > 0 && f.Mirror == "" { // a mirror's subjects name topics, which a user may not be allowed to see
		f.Evidence += "; also affected: " + strings.Join(e.Others, ", ")
	}
	return f
}

func (l *Tracker) markAbsent(step time.Duration, e *entry) {
	e.AbsentFor, e.Flapped = e.AbsentFor+step, max(e.Flapped-step/flapDecay, 0)
	if e.FiredSeverity != "" && e.AbsentFor-step < l.resolveAfter(e) {
		l.bumpRevision()
	}
}

func (l *Tracker) begin(now time.Time, e *entry) {
	e.Episode, e.Since, e.RecordedUrgency = l.newID(), now.Add(-e.Finding.For), e.Finding.Urgency()
	l.o.Record(FindingTransition{Episode: e.Episode, At: now, Since: e.Since, Finding: e.withOtherSubjects()})
}

func (l *Tracker) end(now time.Time, e *entry) {
	l.o.Record(FindingTransition{Episode: e.Episode, Ended: true, At: now, Since: e.Since, Finding: e.Finding})
	e.Episode = ""
	if !l.o.HasWebhook { // or a webhook that is configured later would get stale alerts
		e.PendingSeverity = ""
	}
	l.bumpRevision()
}

// markDue decides which of the present findings must fire an alert: first the causes, and then the
// effects whose causes have fired none.
func (l *Tracker) markDue(present map[string][]health.Finding) {
	var alerted []health.Finding
	for _, effects := range []bool{false, true} {
		for _, e := range l.state.Table.Entries {
			all, ok := present[e.Key]
			f := e.Finding
			if !ok || !e.isActionable() || (f.Cause != "") != effects {
				continue
			}
			if effects && !e.CauseFired && slices.ContainsFunc(alerted, f.IsCausedBy) {
				e.CauseFired = true
				l.bumpRevision()
			}
			isWorse := !effects && e.isAlerting() && f.Urgency() > e.FiredUrgency
			if isWorse && e.PendingSeverity != f.Severity && e.PendingSeverity != health.Critical || !e.isAlerting() && l.hasLasted(e) {
				e.PendingSeverity = f.Severity
				l.bumpRevision()
			}
			if !effects && e.isAlerting() {
				alerted = append(alerted, all...)
			}
		}
	}
}

func (l *Tracker) hasLasted(e *entry) bool {
	f, after := e.Finding, l.o.Delay
	seen, known := after, after
	if e.Explained {
		known += after / 2 // gives its cause time to fire instead
	}
	if e.Explained && f.Severity == health.Warning && followsRestarts(f) {
		seen *= catchUpFactor
	} else if e.CauseFired && f.ID == "retention-held" { // a compaction that has failed is retried only after minutes
		seen *= recoveryFactor
	} else if e.CauseFired {
		seen *= lingerFactor
	}
	return f.For > 0 && f.For >= known && !e.CauseFired ||
		f.Cause == "" && (e.PresentFor >= seen || e.Flapped >= flapFactor*after)
}

// resolveAfter returns how long a finding must be absent before its alert resolves.
func (l *Tracker) resolveAfter(e *entry) time.Duration {
	if e.FireCount >= flapThreshold {
		return resolveHoldFactor * l.o.Delay
	}
	return l.o.Delay / 2
}
