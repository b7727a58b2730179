package life

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/test/check"
	"github.com/karstlog/karst/test/internal/proc"
)

const (
	probePartitions = 5 // so that each broker can lead one
	// selfHealing is how long the operator gives a finding to go by itself.
	selfHealing = 12 * time.Second
)

// intended are the findings that tell of what the operator has done on purpose, or of what the
// applications do. They need no fix.
var intended = []string{"mirror-deletion-pending", "mirror-missed-records", "group-trouble", "retention-held"}

// settle follows every round of steps: the faults end, the sites become healthy, and the judge
// looks at the live one.
func (w *world) settle() {
	w.endFault()
	for _, s := range []*site{w.live, w.other} {
		if !s.lost {
			w.makeHealthy(s)
		}
	}
	w.demandUsable()
	w.judgeLiveSite(keeps)
	w.judgeLastBackup()
	w.judgeErrors()
	w.judgeAlerts()
	w.countPeriods()
	w.closeExplanations()
}

// examine asks for a site's health and for doctor's findings. The error says that something is to
// do, and open has the findings that say what.
func (w *world) examine(s *site) (open []proc.Finding, err error) {
	health, doctor := w.run(s, "cluster", "health"), w.run(s, "doctor", "-o", "json")
	if doctor.status != 0 && doctor.status != unhealthyStatus || doctor.out == "" {
		return nil, refusal{doctor}
	}
	for _, f := range decode[[]proc.Finding](w, doctor) {
		if f.Severity == "critical" {
			w.judgeAlarm(s.name, time.Now(), "the finding "+f.ID+": "+f.Evidence)
		}
		if f.Severity != "info" && !slices.Contains(intended, f.ID) && !slices.Contains(w.borne, f.ID) {
			open = append(open, f)
		}
	}
	if len(open) > 0 {
		return open, fmt.Errorf("doctor on %s keeps finding %+v", s.name, open)
	}
	return nil, health.err()
}

// awaitBrokers waits until a site says that all its brokers are there and in sync.
func (w *world) awaitBrokers(s *site) error {
	return w.run(s, "cluster", "health", "--wait", "--brokers", fmt.Sprint(len(s.brokers)), "--timeout", "10s").err()
}

// makeHealthy waits for a site, and runs the fixes of the findings that stay.
func (w *world) makeHealthy(s *site) {
	since, followed := map[string]time.Time{}, map[string]int{}
	w.until(recovers, func() error {
		waited := w.awaitBrokers(s)
		open, err := w.examine(s)
		for _, f := range open {
			id := f.ID + f.Subject
			if since[id].IsZero() {
				since[id] = time.Now()
			}
			if f.ID != "mirror-failed" && time.Since(since[id]) < selfHealing {
				continue
			}
			delete(since, id)
			if followed[id]++; followed[id] > 3 {
				w.refute(recovers, s.name, fmt.Sprintf("a finding outlasts its fix: %+v", f))
				w.borne = append(w.borne, f.ID)
				continue
			}
			w.follow(s, f)
		}
		if err == nil {
			return waited
		}
		return err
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
		w.paste(s, line)
	}
}

// demandUsable holds a live site that has just called itself healthy to claim 3.
func (w *world) demandUsable() {
	var err error
	for range 2 { // a busy machine may have held the first client up
		if err = w.probe(w.live); err == nil {
			w.tally.add("judged", "probes", 1)
			return
		}
	}
	if _, unhealthy := w.examine(w.live); unhealthy == nil {
		w.deadEnd(usable, "%s is healthy, and doctor has nothing to do, but %v", w.live.name, err)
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
		w.refute(c, where, w.topics[name].judge(v.logs[name], since, time.Now())...)
	}
	if v.facts == nil {
		return
	}
	wrong, expired := w.judgeFacts(v.facts, since, time.Now(), isCopy)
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
		for _, sent := range t.writes {
			if sent.tombstone && sent.Outcome == check.OK && !sent.goneAt.IsZero() {
				w.period("a tombstone goes", sent.Value)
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
	w.stopApps("shop", "sensors", "nightly", "bank", "monthly", "browser")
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
					if name == jobs && !w.delivered[r.Value] {
						return fmt.Errorf("the share group never gets offset %d of %s-%d", r.Offset, name, p)
					}
				}
			}
		}
		wrong := w.judgeCopier(v.logs[payments], v.logs[copies], w.hasCopier)
		return unless(len(wrong) == 0, "the copier does not finish: %.500s", strings.Join(wrong, "; "))
	})
	w.stopApps()
	w.judgeLiveSite(keeps)
}
