package soak

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/test/internal/network"
)

// maxStall is the manual's 10 s for the worst fault, plus the same for the clients' own timeouts.
// `make zones` checks each fault against its exact target.
const maxStall = 20 * time.Second

// longFaults returns the steps that inject one fault into the healthy main site. The fault lasts
// until the test has checked that producers keep working, that doctor reports the fault, and that
// the reported health is accurate.
func longFaults() []step {
	const tolerated, needsRoot = true, true
	longFault := func(name string, s runSize, inject faultFunc, tolerated, needsRoot bool) step {
		take := func(w *world) { w.runLongFault(name, inject, tolerated) }
		return step{name: name, size: s, when: atMain, perform: take, withoutFaults: true, needsRoot: needsRoot}
	}
	return []step{
		longFault("the largest zone is lost", short, (*world).killLargestZone, tolerated, !needsRoot),
		longFault("two zones are lost", short, (*world).killOtherZones, !tolerated, !needsRoot),
		longFault("a zone falls silent", full, (*world).silenceZone, tolerated, needsRoot),
		longFault("a link is cut", full, (*world).cutLink, tolerated, needsRoot),
		longFault("a port is closed", full, (*world).closePort, tolerated, needsRoot),
		longFault("a disk is full", full, (*world).fillDisk, tolerated, needsRoot),
		longFault("the store is away", full, func(w *world, _ *broker) func() {
			return w.breakStore(objstoretest.Fault{Err: objstoretest.ErrUnavailable})
		}, tolerated, !needsRoot),
	}
}

func (w *world) runLongFault(name string, inject faultFunc, tolerated bool) {
	w.makeHealthy(w.main)
	f := w.beginFault(inject, pick(w.faultRNG, w.main.brokers...))
	w.logStep("FAULT %s: %v", name, f.brokers)
	f.tolerated = tolerated
	began := time.Now()
	if tolerated {
		if err := w.retryFor(maxStall, func() error { return w.probe(w.main) }); err != nil {
			w.reportTimeout(invAvailability, name, fmt.Errorf("a new client still fails after %s: %w", maxStall, err))
		}
		w.tally.add("seconds until a new client has done its work", name, int(time.Since(began).Seconds()))
	}
	if err := w.retryFor(recoveryTimeout, func() error { return w.requireFinding(f.brokers) }); err != nil {
		w.reportTimeout(invAlarms, name, err)
	}
	if w.runKctl(w.main, "cluster", "health").status == 0 {
		w.requireUsable()
	}
	if len(f.brokers) > 0 && !f.brokers[0].Running() {
		w.requireHealthWaits(f.brokers[0])
	}
	w.heal()
}

// requireFinding returns an error unless a warning or a critical finding names one of the brokers
// or its rack. Without brokers, the subject is the object store.
func (w *world) requireFinding(brokers []*broker) error {
	subjects := []string{"store"}
	if len(brokers) > 0 {
		subjects = nil
	}
	for _, b := range brokers {
		subjects = append(subjects, b.rack, fmt.Sprintf(`brokers? (\d+,? (and )?)*%d`, b.id))
	}
	subject := regexp.MustCompile(`\b(` + strings.Join(subjects, "|") + `)\b`)
	open, err := w.runDoctor(w.main)
	for _, f := range open {
		if subject.MatchString(f.Subject + "; " + f.Evidence + "; " + f.Fix) {
			w.logStep("main: doctor finds %s: %s", f.ID, f.Subject)
			return nil
		}
	}
	return cmp.Or(err, fmt.Errorf("no finding names a long fault of %s: %+v", subject, open))
}

// zone lists the brokers in the same rack as b.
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
	network.Partition(w.t, hostsOf(b.zone()...), w.allBut(b.zone()...))
	network.IsolateFromClients(w.t, hostsOf(b.zone()...)...)
	return w.networkHealer()
}

// cutLink cuts two zones off from each other, while both reach the third.
func (w *world) cutLink(b *broker) (heal func()) {
	far := pick(w.faultRNG, b.otherZones()...).zone()
	w.fault.brokers = append(b.zone(), far...)
	network.Partition(w.t, hostsOf(b.zone()...), hostsOf(far...))
	return w.networkHealer()
}

// closePort drops the packets to a broker's cluster port, like a wrong firewall rule.
func (w *world) closePort(b *broker) (heal func()) {
	network.DropPort(9093).ApplyOneWay(w.t, w.allBut(b), hostsOf(b))
	return w.networkHealer()
}

// changeAddress starts a broker on another machine with its old disk. The old address stays silent,
// so that no peer gets a reset.
func (w *world) changeAddress() {
	w.makeHealthy(w.main)
	b := w.pickNonSeedBroker()
	w.logStep("FAULT %s comes back at another address", b)
	network.Partition(w.t, hostsOf(b), w.allBut(b))
	network.IsolateFromClients(w.t, b.host)
	b.Kill()
	w.discardCertificates(b)
	b.host = network.AddHost(w.t)
	b.MoveToHost(network.BrokerOptionsForHost(b.host).Namespace, network.BrokerOptionsForHost(b.host).Host)
	w.issueCertificates(b)
	w.setFlags(b)
	w.start(b)
	w.tcpRecoveredAt = time.Now().Add(mirrorSilenceTimeout)
}

// checkCanary checks that no writer of the canary application stalls for longer than maxStall. A
// fault that began in the middle of a step exempts them while it lasts, because it may be a second
// concurrent failure.
func (w *world) checkCanary() {
	if w.canary == nil || w.canary.stop == nil || w.live.lost || w.fault != nil && !w.fault.tolerated {
		w.stallClockStart = time.Now()
	}
	w.Lock()
	oldest := slices.MinFunc(w.canaryWrites[:], time.Time.Compare)
	p := slices.Index(w.canaryWrites[:], oldest)
	w.Unlock()
	if min(time.Since(oldest), time.Since(w.stallClockStart)) > maxStall {
		w.stallClockStart = time.Now()
		w.reportTimeout(invAvailability, w.live.name, fmt.Errorf("no write to %s-%d succeeds for %s", probeTopic, p, maxStall))
	}
}
