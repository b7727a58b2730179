package life

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/check"
	"github.com/karstlog/karst/test/internal/proc"
)

const (
	probePartitions = 6 // so that each broker can lead one
	// selfHealing is how long the operator gives a finding to go by itself.
	selfHealing = 12 * time.Second
)

// settle follows every round of steps: the faults end, the sites become healthy, and the judge
// looks at the live one.
func (w *world) settle() {
	w.endFault()
	w.makeHealthy(w.live)
	w.demandUsable()
	w.repeatWrite()
	w.judgeExpiry(w.judgeLiveSite(keeps)) // first, or its copy would be blamed for what it has lost
	w.judgeSettings()
	if !w.other.lost {
		w.makeHealthy(w.other)
	}
	w.unsettled = ""
	w.judgeLogs()
	w.countPeriods()
}

// examine returns doctor's warnings and critical findings.
func (w *world) examine(s *site) (open []proc.Finding, err error) {
	doctor := w.run(s, "doctor", "-o", "json")
	if doctor.status != 0 && doctor.status != unhealthyStatus || doctor.out == "" {
		return nil, refusal{doctor}
	}
	for _, f := range decode[[]proc.Finding](w, doctor) {
		if f.ID == lossFinding {
			w.judgeLoss(s, interval{doctor.began, doctor.began}, f.Subject+": "+f.Evidence)
		}
		if f.Severity != "info" && !w.intends(f) && !slices.Contains(w.borne, f.ID) {
			open = append(open, f)
		}
	}
	return open, nil
}

// makeHealthy waits until a site calls itself healthy and doctor has nothing to do. It runs the
// fixes of the findings that stay.
func (w *world) makeHealthy(s *site) {
	since, followed := map[string]time.Time{}, map[string]int{}
	attempt := func() (unhealthy, remaining error) {
		unhealthy = w.awaitBrokers(s)
		open, err := w.examine(s)
		for _, f := range open {
			id := f.ID + f.Subject
			if since[id].IsZero() {
				since[id] = time.Now()
			}
			if f.ID != "mirror-failed" && f.ID != lossFinding && time.Since(since[id]) < selfHealing {
				continue
			}
			delete(since, id)
			if followed[id]++; followed[id] > 3 {
				w.tooLate(alarms, s.name, fmt.Errorf("a finding outlasts its fix: %+v", f))
				w.borne = append(w.borne, f.ID)
				continue
			}
			w.follow(s, f)
		}
		return unhealthy, cmp.Or(err, unless(len(open) == 0, "doctor on %s keeps finding %+v", s.name, open))
	}
	w.until(alarms, func() (remaining error) {
		w.until(recovers, func() (unhealthy error) {
			unhealthy, remaining = attempt()
			return unhealthy
		})
		return remaining
	})
}

// follow runs a fix as it is printed. That of a mirror offers a choice, which the manual explains.
func (w *world) follow(s *site, f proc.Finding) {
	w.tally.add("fixes", f.ID, 1)
	if strings.HasPrefix(f.ID, "mirror-") && w.mirrored {
		w.catchUp()
		return
	}
	for _, line := range f.Commands() {
		w.tell("%s: %s, as %s advises", s.name, line, f.ID)
		w.noteTrim(line)
		if strings.Contains(line, "share-group reset") {
			w.forgetAnswers()
		}
		if a := w.paste(s, line); a.status != 0 && strings.Contains(a.said, "needs a confirmation") {
			w.paste(s, line+" --yes")
		}
	}
}

// demandUsable holds a live site that has just called itself healthy to claim 3.
func (w *world) demandUsable() {
	err := w.probe(w.live)
	if err != nil { // a leader that returned just then may have ended the first transaction
		w.write(fmt.Sprint("the first probe fails: ", err))
		err = w.probe(w.live)
	}
	if err != nil {
		w.tooLate(usable, w.live.name, fmt.Errorf("it calls itself healthy, but a new client fails: %w", err))
	}
	w.tally.add("judged", "probes", 1)
}

// judgeExpiry demands that records go which were expired or replaced long before a view.
func (w *world) judgeExpiry(v view) {
	then, first := time.Now().Add(-patience/2), true
	try := func() (err error) {
		if !first {
			w.pass(time.Second)
			v, err = w.look(w.live)
		}
		first = false
		w.Lock()
		defer w.Unlock()
		for name, logs := range v.logs {
			err = cmp.Or(err, w.topics[name].overdue(logs, then))
		}
		return err
	}
	// A leader that has just copied a log keeps it for the grace period, which is the retention here.
	const longestRetention = time.Minute // see drawPolicy
	if w.within(longestRetention, try) != nil {
		w.until(bounded, try)
	}
}

func (w *world) judgeSettings() {
	for _, name := range w.topicNames() {
		var own map[string]string
		w.until(usable, func() error {
			return w.as(w.live, admin, func(ctx context.Context, cl *kgo.Client) (err error) {
				own, err = readSettings(ctx, cl, name)
				return err
			})
		})
		w.refute(keeps, w.live.name, w.topics[name].judgeSettings(own, atMain(w))...)
	}
}

// see reads a site. If that keeps failing, the operator asks doctor.
func (w *world) see(s *site) (v view, began time.Time) {
	asked := time.Now()
	w.until(usable, func() (err error) {
		began = time.Now()
		if v, err = w.look(s); err != nil && w.fault == nil && time.Since(asked) > selfHealing {
			w.makeHealthy(s)
			asked = time.Now()
		}
		return err
	})
	return v, began
}

// judgeView holds what a site shows against all that was known at since.
func (w *world) judgeView(c claim, where string, v view, since time.Time, isCopy bool) {
	w.Lock()
	defer w.Unlock()
	for _, name := range slices.Sorted(maps.Keys(v.logs)) {
		for p := range v.logs[name] {
			v.logs[name][p].copied = isCopy
		}
		w.refute(c, where, w.topics[name].judge(v.logs[name], since, time.Now())...)
	}
	if v.facts == nil {
		return
	}
	w.refute(keeps, where, w.judgeUngranted(v.facts)...)
	wrong, expired := w.judgeFacts(v.site, v.facts, since, time.Now(), isCopy)
	w.refute(c, where, wrong...)
	for _, name := range expired {
		w.period("an offset expires", name, w.facts[name].possible(since)[0].sent)
	}
	ids := map[string]string{}
	for name, id := range v.facts {
		if strings.HasPrefix(name, schemaKind) {
			if ids[id] != "" {
				w.refute(c, where, fmt.Sprintf("%s and %s have the id %s", ids[id], name, id))
			}
			ids[id] = name
		}
	}
}

func (w *world) judgeLiveSite(c claim) view {
	v, began := w.see(w.live)
	w.judgeLiveView(c, v, began)
	return v
}

func (w *world) judgeLiveView(c claim, v view, since time.Time) {
	w.Lock()
	for name, logs := range v.logs {
		w.topics[name].learn(logs, time.Now())
	}
	w.Unlock()
	w.judgeView(c, w.live.name, v, since, false)
	w.Lock()
	defer w.Unlock()
	for name, logs := range v.logs {
		t := w.topics[name]
		w.refute(c, w.live.name, t.judgeLive(logs)...)
		for p, l := range logs {
			if l.start > t.mayStart[int32(p)] {
				w.period("retention", name, p, l.start)
			}
		}
		newest := map[string]int64{}
		for _, sent := range t.writes {
			newest[sent.key] = max(newest[sent.key], sent.Value)
		}
		for _, sent := range t.writes {
			if sent.Outcome != check.OK || sent.goneAt.IsZero() || !t.policy().compact || sent.expired {
				continue
			}
			if sent.tombstone && sent.Value == newest[sent.key] {
				w.period("a tombstone goes", sent.Value)
			} else {
				w.period("compaction", sent.Value)
			}
		}
	}
	w.refute(c, w.live.name, w.judgeCopier(v.logs[payments], v.logs[copies], false)...)
	w.tally.add("judged", "live sites", 1)
}

// drain stops the producers, and demands that the copier and the share group finish their work and
// that no transaction stays open.
func (w *world) drain() {
	w.tell("the producers stop")
	w.stopApps("shop", "sensors", "nightly", "loader", "meter", "bank", "monthly", "browser")
	w.until(keeps, func() error {
		v, _ := w.see(w.live)
		w.Lock()
		defer w.Unlock()
		for name, logs := range v.logs {
			for p, l := range logs {
				if l.stable < l.end {
					return fmt.Errorf("a transaction stays open in %s-%d at offset %d", name, p, l.stable)
				}
				for _, r := range l.records {
					if name == jobs && !w.queue.delivered[r.Value] {
						return fmt.Errorf("the share group never gets offset %d of %s-%d", r.Offset, name, p)
					}
				}
			}
		}
		wrong := w.judgeCopier(v.logs[payments], v.logs[copies], true)
		return unless(len(wrong) == 0, "the copier does not finish: %.500s", strings.Join(wrong, "; "))
	})
	w.stopApps()
	w.judgeLiveSite(keeps)
}
