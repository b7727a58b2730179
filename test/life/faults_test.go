package life

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/archive/objects/objectstest"
	"github.com/karstlog/karst/test/internal/network"
)

const (
	diskBytes = 512 << 20
	// listingTime is how long the cluster may take to notice a lost object.
	listingTime = 8 * time.Second
)

// nemesis brings the faults, one at a time. None of them may lose an acknowledged record.
type nemesis struct {
	faultDice   *rand.Rand
	kinds       []faultKind // that are left of the present round through all kinds
	fault       *fault      // that lasts
	due         time.Time   // when the next one begins; zero if none is planned
	healed      time.Time
	objectsLost time.Time
	spared      []*broker // that the present step stops and starts
}

type fault struct {
	brokers []*broker
	until   time.Time
	heal    func()
}

// faultKind is a way to hurt a broker. strike returns how that ends.
type faultKind struct {
	name        string
	least, most float64 // how many seconds it lasts
	needsRoot   bool
	strike      func(w *world, b *broker) (heal func())
}

// faultKinds can come during any step.
func faultKinds() []faultKind {
	return []faultKind{
		{"kill", 0, 4, false, (*world).kill},
		{"kill all", 0, 3, false, (*world).killSite},
		{"pause", 1, 6, false, (*world).pause},
		{"long absence", 12, 25, false, func(w *world, b *broker) func() {
			return pick(w.faultDice, w.pause, w.pause, w.kill)(b)
		}},
		{"cut", 2, 12, true, (*world).cut},
		{"full disk", 3, 10, true, (*world).fillDisk},
		{"failing store", 3, 15, false, (*world).failStore},
	}
}

func (w *world) kill(b *broker) (heal func()) {
	b.Kill()
	return b.Launch
}

func (w *world) killSite(b *broker) (heal func()) {
	var heals []func()
	w.fault.brokers = w.victims(b.site)
	for _, b := range w.fault.brokers {
		heals = append(heals, w.kill(b))
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

func (w *world) pause(b *broker) (heal func()) {
	b.Signal(syscall.SIGSTOP)
	return func() { b.Signal(syscall.SIGCONT) }
}

// cut cuts a broker off from all other brokers, from one of them in one direction, or from all
// brokers and the clients.
func (w *world) cut(b *broker) (heal func()) {
	var others []int
	for _, o := range w.brokers() {
		if o != b {
			others = append(others, o.host)
		}
	}
	switch w.faultDice.IntN(3) {
	case 0:
		network.Cut(w.t, b.host, pick(w.faultDice, others...))
	case 1:
		w.explain(storeFails) // the hub has the store too
		network.CutClients(w.t, b.host)
		fallthrough
	default:
		network.Apart(w.t, []int{b.host}, others)
	}
	return func() { network.Heal(w.t) }
}

// fillDisk takes all the free space, as a runaway log file does.
func (w *world) fillDisk(b *broker) (heal func()) {
	w.explain(diskFull)
	// The forecast of a full disk waits a minute before it fires, and then still sees this one.
	w.explanations = append(w.explanations, explanation{diskFills, time.Now(), time.Now().Add(90 * time.Second)})
	filler, err := os.Create(filepath.Join(b.disk, "filler"))
	w.check(err)
	for size, more := int64(0), int64(diskBytes); more >= 4096; more /= 2 {
		if syscall.Fallocate(int(filler.Fd()), 0, size, more) == nil {
			size += more
		}
	}
	w.check(filler.Close())
	return func() {
		w.check(os.Remove(filler.Name()))
		if !b.Running() { // it may end when its metadata log cannot grow
			b.Launch()
		}
	}
}

func (w *world) failStore(*broker) (heal func()) {
	w.explain(storeFails)
	w.fault.brokers = nil
	w.bucket.SetFault(pick(w.faultDice,
		objectstest.Fault{Err: objectstest.ErrAway}, objectstest.Fault{Lose: true},
		objectstest.Fault{Delay: 4 * time.Second, Late: true}))
	return func() { w.bucket.SetFaults(nil) }
}

// victims are the brokers of a site that a fault may hit.
func (w *world) victims(s *site) []*broker {
	return slices.DeleteFunc(slices.Clone(s.brokers), func(b *broker) bool {
		return !b.Running() || slices.Contains(w.spared, b)
	})
}

// planFault lets the next fault begin within some seconds.
func (w *world) planFault(within float64) { w.due = time.Now().Add(seconds(w.faultDice, 0, within)) }

// tick ends and begins the faults that are due.
func (w *world) tick() {
	if w.fault != nil && time.Now().After(w.fault.until) {
		w.heal()
	}
	if w.fault != nil || w.due.IsZero() || time.Now().Before(w.due) {
		return
	}
	victims := w.victims(pick(w.faultDice, w.live, w.live, w.live, w.other))
	if len(victims) == 0 {
		return
	}
	w.due = time.Time{}
	kind, b := deal(w.faultDice, &w.kinds, faultKinds), pick(w.faultDice, victims...)
	if kind.needsRoot && !network.Joined() {
		w.tally.add("left out without root", kind.name, 1)
		return
	}
	w.strike(kind, b)
}

func (w *world) strike(kind faultKind, b *broker) {
	lasts := seconds(w.faultDice, kind.least, kind.most)
	w.tell("FAULT %s: %s, for %s", kind.name, b, lasts)
	w.tally.add("faults", kind.name, 1)
	w.fault = &fault{brokers: []*broker{b}, until: time.Now().Add(lasts)}
	w.fault.heal = kind.strike(w, b)
	if len(w.fault.brokers) > 0 {
		w.explain(brokerAway)
	}
}

func (w *world) heal() {
	w.fault.heal()
	w.fault, w.healed = nil, time.Now()
	w.write("the fault ends")
}

// endFault lets the present fault run its course, and drops a planned one. If the live site calls
// itself healthy meanwhile, it must be usable.
func (w *world) endFault() {
	w.due, w.spared = time.Time{}, nil
	if f := w.fault; f != nil && time.Until(f.until) > 5*time.Second {
		w.pass(3 * time.Second) // the cluster cannot know of a fault at once
		if _, err := w.examine(w.live); err == nil && w.fault != nil {
			until := f.until
			f.until = time.Now().Add(patience)
			w.demandUsable()
			f.until = until
		}
	}
	if w.fault != nil {
		w.pass(time.Until(w.fault.until))
	}
	if w.fault != nil {
		w.heal()
	}
}

func (w *world) suffers(b *broker) bool { return w.fault != nil && slices.Contains(w.fault.brokers, b) }

// spare keeps faults from the brokers that a step is about to stop or start.
func (w *world) spare(brokers ...*broker) {
	if slices.ContainsFunc(brokers, w.suffers) {
		w.heal()
		w.start(slices.DeleteFunc(slices.Clone(brokers), func(b *broker) bool { return !b.Running() })...)
	}
	w.spared = brokers
}

// killAtOnce follows a "done" now and then.
func (w *world) killAtOnce(s *site) {
	if victims := w.victims(s); w.faultDice.IntN(3) == 0 && w.fault == nil && len(victims) > 0 {
		w.strike(faultKinds()[w.faultDice.IntN(2)], pick(w.faultDice, victims...))
	}
}

// loseDisk comes only between steps, because a second fault could then lose records.
func (w *world) loseDisk() bool {
	if w.main.lost {
		return false
	}
	w.due = time.Time{}
	w.endFault()
	w.makeHealthy(w.main)
	b := pick(w.faultDice, w.main.brokers...)
	w.tell("FAULT lost disk: %s", b)
	w.explain(brokerAway, diskFills)
	b.Kill()
	w.check(os.RemoveAll(b.Data))
	w.setFlags(b)
	w.start(b)
	return true
}

// loseObject comes only between steps, because no backup is good for a loss that follows it.
func (w *world) loseObject() bool {
	if w.live != w.main {
		return false
	}
	var names []string
	for _, o := range w.listStore() {
		if strings.HasSuffix(o.Name, ".piece") || strings.HasSuffix(o.Name, ".catalog") {
			names = append(names, o.Name)
		}
	}
	if len(names) == 0 {
		return false
	}
	slices.Sort(names)
	for range 3 { // many are needed only by old backups
		name := pick(w.faultDice, names...)
		w.tell("FAULT lost object: %s", name)
		w.check(w.objects.Delete(context.Background(), name))
	}
	w.explain(objectLost)
	w.objectsLost = time.Now()
	w.pass(listingTime)
	return true
}

func (w *world) listStore() (all []objects.Object) {
	w.check(w.objects.List(context.Background(), "", func(o objects.Object) error {
		all = append(all, o)
		return nil
	}))
	return all
}

// deal takes a card from a shuffled deck, so that all come before one comes again.
func deal[T any](dice *rand.Rand, deck *[]T, all func() []T) (card T) {
	if len(*deck) == 0 {
		*deck = all()
		dice.Shuffle(len(*deck), func(i, j int) { (*deck)[i], (*deck)[j] = (*deck)[j], (*deck)[i] })
	}
	card, *deck = (*deck)[0], (*deck)[1:]
	return card
}
