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
	lingerFactor      = 2  // how long an effect may outlast a cause that has been told
	catchUpFactor     = 5  // how long replicas may take to catch up after their broker is back
	flapFactor        = 5  // the time that a finding which never lasts must add up to
	recoveryFactor    = 10 // how long an incident must be milder before a relapse is news
	maxAbsenceFactor  = 11 // the most for entry.Doubt
	resolveHoldFactor = 30 // how long a finding that keeps returning must be gone before its end is told
	forgetFactor      = 60 // how long a finding must be gone before its returns are counted anew
)

const (
	// A finding's absence takes back its presence, at 1/forgiveness of the rate.
	flapDecay = 10
	// flapThreshold is the telling from which resolveHoldFactor applies.
	flapThreshold = 3
	// maxSimilar bounds the entries with one id and severity. One more entry stands for the others.
	maxSimilar   = 100
	overflowKind = "too many to list"
	// maxEntries is the number of entries from which past findings are no longer remembered.
	maxEntries = 2000
	// maxText bounds each stored text of a finding, in bytes.
	maxText = 1000
)

// alertTable is what the controller knows about findings and messages. All brokers have a copy.
type alertTable struct {
	// Keeper and Revision order the copies.
	Keeper   ballot
	Revision uint64

	Entries []*entry
	Outbox  []Message // oldest first
	Outages []string  // the ids of the last outages that were entered, oldest first

	Incarnations map[int32]string // of the brokers, at the last examination
	Restarted    *int32           // the broker whose incarnation changed last
}

// entry follows one incident. Its timers are sums of durations that controllers have measured, and
// not points in time, because the next controller's clock may differ.
type entry struct {
	Key     string
	Finding health.Finding // the gravest, as last seen
	Others  []string       // the subjects of the findings that are as grave
	// Episode names the present appearance in the history. It is empty while the finding is gone.
	Episode string
	Since   time.Time // the beginning of the last appearance; only for display

	Lasted  time.Duration // present without a break, and without a cause
	Flapped time.Duration // present without a cause, less what its absences have taken back
	Gone    time.Duration
	// Doubt is how much longer the finding may be missing without having ended. A broker that has
	// restarted, or leads anew, learns of rare refusals only when the next ones come.
	Doubt time.Duration
	// Excused says that this appearance has had a cause, or has seen a broker restart. Covered says
	// that the cause has been told.
	Excused, Covered bool

	Due      health.Severity // its beginning waits for a message, even if it is gone by now
	Told     health.Severity // empty again once its end has been told
	Tellings int
	// Named has the findings of its beginnings. Its end repeats them, so that a receiver can pair both.
	Named []Finding

	// These are the highest health.Finding.Urgency that the history and the receiver have got.
	RecordedGravity, ToldGravity int
	Milder                       time.Duration // how long it has been below those
}

func (e *entry) isPresent() bool    { return e.Episode != "" }
func (e *entry) isAlerting() bool   { return e.Due != "" || e.Told != "" }
func (e *entry) isActionable() bool { return e.isPresent() && e.Finding.NeedsAttention() }

// Change is the beginning or the end of a finding, for the history.
type Change struct {
	Episode   string // the same for a beginning and its end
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

// failedCheckFinding is the finding that stands for an examination without a result.
func failedCheckFinding(why string) health.Finding {
	return health.DataGap{What: "the cluster", Why: "the controller cannot run the health checks: " + why}.Finding()
}

// observe enters an examination that was made a time step after the one before.
func (l *Tracker) observe(now time.Time, step time.Duration, r health.Result) {
	b := &l.state.Book
	found := slices.DeleteFunc(slices.Clone(r.Findings), health.Finding.IsDenial)
	if r.Err != nil {
		found = []health.Finding{failedCheckFinding(r.Err.Error())}
	}
	b.upgradeEntries(found)
	present := b.assignEntries(found)
	restarted, isRolling := l.noteRestarts()
	failed := keyOf(failedCheckFinding(""))
	for _, e := range b.Entries {
		if all := present[e.Key]; len(all) > 0 && all[0].Severity == health.Info && e.isActionable() && !r.WasChecked(e.Finding) {
			delete(present, e.Key) // its check knows too little to warn
		}
		switch _, isPresent := present[e.Key]; {
		case isPresent:
		case !e.isPresent():
			l.markAbsent(step, e)
		case e.Doubt > step:
			e.Doubt -= step
		case r.Err == nil && (e.Key == failed || r.WasChecked(e.Finding)):
			l.end(now, e)
		}
	}
	for _, e := range b.Entries { // after the ends, because a finding may outlast one of them
		if all, isPresent := present[e.Key]; isPresent {
			l.markPresent(now, step, e, all)
		}
		if e.Finding.ID == "broker-down" && slices.Contains(restarted, e.Finding.Subject) {
			e.Lasted = 0 // it was up between two examinations
		}
		if isRolling && followsRestarts(e.Finding) {
			e.Lasted, e.Flapped, e.Excused = 0, 0, true
		}
	}
	l.markDue(present)
	isFull := len(b.Entries) > maxEntries
	b.Entries = slices.DeleteFunc(b.Entries, func(e *entry) bool {
		if e.isPresent() || e.isAlerting() && l.o.HasWebhook {
			return false
		}
		return isFull || e.Gone >= forgetFactor*l.o.Delay || e.Tellings == 0 && e.Flapped == 0
	})
}

// assignEntries gives the findings entries, within maxSimilar, and returns them by key, the gravest first.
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

// mostSevereFirst orders the findings of an incident. Those that nobody is told of hide no other.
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

// upgradeEntries completes the entries that release 0.6.0 has written, which has one for each id and subject.
// Otherwise an upgrade would end what is open, and tell it anew.
func (b *alertTable) upgradeEntries(found []health.Finding) {
	for _, e := range slices.Clone(b.Entries) {
		if e.RecordedGravity > 0 {
			continue
		}
		same := func(f health.Finding) bool { return f.ID == e.Finding.ID && f.Subject == e.Finding.Subject }
		if i := slices.IndexFunc(found, same); i >= 0 {
			e.Finding.Kind = found[i].Kind
		}
		key := keyOf(e.Finding)
		other := b.entry(key)
		e.Key, e.RecordedGravity = key, e.Finding.Urgency()
		if e.Told != "" {
			e.recordFired()
		}
		if other != nil && other != e {
			other.Told, other.Named = cmp.Or(other.Told, e.Told), append(other.Named, e.Named...)
			other.ToldGravity = max(other.ToldGravity, e.ToldGravity)
			b.Entries = slices.DeleteFunc(b.Entries, func(x *entry) bool { return x == e })
		}
	}
}

// noteRestarts returns the subjects of the brokers that have started since the last examination,
// which often misses the seconds in which they are down. It is no rolling restart if the same broker
// starts again and again.
func (l *Tracker) noteRestarts() (restarted []string, isRolling bool) {
	b, now := &l.state.Book, l.view.Incarnations
	for _, id := range slices.Sorted(maps.Keys(now)) {
		if b.Incarnations != nil && b.Incarnations[id] != now[id] {
			isRolling = isRolling || b.Restarted == nil || *b.Restarted != id
			b.Restarted, restarted = &id, append(restarted, health.BrokerSubject(id))
		}
	}
	if !maps.Equal(b.Incarnations, now) {
		b.Incarnations = maps.Clone(now)
		l.bumpRevision() // also gives the book to a broker with a new disk
	}
	return restarted, isRolling
}

// followsRestarts reports whether each restart of any broker may show a finding anew, so that it
// seems to last for a whole rolling restart.
func followsRestarts(f health.Finding) bool {
	return slices.Contains([]string{
		"under-replicated", "under-min-isr", "leaderless", "voters-missing", "rack-holds-quorum", "too-few-brokers",
		"balance-paused", health.NotifyDiffersID, health.NotCheckedID,
	}, f.ID)
}

func (l *Tracker) markPresent(now time.Time, step time.Duration, e *entry, all []health.Finding) {
	f, warned, before := all[0], e.isActionable(), e.Lasted
	if warned && f.Accepted && e.Finding.Severity == health.Warning && slices.ContainsFunc(all, e.hasSubject) {
		e.Due, e.Told, e.Named, e.ToldGravity = "", "", nil, 0 // it has been accepted, which is no end
		l.bumpRevision()
	}
	if e.isPresent() && e.Finding.Severity != health.Info && f.Severity == health.Info { // the trouble is over
		l.end(now, e)
		now, f.For = now.Add(time.Millisecond), 0 // so that the history's last word is not that end
	} else if e.isPresent() && e.Finding.Severity == health.Info && f.Severity != health.Info {
		e.Since = now // the trouble begins only now
	} else if !e.isPresent() {
		e.Excused, e.Doubt = false, 0
		// Nobody examines without a quorum, so its effects may first be seen when it is back.
		e.Covered = slices.ContainsFunc(l.state.Book.Entries, func(past *entry) bool {
			return past.Told != "" && !past.isPresent() && past.Gone < l.o.Delay && f.MayBeCausedBy(past.Finding)
		})
	}
	e.Finding, e.Doubt = clipFinding(f), max(e.Doubt, min(2*f.Pause, maxAbsenceFactor*l.o.Delay))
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
		e.Lasted, e.Flapped, e.Excused = 0, 0, true
	case !warned:
		e.Lasted, e.Flapped = 0, e.Flapped+min(step, l.o.Delay/2)
	case !e.isAlerting():
		e.Lasted, e.Flapped = e.Lasted+step, e.Flapped+step
	}
	e.Gone = 0
	if e.Lasted != before {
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

// trackSeverity gives the history a further beginning when an incident gets worse. It forgets the
// worst after a while, so that a disk which stays well filled is told each time that it runs full.
func (l *Tracker) trackSeverity(now time.Time, step time.Duration, e *entry) {
	switch g := e.Finding.Urgency(); {
	case g > e.RecordedGravity:
		e.RecordedGravity, e.Milder = g, 0
		l.o.Record(Change{Episode: e.Episode, At: now, Since: now, Finding: e.withOtherSubjects()})
		l.bumpRevision()
	case g >= max(e.RecordedGravity, e.ToldGravity):
		e.Milder = 0
	case e.Milder < recoveryFactor*l.o.Delay:
		e.Milder += step
	default:
		e.RecordedGravity, e.ToldGravity = g, min(e.ToldGravity, g)
		l.bumpRevision()
	}
}

// withOtherSubjects returns the entry's finding, with the other subjects in its evidence.
func (e *entry) withOtherSubjects() health.Finding {
	f := e.Finding
	if len(e.Others) > 0 && f.Mirror == "" { // those of a mirror name topics, which a reader may not see
		f.Evidence += "; also affected: " + strings.Join(e.Others, ", ")
	}
	return f
}

func (l *Tracker) markAbsent(step time.Duration, e *entry) {
	e.Gone, e.Flapped = e.Gone+step, max(e.Flapped-step/flapDecay, 0)
	if e.Told != "" && e.Gone-step < l.resolveAfter(e) {
		l.bumpRevision()
	}
}

func (l *Tracker) begin(now time.Time, e *entry) {
	e.Episode, e.Since, e.RecordedGravity = l.newID(), now.Add(-e.Finding.For), e.Finding.Urgency()
	l.o.Record(Change{Episode: e.Episode, At: now, Since: e.Since, Finding: e.withOtherSubjects()})
}

func (l *Tracker) end(now time.Time, e *entry) {
	l.o.Record(Change{Episode: e.Episode, Ended: true, At: now, Since: e.Since, Finding: e.Finding})
	e.Episode = ""
	if !l.o.HasWebhook { // or an address that is set later would get old news
		e.Due = ""
	}
	l.bumpRevision()
}

// markDue decides which of the present findings are to be told: first the causes, and then those
// effects whose causes nobody hears of.
func (l *Tracker) markDue(present map[string][]health.Finding) {
	var alerted []health.Finding
	for _, effects := range []bool{false, true} {
		for _, e := range l.state.Book.Entries {
			all, ok := present[e.Key]
			f := e.Finding
			if !ok || !e.isActionable() || (f.Cause != "") != effects {
				continue
			}
			if effects && !e.Covered && slices.ContainsFunc(alerted, f.IsCausedBy) {
				e.Covered = true
				l.bumpRevision()
			}
			isWorse := !effects && e.isAlerting() && f.Urgency() > e.ToldGravity
			if isWorse && e.Due != f.Severity && e.Due != health.Critical || !e.isAlerting() && l.hasLasted(e) {
				e.Due = f.Severity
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
	if e.Excused {
		known += after / 2 // its cause gets the time to be told instead
	}
	if e.Excused && f.Severity == health.Warning && followsRestarts(f) {
		seen *= catchUpFactor
	} else if e.Covered && f.ID == "retention-held" { // a compaction that has failed is retried only after minutes
		seen *= recoveryFactor
	} else if e.Covered {
		seen *= lingerFactor
	}
	return f.For > 0 && f.For >= known && !e.Covered ||
		f.Cause == "" && (e.Lasted >= seen || e.Flapped >= flapFactor*after)
}

// resolveAfter is how long a finding must be gone before its end is told.
func (l *Tracker) resolveAfter(e *entry) time.Duration {
	if e.Tellings >= flapThreshold {
		return resolveHoldFactor * l.o.Delay
	}
	return l.o.Delay / 2
}
