package soak

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
)

const (
	probePartitions = 6 // so that each broker can lead one
	// selfHealingTime is how long the operator waits for a finding to resolve without its fix.
	selfHealingTime = 12 * time.Second
)

// settle ends every round: the faults end, the sites become healthy, and the live site is checked.
func (w *world) settle() {
	w.endFault()
	w.makeHealthy(w.live)
	w.requireUsable()
	w.forceProduceRetry()
	w.checkExpiry(w.checkLiveSite(invDurability)) // first, so that the mirror is not blamed for the live site's losses
	w.checkSettings()
	if !w.other.lost {
		w.makeHealthy(w.other)
	}
	w.unsettledStep = ""
	w.checkBrokerLogs()
	w.countPeriodicEvents()
}

// runDoctor returns doctor's warnings and critical findings, except the expected ones.
func (w *world) runDoctor(s *site) (open []proc.Finding, err error) {
	doctor := w.runKctl(s, "doctor", "-o", "json")
	if doctor.status != 0 && doctor.status != unhealthyStatus || doctor.out == "" {
		return nil, commandError{doctor}
	}
	for _, f := range decode[[]proc.Finding](w, doctor) {
		if f.ID == lossFinding {
			w.checkLossAlarm(s, interval{doctor.began, doctor.began}, f.Subject+": "+f.Evidence)
		}
		if f.Severity != "info" && !w.expectsFinding(f) && !slices.Contains(w.unfixableFindings, f.ID) {
			open = append(open, f)
		}
	}
	return open, nil
}

// makeHealthy waits until a site reports that it is healthy and doctor has no findings. It applies
// the fixes of the findings that persist.
func (w *world) makeHealthy(s *site) {
	since, followed := map[string]time.Time{}, map[string]int{}
	attempt := func() (unhealthy, remaining error) {
		unhealthy = w.awaitBrokers(s)
		open, err := w.runDoctor(s)
		for _, f := range open {
			id := f.ID + f.Subject
			if since[id].IsZero() {
				since[id] = time.Now()
			}
			if f.ID != "mirror-failed" && f.ID != lossFinding && time.Since(since[id]) < selfHealingTime {
				continue
			}
			delete(since, id)
			if followed[id]++; followed[id] > 3 {
				w.reportTimeout(invAlarms, s.name, fmt.Errorf("a finding outlasts its fix: %+v", f))
				w.unfixableFindings = append(w.unfixableFindings, f.ID)
				continue
			}
			w.applyFix(s, f)
		}
		return unhealthy, cmp.Or(err, errorUnless(len(open) == 0, "doctor on %s keeps finding %+v", s.name, open))
	}
	w.retryUntil(invAlarms, func() (remaining error) {
		w.retryUntil(invRecovery, func() (unhealthy error) {
			unhealthy, remaining = attempt()
			return unhealthy
		})
		return remaining
	})
}

// applyFix runs a fix as it is printed. The fix of a mirror finding offers a choice, which the
// manual explains.
func (w *world) applyFix(s *site, f proc.Finding) {
	w.tally.add("fixes", f.ID, 1)
	if strings.HasPrefix(f.ID, "mirror-") && w.mirrored {
		w.catchUp()
		return
	}
	for _, line := range f.Commands() {
		w.logStep("%s: %s, as %s advises", s.name, line, f.ID)
		w.recordTrim(line)
		if strings.Contains(line, "share-group reset") {
			w.clearJobAcks()
		}
		if a := w.runShellLine(s, line); a.status != 0 && strings.Contains(a.stderr, "needs a confirmation") {
			w.runShellLine(s, line+" --yes")
		}
	}
}

// requireUsable checks invariant 3 at a live site that has just reported that it is healthy.
func (w *world) requireUsable() {
	err := w.probe(w.live)
	if err != nil { // a leader that has just returned may have ended the first transaction
		w.logDetail(fmt.Sprint("the first probe fails: ", err))
		err = w.probe(w.live)
	}
	if err != nil {
		w.reportTimeout(invUsability, w.live.name, fmt.Errorf("it calls itself healthy, but a new client fails: %w", err))
	}
	w.tally.add("judged", "probes", 1)
}

// checkExpiry requires the deletion of the records that expired or were superseded long before the
// view was read.
func (w *world) checkExpiry(v siteView) {
	then, first := time.Now().Add(-recoveryTimeout/2), true
	try := func() (err error) {
		if !first {
			w.sleepFor(time.Second)
			v, err = w.observe(w.live)
		}
		first = false
		w.Lock()
		defer w.Unlock()
		for name, logs := range v.logs {
			err = cmp.Or(err, w.topics[name].overdue(logs, then))
		}
		return err
	}
	// A leader that has just rebuilt a log keeps it for the grace period, which equals the
	// retention time here.
	const longestRetention = time.Minute // see randomPolicy
	if w.retryFor(longestRetention, try) != nil {
		w.retryUntil(invBoundedGrowth, try)
	}
}

func (w *world) checkSettings() {
	for _, name := range w.topicNames() {
		var own map[string]string
		w.retryUntil(invUsability, func() error {
			return w.withClient(w.live, admin, func(ctx context.Context, cl *kgo.Client) (err error) {
				own, err = readSettings(ctx, cl, name)
				return err
			})
		})
		w.reportViolations(invDurability, w.live.name, w.topics[name].checkSettings(own, atMain(w))...)
	}
}

// observeWithRetry reads a site. If that keeps failing, the operator runs doctor and applies its
// fixes.
func (w *world) observeWithRetry(s *site) (v siteView, began time.Time) {
	asked := time.Now()
	w.retryUntil(invUsability, func() (err error) {
		began = time.Now()
		if v, err = w.observe(s); err != nil && w.fault == nil && time.Since(asked) > selfHealingTime {
			w.makeHealthy(s)
			asked = time.Now()
		}
		return err
	})
	return v, began
}

// checkView compares a site's contents with everything that was acknowledged at since.
func (w *world) checkView(c invariant, where string, v siteView, since time.Time, isMirror bool) {
	w.Lock()
	defer w.Unlock()
	for _, name := range slices.Sorted(maps.Keys(v.logs)) {
		for p := range v.logs[name] {
			v.logs[name][p].isMirror = isMirror
		}
		w.reportViolations(c, where, w.topics[name].checkLogs(v.logs[name], since, time.Now())...)
	}
	if v.registers == nil {
		return
	}
	w.reportViolations(invDurability, where, w.checkUngrantedPermissions(v.registers)...)
	problems, expired := w.checkRegisters(v.site, v.registers, since, time.Now(), isMirror)
	w.reportViolations(c, where, problems...)
	for _, name := range expired {
		w.countEvent("an offset expires", name, w.registers[name].possible(since)[0].sent)
	}
	ids := map[string]string{}
	for name, id := range v.registers {
		if strings.HasPrefix(name, schemaKind) {
			if ids[id] != "" {
				w.reportViolations(c, where, fmt.Sprintf("%s and %s have the id %s", ids[id], name, id))
			}
			ids[id] = name
		}
	}
}

func (w *world) checkLiveSite(c invariant) siteView {
	v, began := w.observeWithRetry(w.live)
	w.checkLiveView(c, v, began)
	return v
}

func (w *world) checkLiveView(c invariant, v siteView, since time.Time) {
	w.Lock()
	for name, logs := range v.logs {
		w.topics[name].resolveUnknownWrites(logs, time.Now())
	}
	w.Unlock()
	w.checkView(c, w.live.name, v, since, false)
	w.Lock()
	defer w.Unlock()
	for name, logs := range v.logs {
		t := w.topics[name]
		w.reportViolations(c, w.live.name, t.checkLive(logs)...)
		for p, l := range logs {
			if l.start > t.maxLogStart[int32(p)] {
				w.countEvent("retention", name, p, l.start)
			}
		}
		newest := map[string]int64{}
		for _, sent := range t.writes {
			newest[sent.key] = max(newest[sent.key], sent.Value)
		}
		for _, sent := range t.writes {
			if sent.Outcome != check.OutcomeOK || sent.goneAt.IsZero() || !t.policy().compact || sent.expired {
				continue
			}
			if sent.tombstone && sent.Value == newest[sent.key] {
				w.countEvent("a tombstone is deleted", sent.Value)
			} else {
				w.countEvent("compaction", sent.Value)
			}
		}
	}
	w.reportViolations(c, w.live.name, w.checkCopier(v.logs[payments], v.logs[copies], false)...)
	w.tally.add("judged", "live sites", 1)
}

// drainApps stops the producers. It then requires that the copier and the share group finish their
// work, and that no transaction stays open.
func (w *world) drainApps() {
	w.logStep("the producers stop")
	w.stopApps("shop", "sensors", "nightly", "loader", "meter", "bank", "monthly", "browser")
	w.retryUntil(invDurability, func() error {
		v, _ := w.observeWithRetry(w.live)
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
		problems := w.checkCopier(v.logs[payments], v.logs[copies], true)
		return errorUnless(len(problems) == 0, "the copier does not finish: %.500s", strings.Join(problems, "; "))
	})
	w.stopApps()
	w.checkLiveSite(invDurability)
}
