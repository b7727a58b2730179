package ledger

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/internal/humanize"
	"github.com/karstlog/karst/ops/health"
)

// These are multiples of Options.After, and so by default minutes.
const (
	lingers    = 2  // how long an effect may outlast a cause that has been told
	catchesUp  = 5  // how long replicas may take to catch up after their broker is back
	flapsFor   = 5  // the time that a finding which never lasts must add up to
	doubts     = 11 // the most for entry.Doubt
	holdsEnd   = 30 // how long a finding that keeps returning must be gone before its end is told
	remembered = 60 // how long a finding must be gone before its returns are counted anew
)

const (
	// A finding's absence takes back its presence, at 1/forgiveness of the rate.
	forgiveness = 10
	// keepsReturning is the telling from which holdsEnd applies.
	keepsReturning = 3
	// maxAlike bounds the entries with one id and severity. One more entry stands for the others.
	maxAlike = 100
	// crowded is the number of entries from which past findings are no longer remembered.
	crowded = 2000
	// maxText bounds each stored text of a finding, in bytes.
	maxText = 1000
)

// book is what the controller knows about findings and messages. All brokers have a copy.
type book struct {
	// Keeper and Revision order the copies.
	Keeper   claim
	Revision uint64

	Entries []*entry
	Outbox  []Message // oldest first
	Outages []string  // the ids of the last outages that were entered, oldest first

	Incarnations map[int32]string // of the brokers, at the last examination
	Restarted    *int32           // the broker whose incarnation changed last
}

// entry follows one finding. Its timers are sums of durations that controllers have measured, and
// not points in time, because the next controller's clock may differ.
type entry struct {
	Key     string
	Finding health.Finding // as last seen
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
}

func (e *entry) isPresent() bool { return e.Episode != "" }
func (e *entry) isOwed() bool    { return e.Due != "" || e.Told != "" }
func (e *entry) warns() bool     { return e.isPresent() && e.Finding.Severity != health.Info }

// Change is the beginning or the end of a finding, for the history.
type Change struct {
	Episode   string // the same for a beginning and its end
	Ended     bool
	At, Since time.Time
	Finding   health.Finding
}

func keyOf(f health.Finding) string {
	sum := sha256.Sum256([]byte(f.Key()))
	return hex.EncodeToString(sum[:12])
}

func (b *book) entry(key string) *entry {
	if i := slices.IndexFunc(b.Entries, func(e *entry) bool { return e.Key == key }); i >= 0 {
		return b.Entries[i]
	}
	return nil
}

// failedExamination is the finding that stands for an examination without a result.
func failedExamination(why string) health.Finding {
	return health.Gap{What: "the cluster", Why: "the controller cannot examine it: " + why}.Finding()
}

// observe enters an examination that was made a time step after the one before.
func (l *Ledger) observe(now time.Time, step time.Duration, r health.Result) {
	b, found := &l.state.Book, r.Findings
	if r.Err != nil {
		found = []health.Finding{failedExamination(r.Err.Error())}
	}
	present := b.admit(found)
	restarted, isRolling := l.noteRestarts()
	failed := keyOf(failedExamination(""))
	for _, e := range b.Entries {
		switch _, isPresent := present[e.Key]; {
		case isPresent:
		case !e.isPresent():
			l.miss(step, e)
		case e.Doubt > step:
			e.Doubt -= step
		case r.Err == nil && (e.Key == failed || r.Checked(e.Finding)):
			l.end(now, e)
		}
	}
	for _, e := range b.Entries { // after the ends, because a finding may outlast one of them
		if f, isPresent := present[e.Key]; isPresent {
			l.see(now, step, e, f)
		}
		if e.Finding.ID == "broker-down" && slices.Contains(restarted, e.Finding.Subject) {
			e.Lasted = 0 // it was up between two examinations
		}
		if isRolling && followsRestarts(e.Finding) {
			e.Lasted, e.Flapped, e.Excused = 0, 0, true
		}
	}
	l.markDue(present)
	isCrowded := len(b.Entries) > crowded
	b.Entries = slices.DeleteFunc(b.Entries, func(e *entry) bool {
		if e.isPresent() || e.isOwed() && l.o.HasAddress {
			return false
		}
		return isCrowded || e.Gone >= remembered*l.o.After || e.Tellings == 0 && e.Flapped == 0
	})
}

// admit gives the findings entries, within maxAlike, and returns them by key.
func (b *book) admit(found []health.Finding) map[string]health.Finding {
	kindOf := func(f health.Finding) string { return f.ID + " " + string(f.Severity) }
	known, counted, alike := map[string]bool{}, map[string]bool{}, map[string]int{}
	for _, e := range b.Entries {
		known[e.Key] = true
		if e.isPresent() || e.isOwed() {
			counted[e.Key] = true
			alike[kindOf(e.Finding)]++
		}
	}
	present := map[string]health.Finding{}
	for _, f := range found {
		key := keyOf(f)
		if !counted[key] && alike[kindOf(f)] >= maxAlike {
			f = health.Finding{
				ID: f.ID, Severity: f.Severity, Cause: f.Cause, Subject: "others (" + string(f.Severity) + ")",
				Evidence: "there are more than " + humanize.Count(maxAlike, "such finding"),
				Fix:      "`kctl doctor` lists them",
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
		if first, ok := present[key]; !ok || first.Cause != "" && f.Cause == "" && f.Severity != health.Info {
			present[key] = f
		}
	}
	return present
}

// noteRestarts returns the subjects of the brokers that have started since the last examination,
// which often misses the seconds in which they are down. It is no rolling restart if the same broker
// starts again and again.
func (l *Ledger) noteRestarts() (restarted []string, isRolling bool) {
	b, now := &l.state.Book, l.view.Incarnations
	for _, id := range slices.Sorted(maps.Keys(now)) {
		if b.Incarnations != nil && b.Incarnations[id] != now[id] {
			isRolling = isRolling || b.Restarted == nil || *b.Restarted != id
			b.Restarted, restarted = &id, append(restarted, health.BrokerSubject(id))
		}
	}
	if !maps.Equal(b.Incarnations, now) {
		b.Incarnations = maps.Clone(now)
		l.revise() // also gives the book to a broker with a new disk
	}
	return restarted, isRolling
}

// followsRestarts reports whether each restart of any broker may show a finding anew, so that it
// seems to last for a whole rolling restart.
func followsRestarts(f health.Finding) bool {
	return slices.Contains([]string{
		"under-replicated", "under-min-isr", "leaderless", "voters-missing", "rack-holds-quorum", "too-few-brokers",
		"balance-paused", health.NotifyDiffers, health.NotChecked,
	}, f.ID)
}

func (l *Ledger) see(now time.Time, step time.Duration, e *entry, f health.Finding) {
	warned, before := e.warns(), e.Lasted
	if e.isPresent() && e.Finding.Severity != f.Severity {
		l.end(now, e)
		now, f.For = now.Add(time.Millisecond), 0 // so that the history's last word is not that end
	} else if !e.isPresent() {
		e.Excused, e.Doubt = false, 0
		// Nobody examines without a quorum, so its effects may first be seen when it is back.
		e.Covered = slices.ContainsFunc(l.state.Book.Entries, func(past *entry) bool {
			return past.Told != "" && !past.isPresent() && past.Gone < l.o.After && f.MayOutlast(past.Finding)
		})
	}
	e.Finding, e.Doubt = clipFinding(f), max(e.Doubt, min(2*f.Pause, doubts*l.o.After))
	if !e.isPresent() {
		l.begin(now, e)
		l.revise()
	}
	switch {
	case !e.warns():
		l.miss(step, e)
		return
	case f.Cause != "":
		e.Lasted, e.Flapped, e.Excused = 0, 0, true
	case !warned:
		e.Lasted, e.Flapped = 0, e.Flapped+min(step, l.o.After/2)
	case !e.isOwed():
		e.Lasted, e.Flapped = e.Lasted+step, e.Flapped+step
	}
	e.Gone = 0
	if e.Lasted != before {
		l.revise()
	}
}

func (l *Ledger) miss(step time.Duration, e *entry) {
	e.Gone, e.Flapped = e.Gone+step, max(e.Flapped-step/forgiveness, 0)
	if e.Told != "" && e.Gone-step < l.endAfter(e) {
		l.revise()
	}
}

func (l *Ledger) begin(now time.Time, e *entry) {
	e.Episode, e.Since = l.newID(), now.Add(-e.Finding.For)
	l.o.Record(Change{Episode: e.Episode, At: now, Since: e.Since, Finding: e.Finding})
}

func (l *Ledger) end(now time.Time, e *entry) {
	l.o.Record(Change{Episode: e.Episode, Ended: true, At: now, Since: e.Since, Finding: e.Finding})
	e.Episode = ""
	if !l.o.HasAddress { // or an address that is set later would get old news
		e.Due = ""
	}
	l.revise()
}

// markDue decides which of the present findings are to be told: first the causes, and then those
// effects whose causes nobody hears of.
func (l *Ledger) markDue(present map[string]health.Finding) {
	var told []health.Finding
	for _, effects := range []bool{false, true} {
		for _, e := range l.state.Book.Entries {
			f, ok := present[e.Key]
			if !ok || !e.warns() || (f.Cause != "") != effects {
				continue
			}
			if effects && !e.Covered && slices.ContainsFunc(told, f.Follows) {
				e.Covered = true
				l.revise()
			}
			isWorse := !effects && cmp.Or(e.Due, e.Told) == health.Warning && f.Severity == health.Critical
			if isWorse || !e.isOwed() && l.hasLasted(e) {
				e.Due = f.Severity
				l.revise()
			}
			if !effects && e.isOwed() {
				told = append(told, f)
			}
		}
	}
}

func (l *Ledger) hasLasted(e *entry) bool {
	f, after := e.Finding, l.o.After
	seen, known := after, after
	if e.Excused {
		known += after / 2 // its cause gets the time to be told instead
	}
	if e.Excused && f.Severity == health.Warning && followsRestarts(f) {
		seen *= catchesUp
	} else if e.Covered {
		seen *= lingers
	}
	return f.For > 0 && f.For >= known && !e.Covered ||
		f.Cause == "" && (e.Lasted >= seen || e.Flapped >= flapsFor*after)
}

// endAfter is how long a finding must be gone before its end is told.
func (l *Ledger) endAfter(e *entry) time.Duration {
	if e.Tellings >= keepsReturning {
		return holdsEnd * l.o.After
	}
	return l.o.After / 2
}
