package life

import (
	"os"
	"path/filepath"
	"slices"
	"time"
)

// These steps begin with a healthy site, because a second fault could lose records.

func (w *world) loseDisk() {
	w.makeHealthy(w.main)
	b := pick(w.faultDice, w.main.brokers...)
	w.tell("FAULT lost disk: %s", b)
	b.Kill()
	w.check(os.RemoveAll(b.Data))
	w.setFlags(b)
	w.start(b)
}

// snapshot copies the data of a broker while it is stopped, and lets the copy age. It returns what
// puts the copy back.
func (w *world) snapshot(b *broker) (putBack func()) {
	older := filepath.Join(b.machine, "older")
	w.makeHealthy(w.main)
	w.stop(b)
	w.shell(`cp -a "$1" "$2"`, b.Data, older)
	w.start(b)
	w.makeHealthy(w.main)
	w.writeNotes(20)
	return func() {
		w.tell("FAULT older disk: %s", b)
		w.shell(`rm -r "$1"; mv "$2" "$1"; sync -f "$1"`, b.Data, older) // or a later power cut would damage it
	}
}

func (w *world) ageDisk() {
	b := pick(w.faultDice, w.main.brokers...)
	putBack := w.snapshot(b)
	b.Kill()
	putBack()
	w.start(b)
}

// maintain stops the whole site, one broker after the other. Voters go last, so the last one is
// left alone in each ISR that allows it. That one comes back older, and so starts last.
func (w *world) maintain() {
	w.makeHealthy(w.main)
	type server struct {
		Broker int
		Role   string
	}
	servers := decode[[]server](w, w.kctl(w.main, "cluster", "raft", "list", "-o", "json"))
	var voters, others []*broker
	for _, b := range w.main.brokers {
		if slices.ContainsFunc(servers, func(s server) bool { return s.Broker == b.id && s.Role != "nonvoter" }) {
			voters = append(voters, b)
		} else {
			others = append(others, b)
		}
	}
	order, last := append(others, voters[:len(voters)-1]...), voters[len(voters)-1]
	putBack := w.snapshot(last)
	w.stopApps()
	w.makeHealthy(w.main)
	for _, b := range append(order, last) {
		w.stop(b)
	}
	putBack()
	w.suspectingLoss(func() {
		w.launch(order...)
		w.until(recovers, func() error { return w.run(w.main, "cluster", "raft", "list").err() })
		w.start(w.main.brokers...)
	})
}

// blackOut cuts the power of all machines. Without fsync the last second may be lost, so the
// applications then end a while before. The notes always have fsync.
func (w *world) blackOut() {
	w.makeHealthy(w.main)
	if !w.synced {
		w.stopApps()
		w.pass(3 * time.Second)
	}
	w.writeNotes(20)
	w.suspectingLoss(func() {
		w.tell("FAULT power cut of all")
		w.begin(func(w *world, _ *broker) func() {
			w.cutPower(w.main.brokers...)
			return func() { w.launch(w.main.brokers...) }
		}, nil)
		w.heal()
		w.start(w.main.brokers...)
	})
}

// suspectingLoss runs something after which the cluster cannot know whether it has lost records.
// It may say so, until the operator has followed its advice. The ledger still gives up nothing.
func (w *world) suspectingLoss(do func()) {
	w.suspicions = append(w.suspicions, interval{time.Now(), time.Now().Add(time.Hour)})
	do()
	w.makeHealthy(w.main)
	w.suspicions[len(w.suspicions)-1].to = time.Now()
}
