package life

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
	seed     = flag.Uint64("seed", 1, "the seed of the life; 0 takes one from the clock")
	duration = flag.Duration("time", 0, "for how long the operator takes steps, at the least")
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

// life is one run of the test. It has more than one world only after a dead end.
type life struct {
	*plan
	*hunger
	theft     *hunger
	subject   string    // the binary under test
	least     time.Time // until when it goes on in any case
	latest    time.Time // by when all that it requires must have occurred
	endsAt    func(refutation) bool
	refuted   []refutation
	notJudged string // what the machine's starvation has kept from being judged
}

func newLife(t *testing.T, subject, requirements string, least time.Duration) *life {
	p, err := newPlan(requirements)
	if err != nil {
		t.Fatal(err)
	}
	end, overtime := time.Now().Add(least), time.Duration(5+len(p.required[stepsHeading]))*time.Minute
	return &life{
		plan: p, hunger: watchHunger(t), theft: watchTheft(t), subject: subject, least: end,
		latest: end.Add(overtime), endsAt: func(refutation) bool { return false },
	}
}

func TestLifeWithUpgrades(t *testing.T) {
	testkit.Slow(t)
	l := newLife(t, proc.Binary(t), *required, *duration)
	t.Logf("seed %d; this life requires:%s", *seed, l.required)
	began := time.Now()
	l.run(t, *seed)
	if missing := l.missing(); l.notJudged == "" && len(missing) > 0 && l.slowed(began) {
		l.notJudged = "there was no time for" + missing.String()
	}
	t.Logf("seed %d has had:%s\nthe test itself has waited %s for the machine", *seed, l.tally, l.lost(began))
	for _, r := range l.refuted {
		t.Errorf("FALSE is claim %s\n  %s", r.claim, r.text)
	}
	switch missing := l.missing(); {
	case t.Failed():
	case l.notJudged != "":
		// .ci/run looks for this file, because make does not pass on an exit status.
		if err := os.WriteFile(filepath.Join(t.ArtifactDir(), "starved"), nil, 0o600); err != nil {
			t.Error(err)
		}
		t.Errorf("NOT JUDGED, because the machine has starved the test: %s", l.notJudged)
	case len(missing) > 0:
		t.Errorf("INCOMPLETE, because these have not occurred:%s", missing)
	case l.leftOut() != "" && os.Getenv("KARST_NO_SKIP") == "1":
		t.Errorf("KARST_NO_SKIP=1 forbids leaving out%s", l.leftOut())
	}
}

// run lives in one world. After a dead end, a world with the next seed takes the rest.
func (l *life) run(t *testing.T, seed uint64) {
	for left := len(l.missing()[stepsHeading]) + 1; ; seed++ {
		var lived bool
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			defer func() {
				if p := recover(); p != nil && p != (worldEnds{}) {
					panic(p)
				}
			}()
			newWorld(t, l, seed).grow()
			lived = true
		})
		now := len(l.missing()[stepsHeading])
		if lived || t.Failed() || l.over() || now == 0 || now >= left {
			return
		}
		left = now
	}
}

// worldEnds is the value of the panic that leaves a world.
type worldEnds struct{}

// slowed reports whether the machine may be why something has taken too long since then.
func (l *life) slowed(since time.Time) bool { return l.starved(since) || l.theft.starved(since) }

// over reports whether the life ends before its time.
func (l *life) over() bool {
	return l.notJudged != "" || len(l.refuted) > 0 && l.endsAt(l.refuted[len(l.refuted)-1])
}

// grow takes a world from its first start to its end.
func (w *world) grow() {
	w.setUp()
	for (len(w.missing(roundHeadings...)) > 0 || time.Now().Before(w.least)) && time.Now().Before(w.latest) {
		w.round()
	}
	for _, s := range finale() {
		if w.requires(finaleHeading, s.name) {
			w.attempt(finaleHeading, s)
		}
	}
	w.judgeLogs()
}

// nextProcedure prefers what has not occurred yet. Once the time is up it takes no other procedure,
// but for those that lead to where the missing ones apply.
func (w *world) nextProcedure() (step, bool) {
	procedure, ok := w.next(procedures(), true)
	switch back := w.wayBack(); {
	case back != nil && (!ok || w.dice.IntN(3) > 0):
		return *back, true
	case ok:
		return procedure, true
	case time.Now().Before(w.least):
		return w.next(procedures(), false)
	case slices.Contains(w.missing()[stepsHeading], "return"): // a failover has led back in its place
		return w.next(moves(), false)
	}
	return step{}, false
}

func (w *world) round() {
	procedure, ok := w.nextProcedure()
	if !procedure.alone {
		w.planFault()
	}
	for range 1 + w.dice.IntN(2) {
		chore, found := w.next(chores(), true)
		if !found {
			chore, found = w.next(chores(), false)
		}
		if found {
			w.take(chore)
		}
	}
	if ok {
		w.take(procedure)
	} else {
		w.catchUp()
	}
	w.settle()
}

// next draws a required step that applies now, and with fresh one that has not occurred yet.
func (w *world) next(all []step, fresh bool) (step, bool) {
	w.dice.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, s := range all {
		if w.requires(stepsHeading, s.name) && !(fresh && w.occurred(stepsHeading, s.name)) && s.applies(w) {
			return s, true
		}
	}
	return step{}, false
}

// wayBack returns the next step towards a live main site with a standby, if it is not so.
func (w *world) wayBack() *step {
	for _, s := range returns() {
		if s.applies(w) {
			return &s
		}
	}
	return nil
}

// take takes a step, and starts the applications that it has stopped.
func (w *world) take(s step) {
	w.attempt(stepsHeading, s)
	w.startApps()
}

// attempt takes a step and counts it.
func (w *world) attempt(heading string, s step) {
	defer func() {
		w.spared = nil
		switch p := recover().(type) {
		case nil:
		case worldEnds:
			w.leaveOut("after a dead end", s.name)
			panic(p)
		default:
			panic(p)
		}
	}()
	if s.needsRoot && !network.Joined() {
		w.leaveOut("without root", s.name)
		return
	}
	w.tell("STEP %s", strings.ToUpper(s.name[:1])+s.name[1:])
	if s.alone {
		w.endFault()
	}
	w.unsettled = s.name
	s.take(w)
	w.tally.add(heading, s.name, 1)
}
