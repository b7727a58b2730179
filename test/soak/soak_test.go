package soak

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/network"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	seed     = flag.Uint64("seed", 1, "the seed of the run; 0 takes one from the clock")
	duration = flag.Duration("time", 0, "the minimum time for which the operator performs steps")
	required = flag.String("require", "short", `"full", "short", or the names of steps and faults, with commas`)
)

func TestMain(m *testing.M) {
	flag.Parse()
	if testing.Short() {
		os.Exit(proc.Main(m))
	}
	if *seed == 0 {
		*seed = uint64(time.Now().UnixMilli())
	}
	os.Exit(network.Main(m, 0))
}

// soakRun is one run of the soak test. It uses a further world only if a violation has aborted the
// previous one.
type soakRun struct {
	*plan
	*starvationMeter
	stealTime       *starvationMeter
	binaryUnderTest string    // the path of kctl
	minEnd          time.Time // it runs at least until then
	maxEnd          time.Time // all requirements must have occurred by then
	stopsAt         func(violation) bool
	violations      []violation
	inconclusive    string // what could not be checked because the machine starved the test
}

func newSoakRun(t *testing.T, subject, requirements string, least time.Duration) *soakRun {
	p, err := newPlan(requirements)
	if err != nil {
		t.Fatal(err)
	}
	end, overtime := time.Now().Add(least), time.Duration(5+len(p.required[stepsHeading]))*time.Minute
	return &soakRun{
		plan: p, starvationMeter: watchSchedulingDelay(t), stealTime: watchStealTime(t), binaryUnderTest: subject, minEnd: end,
		maxEnd: end.Add(overtime), stopsAt: func(violation) bool { return false },
	}
}

func TestSoakWithUpgrades(t *testing.T) {
	testkit.Slow(t)
	l := newSoakRun(t, proc.Binary(t), *required, *duration)
	t.Logf("seed %d; this run requires:%s", *seed, l.required)
	began := time.Now()
	l.run(t, *seed)
	if missing := l.missing(); l.inconclusive == "" && len(missing) > 0 && l.machineWasSlow(began) {
		l.inconclusive = "there was no time for" + missing.String()
	}
	t.Logf("seed %d covered:%s\nthe test itself waited %s for CPU time", *seed, l.tally, l.lost(began))
	for _, r := range l.violations {
		t.Errorf("VIOLATION of invariant %s\n  %s", r.invariant, r.text)
	}
	switch missing := l.missing(); {
	case t.Failed():
	case l.inconclusive != "":
		// .ci/run looks for this file, because make does not pass on an exit status.
		if err := os.WriteFile(filepath.Join(t.ArtifactDir(), "starved"), nil, 0o600); err != nil {
			t.Error(err)
		}
		t.Errorf("INCONCLUSIVE, because the test was starved of CPU time: %s", l.inconclusive)
	case len(missing) > 0:
		t.Errorf("INCOMPLETE, because these have not occurred:%s", missing)
	case l.skippedForEnvironment() != "" && os.Getenv("KARST_NO_SKIP") == "1":
		t.Errorf("KARST_NO_SKIP=1 forbids leaving out%s", l.skippedForEnvironment())
	}
}

// run runs one world. If a violation aborts it, a world with the next seed covers the remaining
// requirements.
func (l *soakRun) run(t *testing.T, seed uint64) {
	for left := len(l.missing()[stepsHeading]) + 1; ; seed++ {
		var completed bool
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			defer func() {
				if p := recover(); p != nil && p != (abortWorld{}) {
					panic(p)
				}
			}()
			newWorld(t, l, seed).runToEnd()
			completed = true
		})
		now := len(l.missing()[stepsHeading])
		if completed || t.Failed() || l.stoppedEarly() || now == 0 || now >= left {
			return
		}
		left = now
	}
}

// abortWorld is the value of the panic that ends a world early.
type abortWorld struct{}

// machineWasSlow reports whether the machine may have caused a delay since the given time.
func (l *soakRun) machineWasSlow(since time.Time) bool {
	return l.starved(since) || l.stealTime.starved(since)
}

// stoppedEarly reports whether the run must end before it is complete.
func (l *soakRun) stoppedEarly() bool {
	return l.inconclusive != "" || len(l.violations) > 0 && l.stopsAt(l.violations[len(l.violations)-1])
}

// runToEnd takes a world through its setup, its rounds and its final steps.
func (w *world) runToEnd() {
	w.setUp()
	for (len(w.missing(roundHeadings...)) > 0 || time.Now().Before(w.minEnd)) && time.Now().Before(w.maxEnd) {
		w.round()
	}
	for _, s := range finalSteps() {
		if w.requires(finalHeading, s.name) {
			w.runAndCount(finalHeading, s)
		}
	}
	w.checkBrokerLogs()
}

// nextProcedure prefers a procedure that has not occurred yet. Once the minimum time is over, it
// repeats a procedure only to reach a state in which the missing ones apply.
func (w *world) nextProcedure() (step, bool) {
	procedure, ok := w.nextStep(procedures(), true)
	switch back := w.nextFailbackStep(); {
	case back != nil && (!ok || w.rng.IntN(3) > 0):
		return *back, true
	case ok:
		return procedure, true
	case time.Now().Before(w.minEnd):
		return w.nextStep(procedures(), false)
	case slices.Contains(w.missing()[stepsHeading], "return"): // a failover has led back to the main site instead
		return w.nextStep(siteSwitches(), false)
	}
	return step{}, false
}

func (w *world) round() {
	procedure, ok := w.nextProcedure()
	if !procedure.withoutFaults {
		w.planFault()
	}
	for range 1 + w.rng.IntN(2) {
		quickStep, found := w.nextStep(quickSteps(), true)
		if !found {
			quickStep, found = w.nextStep(quickSteps(), false)
		}
		if found {
			w.runStep(quickStep)
		}
	}
	if ok {
		w.runStep(procedure)
	} else {
		w.catchUp()
	}
	w.settle()
}

// nextStep picks a random required step that applies now. With fresh, it picks only among those
// that have not occurred yet.
func (w *world) nextStep(all []step, fresh bool) (step, bool) {
	w.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, s := range all {
		if w.requires(stepsHeading, s.name) && !(fresh && w.occurred(stepsHeading, s.name)) && s.applies(w) {
			return s, true
		}
	}
	return step{}, false
}

// nextFailbackStep returns the next step towards a live main site with a standby, or nil if that is
// the current state.
func (w *world) nextFailbackStep() *step {
	for _, s := range failbackSteps() {
		if s.applies(w) {
			return &s
		}
	}
	return nil
}

// runStep runs a step, and restarts the applications that the step has stopped.
func (w *world) runStep(s step) {
	w.runAndCount(stepsHeading, s)
	w.startApps()
}

// runAndCount runs a step, and counts it under the heading.
func (w *world) runAndCount(heading string, s step) {
	defer func() {
		w.protected = nil
		switch p := recover().(type) {
		case nil:
		case abortWorld:
			w.skip("after a dead end", s.name)
			panic(p)
		default:
			panic(p)
		}
	}()
	if s.needsRoot && !network.InHubNamespace() {
		w.skip("without root", s.name)
		return
	}
	w.logStep("STEP %s", strings.ToUpper(s.name[:1])+s.name[1:])
	if s.withoutFaults {
		w.endFault()
	}
	w.unsettledStep = s.name
	s.perform(w)
	w.tally.add(heading, s.name, 1)
}
