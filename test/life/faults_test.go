package life

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/karstlog/karst/archive/objects/objectstest"
	"github.com/karstlog/karst/test/internal/network"
)

// nemesis brings the faults, one at a time. None of them may lose an acknowledged record.
type nemesis struct {
	faultDice *rand.Rand
	fault     *fault    // that lasts
	due       time.Time // when the next one begins; zero if none is planned
	healed    time.Time
	// audible is when TCP has tried again on every connection that a cut has silenced.
	audible time.Time
	spared  []*broker // that the present step stops and starts
}

type fault struct {
	brokers []*broker
	until   time.Time // zero while a trial holds it
	// tolerated says that the cluster was whole before it, so that writers must go on.
	tolerated bool
	heal      func()
}

// strike hurts a broker, or more, and returns how that ends.
type strike func(w *world, b *broker) (heal func())

// briefFault can come during any step.
type briefFault struct {
	name        string
	size        size
	least, most float64 // how many seconds it lasts
	strike      strike
	needsRoot   bool
}

const powerCut = "power cut"

func briefFaults() []briefFault {
	return []briefFault{
		{"kill", short, 0, 4, (*world).kill, false},
		{"kill all", short, 0, 3, (*world).killSite, false},
		{"pause", short, 1, 6, (*world).pause, false},
		{"long absence", full, 12, 25, func(w *world, b *broker) func() {
			return pick(w.faultDice, w.pause, w.pause, w.kill)(b)
		}, false},
		{"cut", full, 2, 8, (*world).cut, true},
		{"full disk", full, 3, 10, (*world).fillDisk, true},
		{"failing store", full, 3, 15, (*world).failStore, false},
		{powerCut, short, 0, 4, func(w *world, b *broker) func() {
			w.cutPower(b)
			return b.Launch
		}, true},
	}
}

func (w *world) kill(b *broker) (heal func()) { return w.killAll(b) }

func (w *world) killSite(b *broker) (heal func()) { return w.killAll(w.victims(b.site)...) }

func (w *world) killAll(brokers ...*broker) (heal func()) {
	w.fault.brokers = brokers
	for _, b := range brokers {
		b.Kill()
	}
	return func() {
		for _, b := range brokers {
			b.Launch()
		}
	}
}

func (w *world) pause(b *broker) (heal func()) {
	b.Signal(syscall.SIGSTOP)
	return func() { b.Signal(syscall.SIGCONT) }
}

func hostsOf(brokers ...*broker) (hosts []int) {
	for _, b := range brokers {
		hosts = append(hosts, b.host)
	}
	return hosts
}

// allBut lists the hosts of both sites, without those of some brokers.
func (w *world) allBut(brokers ...*broker) []int {
	return hostsOf(slices.DeleteFunc(w.brokers(), func(b *broker) bool { return slices.Contains(brokers, b) })...)
}

// mendNetwork returns what ends the cuts that have just begun.
func (w *world) mendNetwork() (heal func()) {
	began, hosts := time.Now(), w.allBut()
	return func() {
		network.Heal(w.t, hosts...)
		w.audible = time.Now().Add(min(time.Since(began), silenceNoticed))
	}
}

// cut cuts a broker off from all other brokers, from one of them in one direction, or from all
// brokers and the clients.
func (w *world) cut(b *broker) (heal func()) {
	others := w.allBut(b)
	switch w.faultDice.IntN(3) {
	case 0:
		network.Cut(w.t, b.host, pick(w.faultDice, others...))
	case 1:
		network.CutClients(w.t, b.host) // the hub has the store too
		fallthrough
	default:
		network.Apart(w.t, hostsOf(b), others)
	}
	return w.mendNetwork()
}

func (w *world) failStore(*broker) (heal func()) {
	return w.breakStore(pick(w.faultDice,
		objectstest.Fault{Err: objectstest.ErrAway}, objectstest.Fault{Lose: true},
		objectstest.Fault{Delay: 4 * time.Second, Late: true}))
}

func (w *world) breakStore(f objectstest.Fault) (heal func()) {
	w.fault.brokers = nil
	w.bucket.SetFault(f)
	return func() { w.bucket.SetFaults(nil) }
}

// victims are the brokers of a site that a fault may hit.
func (w *world) victims(s *site) []*broker {
	return slices.DeleteFunc(slices.Clone(s.brokers), func(b *broker) bool {
		return !b.Running() || slices.Contains(w.spared, b)
	})
}

// planFault lets the next fault begin within some seconds.
func (w *world) planFault() {
	if len(w.required[faultsHeading]) > 0 {
		w.due = time.Now().Add(seconds(w.faultDice, 0, 6))
	}
}

// tick ends and begins the faults that are due, and watches the writers, the jobs and the messages.
func (w *world) tick() {
	if w.over() {
		panic(worldEnds{})
	}
	w.judgePulse()
	w.judgeJobs()
	w.watchMessages()
	if w.fault != nil && !w.fault.until.IsZero() && time.Now().After(w.fault.until) {
		w.heal()
	}
	if w.fault != nil || w.due.IsZero() || time.Now().Before(w.due) {
		return
	}
	w.due = time.Time{}
	names, s := w.missing()[faultsHeading], w.main
	if len(names) == 0 {
		names, s = w.required[faultsHeading], pick(w.faultDice, w.live, w.live, w.other)
	}
	name := pick(w.faultDice, names...)
	if name == powerCut {
		s = w.main // a standby may have only one broker
	}
	w.strikeBriefly(name, s)
}

func (w *world) strikeBriefly(name string, s *site) {
	all := briefFaults()
	kind, victims := all[slices.IndexFunc(all, func(f briefFault) bool { return f.name == name })], w.victims(s)
	if kind.needsRoot && !network.Joined() {
		w.leaveOut("without root", name)
	} else if len(victims) > 0 {
		b, lasts := pick(w.faultDice, victims...), seconds(w.faultDice, kind.least, kind.most)
		w.tell("FAULT %s: %s, for %s", name, b, lasts)
		if s == w.main {
			w.tally.add(faultsHeading, name, 1)
		} else {
			w.tally.add("faults at the standby", name, 1)
		}
		w.begin(kind.strike, b).until = time.Now().Add(lasts)
	}
}

func (w *world) begin(s strike, b *broker) *fault {
	w.fault = &fault{brokers: []*broker{b}}
	w.fault.heal = s(w, b)
	return w.fault
}

func (w *world) heal() {
	w.fault.heal()
	w.fault, w.healed = nil, time.Now()
	w.write("the fault ends")
}

// endFault lets the present fault, or the planned one, run its course.
func (w *world) endFault() {
	w.spared = nil
	if !w.due.IsZero() {
		w.due = time.Now()
	}
	for w.fault != nil || !w.due.IsZero() {
		w.pass(50 * time.Millisecond)
	}
}

// disturbed reports whether a fault or the machine's starvation may have delayed the brokers since
// then.
func (w *world) disturbed(since time.Time) bool {
	return w.fault != nil || w.healed.After(since) || w.audible.After(since) || w.starved(since)
}

func (w *world) suffers(b *broker) bool { return w.fault != nil && slices.Contains(w.fault.brokers, b) }

// spare keeps faults from the brokers that a step is about to stop or start.
func (w *world) spare(brokers ...*broker) {
	w.spared = brokers
	if slices.ContainsFunc(brokers, w.suffers) {
		w.heal()
		w.start(slices.DeleteFunc(slices.Clone(brokers), func(b *broker) bool { return !b.Running() })...)
	}
}

// killAtOnce follows a "done" now and then.
func (w *world) killAtOnce(s *site) {
	name := pick(w.faultDice, "kill", "kill all")
	if w.faultDice.IntN(4) == 0 && w.fault == nil && w.requires(faultsHeading, name) {
		w.strikeBriefly(name, s)
	}
}
