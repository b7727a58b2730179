package life

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// This file lists all that a life can require, and counts what has occurred.

const (
	stepsHeading, faultsHeading, periodsHeading = "steps", "faults during steps", "periods"
	setUpHeading, finaleHeading                 = "at the start", "at the end"
	workHeading                                 = "acknowledged"
)

// roundHeadings are those for which a life goes on.
var roundHeadings = []string{stepsHeading, faultsHeading, periodsHeading, workHeading}

// size is the smallest life that requires something.
type size int

const (
	full size = iota
	short
)

// step is something that the operator does, mostly one of the manual's procedures.
type step struct {
	name string
	size size
	when func(*world) bool // nil for always
	take func(*world)
	// alone keeps faults away, because the step has its own, and two at once could lose records.
	alone     bool
	needsRoot bool
}

func (s step) applies(w *world) bool { return s.when == nil || s.when(w) }

func atMain(w *world) bool     { return w.live == w.main }
func isMirrored(w *world) bool { return w.mirrored }

// chores take a moment.
func chores() []step {
	hasGroup := func(w *world) bool { return len(w.settledGroups()) > 0 }
	return []step{
		{name: "trim", size: short, take: (*world).trim},
		{name: "change a policy", size: short, take: (*world).changePolicy},
		{name: "delete a group", size: short, when: hasGroup, take: (*world).deleteGroup},
		{name: "rewind a group", size: short, when: hasGroup, take: (*world).rewindGroup},
		{name: "grant", size: short, when: canToggle(granted), take: toggle(granted)},
		{name: "revoke", size: short, when: canToggle(""), take: toggle("")},
		{name: "search by time", size: short, take: (*world).searchByTime},
		{name: "use tokens", take: (*world).useTokens},
	}
}

func procedures() []step {
	hasBrokers := func(n int) func(*world) bool {
		return func(w *world) bool { return atMain(w) && len(w.main.brokers) == n }
	}
	return slices.Concat(trials(), returns(), []step{
		{name: "restart", take: (*world).restart},
		{name: "add a broker", when: hasBrokers(len(mainRacks)), take: (*world).addBroker},
		{name: "remove a broker", when: hasBrokers(len(mainRacks) + 1), take: (*world).removeBroker},
		{name: "drain a broker", size: short, when: atMain, take: (*world).drainBroker},
		{name: "hand over leaderships", size: short, when: atMain, take: (*world).handOver, alone: true},
		{name: "rotate the authority", take: (*world).rotateAuthority},
		{name: "rotate the gossip key", take: (*world).rotateGossipKey},
		{name: "fill the metadata log", take: (*world).fillMetadataLog},
		{name: "churn clients", take: (*world).churn, alone: true},
		{name: "create a topic again", take: (*world).recreate},

		{name: "restore a deleted topic", when: atMain, take: (*world).restoreDeleted},
		{name: "restore a topic beside itself", when: atMain, take: (*world).restoreBeside},
		{name: "restore a new backup", size: short, when: atMain, take: (*world).drillNewBackup},
		{name: "restore a good backup after a loss", when: atMain, take: (*world).loseObjects, alone: true},

		{name: "a disk comes back empty", when: atMain, take: (*world).loseDisk, alone: true},
		{name: "a broker lacks its settings", when: atMain, take: (*world).forgetSettings, alone: true},
		{name: "a disk comes back older", when: atMain, take: (*world).ageDisk, alone: true},
		{name: "maintenance ends with an older disk", when: atMain, take: (*world).maintain, alone: true},
		{name: "the site loses power", when: atMain, take: (*world).blackOut, alone: true, needsRoot: true},
		{name: "an address changes", when: atMain, take: (*world).changeAddress, alone: true, needsRoot: true},

		{name: "pause the mirror", size: short, when: isMirrored, take: (*world).pauseMirror, alone: true},
		{name: "throttle the mirror", when: isMirrored, take: (*world).throttleMirror, alone: true},
	}, moves())
}

// moves take the applications to the other site.
func moves() []step {
	return []step{
		{name: "fail over", size: short, when: isMirrored, take: (*world).failOver},
		{name: "cut over", when: func(w *world) bool { return w.mirrored && atMain(w) }, take: (*world).cutOver},
	}
}

// returns lead back to a live main site with a standby.
func returns() []step {
	return []step{
		{name: "mirror again", size: short, when: func(w *world) bool { return !w.mirrored }, take: (*world).mirrorAgain},
		{name: "return", size: short, when: func(w *world) bool { return w.mirrored && !atMain(w) }, take: (*world).cutOver},
	}
}

var upgrade = step{name: "upgrade", take: (*world).upgrade}

// finale is how a life ends, in this order.
func finale() []step {
	return []step{
		{name: "all alarms end", size: short, take: (*world).calmDown},
		{name: refusalIsTold, size: short, take: (*world).awaitRefusalsEnd},
		{name: "the applications finish", size: short, take: (*world).drain},
		{name: "little is left", take: (*world).judgeGrowth},
	}
}

// periods are what the brokers do as time passes.
var periods = map[string]size{
	"a segment rolls": short, "retention": short, "compaction": short, "an upload": short, "a backup": short,
	"a tombstone goes": short, "a backup goes": full, "garbage collection deletes an object": full,
	"a snapshot of Raft": full, "a copy follows a trim": full, "an offset expires": full, "a token expires": full,
	"a producer expires": full, "a transactional id expires": full,
}

// work is what must have succeeded, because an application only begins again after an error.
var work = []string{
	"shop", "sensors", "loader", "bank", "copier", "browser", "classic commits", "consumer commits",
	deployments, portChecks, shareGroup,
}

// list has names by their headings.
type list map[string][]string

func (l list) String() string {
	var text strings.Builder
	for _, heading := range slices.Sorted(maps.Keys(l)) {
		fmt.Fprintf(&text, "\n%s: %s", heading, strings.Join(slices.Sorted(slices.Values(l[heading])), "; "))
	}
	return text.String()
}

// plan is what a life requires, and what has occurred. It takes no other steps or faults.
type plan struct {
	required list
	tally    *tally
	excused  list // the required names that are left out, by the reason
}

// newPlan takes names with commas between them. "full" and "short" stand for many.
func newPlan(requirements string) (*plan, error) {
	p := &plan{list{}, &tally{counts: map[string]map[string]int{}, seen: map[string]bool{}}, list{}}
	named, known := strings.Split(requirements, ","), []string{"full", "short"}
	offer := func(heading, name string, s size) {
		known = append(known, name)
		if slices.Contains(named, name) || slices.Contains(named, "full") || slices.Contains(named, "short") && s == short {
			p.required[heading] = append(p.required[heading], name)
		}
	}
	for heading, steps := range map[string][]step{
		stepsHeading: append(chores(), procedures()...), setUpHeading: {upgrade}, finaleHeading: finale(),
	} {
		for _, s := range steps {
			offer(heading, s.name, s.size)
		}
	}
	for _, kind := range briefFaults() {
		offer(faultsHeading, kind.name, kind.size)
	}
	for name, s := range periods {
		offer(periodsHeading, name, s)
	}
	for _, name := range work {
		offer(workHeading, name, short)
	}
	for _, name := range named {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("a life has no %q; test/life/plan_test.go lists the names", name)
		}
	}
	return p, nil
}

func (p *plan) requires(heading, name string) bool { return slices.Contains(p.required[heading], name) }

func (p *plan) leaveOut(reason, name string) {
	if !slices.Contains(p.excused[reason], name) {
		p.excused[reason] = append(p.excused[reason], name)
		p.tally.add("left out "+reason, name, 1)
	}
}

// leftOut says what the machine's lack of root or of a program has kept from the life.
func (p *plan) leftOut() string {
	lacking := maps.Clone(p.excused)
	maps.DeleteFunc(lacking, func(reason string, _ []string) bool { return !strings.HasPrefix(reason, "without") })
	return lacking.String()
}

// occurred also holds for what is left out.
func (p *plan) occurred(heading, name string) bool {
	for _, names := range p.excused {
		if slices.Contains(names, name) {
			return true
		}
	}
	return p.tally.count(heading, name) > 0
}

// missing lists what has not occurred under some headings, or under all.
func (p *plan) missing(headings ...string) list {
	missing := list{}
	for heading, names := range p.required {
		for _, name := range names {
			if (len(headings) == 0 || slices.Contains(headings, heading)) && !p.occurred(heading, name) {
				missing[heading] = append(missing[heading], name)
			}
		}
	}
	return missing
}

// tally counts what has occurred. Applications count too.
type tally struct {
	mu     sync.Mutex
	counts map[string]map[string]int // by heading and name
	seen   map[string]bool
}

func (t *tally) add(heading, name string, n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts[heading] == nil {
		t.counts[heading] = map[string]int{}
	}
	t.counts[heading][name] += n
}

func (t *tally) count(heading, name string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts[heading][name]
}

// period counts an occurrence of a period, unless it has been counted under that key.
func (w *world) period(name string, key ...any) {
	id := fmt.Sprint(w.seed, name, key)
	w.tally.mu.Lock()
	seen := w.tally.seen[id]
	w.tally.seen[id] = true
	w.tally.mu.Unlock()
	if !seen {
		w.tally.add(periodsHeading, name, 1)
	}
}

func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := list{}
	for heading, counts := range t.counts {
		for name, n := range counts {
			all[heading] = append(all[heading], fmt.Sprint(name, " ", n))
		}
	}
	return all.String()
}
