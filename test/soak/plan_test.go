package soak

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// This file lists everything that a run can require, and counts what has occurred.

const (
	stepsHeading, faultsHeading, eventsHeading = "steps", "faults during steps", "periods"
	setUpHeading, finalHeading                 = "at the start", "at the end"
	workHeading                                = "acknowledged"
)

// roundHeadings are the headings whose missing requirements cause another round.
var roundHeadings = []string{stepsHeading, faultsHeading, eventsHeading, workHeading}

// runSize is the smallest kind of run that includes a requirement.
type runSize int

const (
	full runSize = iota
	short
)

// step is something that the operator does, mostly one of the manual's procedures.
type step struct {
	name    string
	size    runSize
	when    func(*world) bool // nil for always
	perform func(*world)
	// withoutFaults disables the random faults, because the step injects its own, and two
	// concurrent faults could lose records.
	withoutFaults bool
	needsRoot     bool
}

func (s step) applies(w *world) bool { return s.when == nil || s.when(w) }

func atMain(w *world) bool     { return w.live == w.main }
func isMirrored(w *world) bool { return w.mirrored }

// quickSteps are the steps that take only a moment.
func quickSteps() []step {
	hasGroup := func(w *world) bool { return len(w.groupsWithFreshOffsets()) > 0 }
	return []step{
		{name: "trim", size: short, perform: (*world).trim},
		{name: "change a policy", size: short, perform: (*world).changePolicy},
		{name: "delete a group", size: short, when: hasGroup, perform: (*world).deleteGroup},
		{name: "rewind a group", size: short, when: hasGroup, perform: (*world).rewindGroup},
		{name: "grant", size: short, when: canSetPermission(granted), perform: setPermission(granted)},
		{name: "revoke", size: short, when: canSetPermission(""), perform: setPermission("")},
		{name: "search by time", size: short, perform: (*world).searchByTime},
		{name: "use tokens", perform: (*world).useTokens},
	}
}

func procedures() []step {
	hasBrokers := func(n int) func(*world) bool {
		return func(w *world) bool { return atMain(w) && len(w.main.brokers) == n }
	}
	return slices.Concat(longFaults(), failbackSteps(), []step{
		{name: "restart", perform: (*world).restart},
		{name: "add a broker", when: hasBrokers(len(mainRacks)), perform: (*world).addBroker},
		{name: "remove a broker", when: hasBrokers(len(mainRacks) + 1), perform: (*world).removeBroker},
		{name: "drain a broker", size: short, when: atMain, perform: (*world).drainBroker},
		{name: "hand over leaderships", size: short, when: atMain, perform: (*world).handOver, withoutFaults: true},
		{name: "rotate the CA", perform: (*world).rotateCA},
		{name: "rotate the gossip key", perform: (*world).rotateGossipKey},
		{name: "fill the metadata log", perform: (*world).fillMetadataLog},
		{name: "churn clients", perform: (*world).churnClients, withoutFaults: true},
		{name: "create a topic again", perform: (*world).recreateTopic},

		{name: "restore a deleted topic", when: atMain, perform: (*world).restoreDeleted},
		{name: "restore a topic under a new name", when: atMain, perform: (*world).restoreUnderNewName},
		{name: "restore a new backup", size: short, when: atMain, perform: (*world).drillNewBackup},
		{name: "restore a good backup after a loss", when: atMain, perform: (*world).loseObjects, withoutFaults: true},

		{name: "a disk comes back empty", when: atMain, perform: (*world).loseDisk, withoutFaults: true},
		{name: "a broker loses its settings", when: atMain, perform: (*world).replaceWithDefaultRetention, withoutFaults: true},
		{name: "a disk comes back older", when: atMain, perform: (*world).rollBackDisk, withoutFaults: true},
		{name: "maintenance ends with an older disk", when: atMain, perform: (*world).restartSiteWithOlderDisk, withoutFaults: true},
		{name: "the site loses power", when: atMain, perform: (*world).loseSitePower, withoutFaults: true, needsRoot: true},
		{name: "an address changes", when: atMain, perform: (*world).changeAddress, withoutFaults: true, needsRoot: true},

		{name: "pause the mirror", size: short, when: isMirrored, perform: (*world).pauseMirror, withoutFaults: true},
		{name: "throttle the mirror", when: isMirrored, perform: (*world).throttleMirror, withoutFaults: true},
	}, siteSwitches())
}

// siteSwitches are the steps that switch the applications to the other site.
func siteSwitches() []step {
	return []step{
		{name: "fail over", size: short, when: isMirrored, perform: (*world).failOver},
		{name: "cut over", when: func(w *world) bool { return w.mirrored && atMain(w) }, perform: (*world).cutOver},
	}
}

// failbackSteps lead back to a live main site with a standby.
func failbackSteps() []step {
	return []step{
		{name: "mirror again", size: short, when: func(w *world) bool { return !w.mirrored }, perform: (*world).recreateMirror},
		{name: "return", size: short, when: func(w *world) bool { return w.mirrored && !atMain(w) }, perform: (*world).cutOver},
	}
}

var upgrade = step{name: "upgrade", perform: (*world).upgrade}

// finalSteps end a run, in this order.
func finalSteps() []step {
	return []step{
		{name: "all alerts resolve", size: short, perform: (*world).awaitNoAlarms},
		{name: rejectionReportedStep, size: short, perform: (*world).awaitRejectionResolved},
		{name: "the applications finish", size: short, perform: (*world).drainApps},
		{name: "growth is bounded", perform: (*world).checkGrowth},
	}
}

// periodicEvents are the results of the brokers' time-based background work.
var periodicEvents = map[string]runSize{
	"a segment rolls": short, "retention": short, "compaction": short, "an upload": short, "a backup": short,
	"a tombstone is deleted": short, "a backup is deleted": full, "garbage collection deletes an object": full,
	"a snapshot of Raft": full, "a copy follows a trim": full, "an offset expires": full, "a token expires": full,
	"a producer expires": full, "a transactional id expires": full,
}

// requiredWork lists the operations that must have succeeded at least once. An application only
// restarts after an error, so it could otherwise fail unnoticed throughout.
var requiredWork = []string{
	"shop", "sensors", "loader", "bank", "copier", "browser", "classic commits", "consumer commits",
	deployments, portChecks, shareGroup,
}

// namesByHeading groups names under their headings.
type namesByHeading map[string][]string

func (l namesByHeading) String() string {
	var text strings.Builder
	for _, heading := range slices.Sorted(maps.Keys(l)) {
		fmt.Fprintf(&text, "\n%s: %s", heading, strings.Join(slices.Sorted(slices.Values(l[heading])), "; "))
	}
	return text.String()
}

// plan has the requirements of a run, and counts what has occurred. A run uses no other steps or
// faults.
type plan struct {
	required namesByHeading
	tally    *tally
	skipped  namesByHeading // the required names that were skipped, by reason
}

// newPlan parses a comma-separated list of requirements. "full" and "short" are predefined sets.
func newPlan(requirements string) (*plan, error) {
	p := &plan{namesByHeading{}, &tally{counts: map[string]map[string]int{}, seen: map[string]bool{}}, namesByHeading{}}
	named, known := strings.Split(requirements, ","), []string{"full", "short"}
	offer := func(heading, name string, s runSize) {
		known = append(known, name)
		if slices.Contains(named, name) || slices.Contains(named, "full") || slices.Contains(named, "short") && s == short {
			p.required[heading] = append(p.required[heading], name)
		}
	}
	for heading, steps := range map[string][]step{
		stepsHeading: append(quickSteps(), procedures()...), setUpHeading: {upgrade}, finalHeading: finalSteps(),
	} {
		for _, s := range steps {
			offer(heading, s.name, s.size)
		}
	}
	for _, kind := range briefFaults() {
		offer(faultsHeading, kind.name, kind.size)
	}
	for name, s := range periodicEvents {
		offer(eventsHeading, name, s)
	}
	for _, name := range requiredWork {
		offer(workHeading, name, short)
	}
	for _, name := range named {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("the soak test has no step or fault %q; test/soak/plan_test.go lists the names", name)
		}
	}
	return p, nil
}

func (p *plan) requires(heading, name string) bool { return slices.Contains(p.required[heading], name) }

func (p *plan) skip(reason, name string) {
	if !slices.Contains(p.skipped[reason], name) {
		p.skipped[reason] = append(p.skipped[reason], name)
		p.tally.add("left out "+reason, name, 1)
	}
}

// skippedForEnvironment lists the requirements that were skipped because root or a program is not
// available.
func (p *plan) skippedForEnvironment() string {
	absent := maps.Clone(p.skipped)
	maps.DeleteFunc(absent, func(reason string, _ []string) bool { return !strings.HasPrefix(reason, "without") })
	return absent.String()
}

// occurred is also true for a skipped requirement.
func (p *plan) occurred(heading, name string) bool {
	for _, names := range p.skipped {
		if slices.Contains(names, name) {
			return true
		}
	}
	return p.tally.count(heading, name) > 0
}

// missing lists what has not occurred under some headings, or under all.
func (p *plan) missing(headings ...string) namesByHeading {
	missing := namesByHeading{}
	for heading, names := range p.required {
		for _, name := range names {
			if (len(headings) == 0 || slices.Contains(headings, heading)) && !p.occurred(heading, name) {
				missing[heading] = append(missing[heading], name)
			}
		}
	}
	return missing
}

// tally counts what has occurred. The applications' goroutines use it too.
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

// countEvent counts a periodic event, unless it was already counted under that key.
func (w *world) countEvent(name string, key ...any) {
	id := fmt.Sprint(w.seed, name, key)
	w.tally.mu.Lock()
	seen := w.tally.seen[id]
	w.tally.seen[id] = true
	w.tally.mu.Unlock()
	if !seen {
		w.tally.add(eventsHeading, name, 1)
	}
}

func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := namesByHeading{}
	for heading, counts := range t.counts {
		for name, n := range counts {
			all[heading] = append(all[heading], fmt.Sprint(name, " ", n))
		}
	}
	return all.String()
}
