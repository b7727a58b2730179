package soak

import "cmp"

// upgrade performs a rolling upgrade of both sites, rolls them back, and upgrades them again. It
// injects no faults, because brokers of the previous release would show their own defects.
func (w *world) upgrade() {
	previous := w.binary
	w.retryUntil(invBoundedGrowth, func() error {
		w.countPeriodicEvents()
		return errorUnless(w.occurred(eventsHeading, "an upload"), "the previous release has uploaded no segment")
	})
	for _, binary := range []string{w.binaryUnderTest, previous} {
		w.binary = binary
		for _, b := range w.brokers() {
			w.restartBroker(b)
			w.awaitLoad()
			w.awaitCleanDoctor(b.site)
		}
		w.checkLiveSite(invDurability)
		w.catchUp()
	}
	w.binary = w.binaryUnderTest
	w.rollingRestart(w.main)
	w.rollingRestart(w.standby)
}

// awaitLoad waits until a producer, the transactional applications and the share group have made
// progress.
func (w *world) awaitLoad() {
	before := map[string]int{}
	for _, name := range []string{"shop", "bank", "copier", shareGroup} {
		before[name] = w.tally.count(workHeading, name)
	}
	for name, n := range before {
		w.retryUntil(invUsability, func() error { return errorUnless(w.tally.count(workHeading, name) > n, "%s is stalled", name) })
	}
}

// awaitCleanDoctor waits until doctor reports only what the applications cause on purpose. Unlike
// makeHealthy, it applies no fixes.
func (w *world) awaitCleanDoctor(s *site) {
	w.retryUntil(invAlarms, func() error {
		open, err := w.runDoctor(s)
		return cmp.Or(err, errorUnless(len(open) == 0, "doctor on %s keeps finding %+v", s.name, open))
	})
}
