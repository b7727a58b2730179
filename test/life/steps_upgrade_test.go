package life

import "cmp"

// upgrade performs a rolling upgrade of both sites, rolls them back, and upgrades them again. It
// injects no faults, because brokers of the previous release would show their own defects.
func (w *world) upgrade() {
	previous := w.binary
	w.until(bounded, func() error {
		w.countPeriods()
		return unless(w.occurred(periodsHeading, "an upload"), "the previous release has uploaded no segment")
	})
	for _, binary := range []string{w.subject, previous} {
		w.binary = binary
		for _, b := range w.brokers() {
			w.restartBroker(b)
			w.awaitLoad()
			w.awaitCleanDoctor(b.site)
		}
		w.judgeLiveSite(keeps)
		w.catchUp()
	}
	w.binary = w.subject
	w.roll(w.main)
	w.roll(w.standby)
}

// awaitLoad waits until a producer, the transactional applications and the share group have made
// progress.
func (w *world) awaitLoad() {
	before := map[string]int{}
	for _, name := range []string{"shop", "bank", "copier", shareGroup} {
		before[name] = w.tally.count(workHeading, name)
	}
	for name, n := range before {
		w.until(usable, func() error { return unless(w.tally.count(workHeading, name) > n, "%s is stalled", name) })
	}
}

// awaitCleanDoctor waits until doctor reports only what the applications cause on purpose. Unlike
// makeHealthy, it applies no fixes.
func (w *world) awaitCleanDoctor(s *site) {
	w.until(alarms, func() error {
		open, err := w.examine(s)
		return cmp.Or(err, unless(len(open) == 0, "doctor on %s keeps finding %+v", s.name, open))
	})
}
