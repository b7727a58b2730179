package life

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/archive/objects/objectstest"
	"github.com/karstlog/karst/test/internal/network"
)

// longestStall is the manual's 10 s for the worst fault, and as much again for the clients' own
// timeouts. `make zones` holds each fault to its exact aim.
const longestStall = 20 * time.Second

// A trial gives the healthy main site one fault, and holds it until the cluster has shown that
// writers go on, that doctor names the fault, and that its word on health is true.
func trials() []step {
	const tolerated, needsRoot = true, true
	trial := func(name string, s size, hurt strike, tolerated, needsRoot bool) step {
		take := func(w *world) { w.try(name, hurt, tolerated) }
		return step{name: name, size: s, when: atMain, take: take, alone: true, needsRoot: needsRoot}
	}
	return []step{
		trial("the largest zone is lost", short, (*world).killLargestZone, tolerated, !needsRoot),
		trial("two zones are lost", short, (*world).killOtherZones, !tolerated, !needsRoot),
		trial("a zone falls silent", full, (*world).silenceZone, tolerated, needsRoot),
		trial("a link is cut", full, (*world).cutLink, tolerated, needsRoot),
		trial("a port is closed", full, (*world).closePort, tolerated, needsRoot),
		trial("a disk is full", full, (*world).fillDisk, tolerated, needsRoot),
		trial("the store is away", full, func(w *world, _ *broker) func() {
			return w.breakStore(objectstest.Fault{Err: objectstest.ErrAway})
		}, tolerated, !needsRoot),
	}
}

func (w *world) try(name string, hurt strike, tolerated bool) {
	w.makeHealthy(w.main)
	f := w.begin(hurt, pick(w.faultDice, w.main.brokers...))
	w.tell("FAULT %s: %v", name, f.brokers)
	f.tolerated = tolerated
	began := time.Now()
	if tolerated {
		if err := w.within(longestStall, func() error { return w.probe(w.main) }); err != nil {
			w.tooLate(flows, name, fmt.Errorf("a new client still fails after %s: %w", longestStall, err))
		}
		w.tally.add("seconds until a new client has done its work", name, int(time.Since(began).Seconds()))
	}
	if err := w.within(patience, func() error { return w.demandNamed(f.brokers) }); err != nil {
		w.tooLate(alarms, name, err)
	}
	if w.run(w.main, "cluster", "health").status == 0 {
		w.demandUsable()
	}
	if len(f.brokers) > 0 && !f.brokers[0].Running() {
		w.demandWaiting(f.brokers[0])
	}
	w.heal()
}

// demandNamed fails unless a warning or a critical finding names one of the brokers or its rack.
// Without brokers, the subject is the object store.
func (w *world) demandNamed(brokers []*broker) error {
	subjects := []string{"store"}
	if len(brokers) > 0 {
		subjects = nil
	}
	for _, b := range brokers {
		subjects = append(subjects, b.rack, fmt.Sprintf(`brokers? (\d+,? (and )?)*%d`, b.id))
	}
	subject := regexp.MustCompile(`\b(` + strings.Join(subjects, "|") + `)\b`)
	open, err := w.examine(w.main)
	for _, f := range open {
		if subject.MatchString(f.Subject + "; " + f.Evidence + "; " + f.Fix) {
			w.tell("main: doctor finds %s: %s", f.ID, f.Subject)
			return nil
		}
	}
	return cmp.Or(err, fmt.Errorf("no finding names a long fault of %s: %+v", subject, open))
}

// zone lists the brokers in the rack of one.
func (b *broker) zone() []*broker {
	return slices.DeleteFunc(slices.Clone(b.site.brokers), func(o *broker) bool { return o.rack != b.rack })
}

func (b *broker) otherZones() []*broker {
	return slices.DeleteFunc(slices.Clone(b.site.brokers), func(o *broker) bool { return o.rack == b.rack })
}

func (w *world) killLargestZone(*broker) (heal func()) {
	b := slices.MaxFunc(w.main.brokers, func(a, b *broker) int { return len(a.zone()) - len(b.zone()) })
	return w.killAll(b.zone()...)
}

func (w *world) killOtherZones(b *broker) (heal func()) { return w.killAll(b.otherZones()...) }

func (w *world) silenceZone(b *broker) (heal func()) {
	w.fault.brokers = b.zone()
	network.Apart(w.t, hostsOf(b.zone()...), w.allBut(b.zone()...))
	network.CutClients(w.t, hostsOf(b.zone()...)...)
	return w.mendNetwork()
}

// cutLink cuts two zones off from each other, while both reach the third.
func (w *world) cutLink(b *broker) (heal func()) {
	far := pick(w.faultDice, b.otherZones()...).zone()
	w.fault.brokers = append(b.zone(), far...)
	network.Apart(w.t, hostsOf(b.zone()...), hostsOf(far...))
	return w.mendNetwork()
}

// closePort drops what goes to a broker's cluster port, as a wrong firewall rule does.
func (w *world) closePort(b *broker) (heal func()) {
	network.DropPort(9093).OneWay(w.t, w.allBut(b), hostsOf(b))
	return w.mendNetwork()
}

// changeAddress starts a broker on another machine with its old disk. The old address stays silent,
// so that no peer gets a reset.
func (w *world) changeAddress() {
	w.makeHealthy(w.main)
	b := w.spareBroker()
	w.tell("FAULT %s comes back at another address", b)
	network.Apart(w.t, hostsOf(b), w.allBut(b))
	network.CutClients(w.t, b.host)
	b.Kill()
	w.discardCertificates(b)
	b.host = network.Add(w.t)
	b.MoveTo(network.On(b.host).Namespace, network.On(b.host).Host)
	w.secure(b)
	w.setFlags(b)
	w.start(b)
	w.audible = time.Now().Add(silenceNoticed)
}

// judgePulse holds the writers of the application "pulse" to their longest stall. A fault that came
// in the middle of a step excuses them while it lasts, because it may be the second at once.
func (w *world) judgePulse() {
	if w.pulse == nil || w.pulse.stop == nil || w.live.lost || w.fault != nil && !w.fault.tolerated {
		w.stallsFrom = time.Now()
	}
	w.Lock()
	oldest := slices.MinFunc(w.beats[:], time.Time.Compare)
	p := slices.Index(w.beats[:], oldest)
	w.Unlock()
	if min(time.Since(oldest), time.Since(w.stallsFrom)) > longestStall {
		w.stallsFrom = time.Now()
		w.tooLate(flows, w.live.name, fmt.Errorf("no write to %s-%d succeeds for %s", probeTopic, p, longestStall))
	}
}
