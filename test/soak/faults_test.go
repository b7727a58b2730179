package soak

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/test/internal/network"
)

// nemesis injects the faults, one at a time. None of them may lose an acknowledged record.
type nemesis struct {
	faultRNG *rand.Rand
	fault    *fault    // the active one
	due      time.Time // when the next one begins; zero if none is planned
	healed   time.Time
	// tcpRecoveredAt is the time by which TCP has retransmitted on every connection that a network
	// partition had stalled.
	tcpRecoveredAt time.Time
	protected      []*broker // those that the current step stops and starts
}

type fault struct {
	brokers []*broker
	until   time.Time // zero for a long fault, which its step ends
	// tolerated is set if the cluster was healthy before the fault, so that producers must keep
	// working.
	tolerated bool
	heal      func()
}

// faultFunc injects a fault into one or more brokers, and returns a function that ends it.
type faultFunc func(w *world, b *broker) (heal func())

// briefFault is a fault that can occur during any step.
type briefFault struct {
	name        string
	size        runSize
	least, most float64 // how many seconds it lasts
	inject      faultFunc
	needsRoot   bool
}

const powerLossFault = "power cut"

func briefFaults() []briefFault {
	return []briefFault{
		{"kill", short, 0, 4, (*world).kill, false},
		{"kill all", short, 0, 3, (*world).killSite, false},
		{"pause", short, 1, 6, (*world).pauseBroker, false},
		{"long absence", full, 12, 25, func(w *world, b *broker) func() {
			return pick(w.faultRNG, w.pauseBroker, w.pauseBroker, w.kill)(b)
		}, false},
		{"cut", full, 2, 8, (*world).partitionBroker, true},
		{"full disk", full, 3, 10, (*world).fillDisk, true},
		{"failing store", full, 3, 15, (*world).failStore, false},
		{powerLossFault, short, 0, 4, func(w *world, b *broker) func() {
			w.losePower(b)
			return b.StartWithoutWaiting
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
			b.StartWithoutWaiting()
		}
	}
}

func (w *world) pauseBroker(b *broker) (heal func()) {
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

// networkHealer returns a function that ends the network faults that have just begun.
func (w *world) networkHealer() (heal func()) {
	began, hosts := time.Now(), w.allBut()
	return func() {
		network.Heal(w.t, hosts...)
		w.tcpRecoveredAt = time.Now().Add(min(time.Since(began), mirrorSilenceTimeout))
	}
}

// partitionBroker isolates a broker from all other brokers, from one of them in one direction, or
// from all brokers and the clients.
func (w *world) partitionBroker(b *broker) (heal func()) {
	others := w.allBut(b)
	switch w.faultRNG.IntN(3) {
	case 0:
		network.CutOneWay(w.t, b.host, pick(w.faultRNG, others...))
	case 1:
		network.IsolateFromClients(w.t, b.host) // the object store is in the hub too
		fallthrough
	default:
		network.Partition(w.t, hostsOf(b), others)
	}
	return w.networkHealer()
}

func (w *world) failStore(*broker) (heal func()) {
	return w.breakStore(pick(w.faultRNG,
		objstoretest.Fault{Err: objstoretest.ErrUnavailable}, objstoretest.Fault{LoseResponse: true},
		objstoretest.Fault{Delay: 4 * time.Second, Late: true}))
}

func (w *world) breakStore(f objstoretest.Fault) (heal func()) {
	w.fault.brokers = nil
	w.bucket.SetFault(f)
	return func() { w.bucket.SetFaultFunc(nil) }
}

// victims are the brokers of a site that a fault may hit.
func (w *world) victims(s *site) []*broker {
	return slices.DeleteFunc(slices.Clone(s.brokers), func(b *broker) bool {
		return !b.Running() || slices.Contains(w.protected, b)
	})
}

// planFault schedules the next fault to begin within a few seconds.
func (w *world) planFault() {
	if len(w.required[faultsHeading]) > 0 {
		w.due = time.Now().Add(randomSeconds(w.faultRNG, 0, 6))
	}
}

// tick ends and begins the faults that are due, and checks the canary writes, the jobs and the
// webhook messages.
func (w *world) tick() {
	if w.stoppedEarly() {
		panic(abortWorld{})
	}
	w.checkCanary()
	w.checkJobs()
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
		names, s = w.required[faultsHeading], pick(w.faultRNG, w.live, w.live, w.other)
	}
	name := pick(w.faultRNG, names...)
	if name == powerLossFault {
		s = w.main // a standby may have only one broker
	}
	w.injectBriefFault(name, s)
}

func (w *world) injectBriefFault(name string, s *site) {
	all := briefFaults()
	kind, victims := all[slices.IndexFunc(all, func(f briefFault) bool { return f.name == name })], w.victims(s)
	if kind.needsRoot && !network.InHubNamespace() {
		w.skip("without root", name)
	} else if len(victims) > 0 {
		b, lasts := pick(w.faultRNG, victims...), randomSeconds(w.faultRNG, kind.least, kind.most)
		w.logStep("FAULT %s: %s, for %s", name, b, lasts)
		if s == w.main {
			w.tally.add(faultsHeading, name, 1)
		} else {
			w.tally.add("faults at the standby", name, 1)
		}
		w.beginFault(kind.inject, b).until = time.Now().Add(lasts)
	}
}

func (w *world) beginFault(s faultFunc, b *broker) *fault {
	w.fault = &fault{brokers: []*broker{b}}
	w.fault.heal = s(w, b)
	return w.fault
}

func (w *world) heal() {
	w.fault.heal()
	w.fault, w.healed = nil, time.Now()
	w.logDetail("the fault ends")
}

// endFault waits until the active or scheduled fault has ended.
func (w *world) endFault() {
	w.protected = nil
	if !w.due.IsZero() {
		w.due = time.Now()
	}
	for w.fault != nil || !w.due.IsZero() {
		w.sleepFor(50 * time.Millisecond)
	}
}

// disturbed reports whether a fault or the machine's starvation may have delayed the brokers since
// then.
func (w *world) disturbed(since time.Time) bool {
	return w.fault != nil || w.healed.After(since) || w.tcpRecoveredAt.After(since) || w.starved(since)
}

func (w *world) hasFault(b *broker) bool {
	return w.fault != nil && slices.Contains(w.fault.brokers, b)
}

// protect prevents faults on the brokers that a step is about to stop or start.
func (w *world) protect(brokers ...*broker) {
	w.protected = brokers
	if slices.ContainsFunc(brokers, w.hasFault) {
		w.heal()
		w.start(slices.DeleteFunc(slices.Clone(brokers), func(b *broker) bool { return !b.Running() })...)
	}
}

// maybeKillNow sometimes kills one or all brokers of a site, right after a command has reported
// success.
func (w *world) maybeKillNow(s *site) {
	name := pick(w.faultRNG, "kill", "kill all")
	if w.faultRNG.IntN(4) == 0 && w.fault == nil && w.requires(faultsHeading, name) {
		w.injectBriefFault(name, s)
	}
}
