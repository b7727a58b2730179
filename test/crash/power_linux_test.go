package crash

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/blockdev"
)

var (
	cuts      = flag.Int("cuts", 0, "how often each cluster size loses power under load; also enables the longer upgrade tests")
	firstSeed = flag.Uint64("first", 1, "the seed of the first cluster that loses power")
	settings  = flag.String("settings", "", "additional NAME=VALUE settings, separated by spaces, for the brokers that lose power")
)

// situation is a kind of power loss. run cuts the power of all machines while the load is running,
// and reports whether it has observed the situation on the first of them.
type situation struct {
	name string
	run  func(s *site, machines []*machine) (occurred bool)
}

var situations = []situation{
	{"a torn commit in the journal of the log directory", func(s *site, ms []*machine) bool {
		return s.cutAtSyncOf(ms[0].logJournal(), ms)
	}},
	{"a torn commit in the journal of the metadata log", func(s *site, ms []*machine) bool {
		return s.cutAtSyncOf(ms[0].metadataJournal(), ms)
	}},
	{"a torn write to raft.db", func(s *site, ms []*machine) bool {
		return s.cutAtSyncOf(ms[0].metadataLog(), ms)
	}},
	{"a torn write to a segment", func(s *site, ms []*machine) bool {
		return s.cutAtSyncOf(ms[0].segments(), ms)
	}},
	{"further cuts during the replay of both journals", (*site).cutDuringReplays},
	{"a second cut during startup", (*site).cutDuringStartup},
	{"a full disk", (*site).cutWithFullDisk},
}

// With default settings, a power loss of all machines loses nothing that was acknowledged or
// consumed. A seed determines one cluster's situations and damage, but not its timing.
func TestPowerLoss(t *testing.T) {
	testkit.SlowParallel(t)
	for brokers, few := range map[int]int{1: len(situations), 3: 3} {
		t.Run(fmt.Sprint("brokers=", brokers), func(t *testing.T) {
			t.Parallel()
			counts := newTally(t)
			for seed, left := *firstSeed, cmp.Or(*cuts, few); left > 0; seed, left = seed+1, left-len(situations) {
				t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
					t.Parallel()
					newSite(t, brokers, seed).survive(min(left, len(situations)), seed%4 == 0, counts)
				})
			}
		})
	}
}

// survive takes a new cluster through n different situations. If long is set, the last one follows
// the retirement of a journal file, which takes up to half a minute.
func (s *site) survive(n int, long bool, counts *tally) {
	s.open()
	for round, i := range s.random.Perm(len(situations))[:n] {
		first := s.random.IntN(len(s.machines))
		s.load.start()
		s.load.Progress(50 << s.random.IntN(5))
		if long && round == n-1 {
			s.awaitRetirement(s.machines[first])
		}
		s.t.Logf("broker %d: %s", first+1, situations[i].name)
		counts.add(situations[i].name, situations[i].run(s, slices.Concat(s.machines[first:], s.machines[:first])))
		s.recoverAndVerify()
	}
	h := s.load.History()
	s.t.Logf("verified %d records, %d transactions, %d offset commits and %d configuration changes",
		len(h.Writes), len(h.Txns), s.load.offset.acknowledged, s.load.revision.acknowledged)
}

func (s *site) awaitRetirement(m *machine) {
	s.t.Helper()
	var before float64
	testkit.AwaitCostly(s.t, func() error {
		now := m.Metric("karst_storage_journal_bytes")
		defer func() { before = now }()
		return testkit.Unless(now < before, "no journal file was retired")
	})
}

// tally counts how often each situation was attempted, and how often it occurred.
type tally struct {
	mu                  sync.Mutex
	attempted, occurred map[string]int
}

// newTally fails the test at its end if a situation has never occurred.
func newTally(t *testing.T) *tally {
	c := &tally{attempted: map[string]int{}, occurred: map[string]int{}}
	t.Cleanup(func() {
		for _, s := range situations {
			t.Logf("%s: occurred in %d of %d attempts", s.name, c.occurred[s.name], c.attempted[s.name])
			if c.attempted[s.name] > 0 && c.occurred[s.name] == 0 {
				t.Errorf("%s has never occurred", s.name)
			}
		}
	})
	return c
}

func (c *tally) add(name string, occurred bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attempted[name]++
	if occurred {
		c.occurred[name]++
	}
}

// cutAtSyncOf cuts the power just before data in the files that match a pattern would become
// durable. It reports whether only a part of that data has survived.
func (s *site) cutAtSyncOf(pattern string, machines []*machine) (torn bool) {
	s.t.Helper()
	var extents []blockdev.Extent
	disk, polls := machines[0].disk, 0
	testkit.Eventually(s.t, "a sync of "+pattern, func() bool {
		// The files may have changed. They can be examined only while power cannot fail.
		if polls++; polls%10 == 1 {
			s.devices.Disarm()
			if !disk.Failed() {
				extents = disk.Extents(pattern)
				s.devices.Arm(blockdev.Trigger{Sectors: 2, Extents: extents}, disksOf(machines)...)
			}
		}
		return disk.Failed()
	})
	damage := s.cut(extents, machines...)
	return damage.Kept > 0 && damage.Lost > 0
}

// cutStartup starts the brokers, and cuts their power at a trigger. It reports false, and leaves
// them running, if the first one serves clients before that.
func (s *site) cutStartup(at blockdev.Trigger, machines []*machine) bool {
	s.t.Helper()
	m := machines[0]
	s.devices.Arm(at, disksOf(machines)...)
	s.launch()
	m.Await("serve clients or lose power", func() bool { return m.disk.Failed() || m.Served() })
	s.devices.Disarm()
	if !m.disk.Failed() {
		return false
	}
	s.cut(at.Extents, machines...)
	return true
}

func (s *site) cutDuringStartup(machines []*machine) bool {
	s.cut(nil, machines...)
	return s.cutStartup(blockdev.Trigger{Skip: s.random.IntN(30)}, machines)
}

// cutDuringReplays interrupts the replay into the segments. It then interrupts each following
// startup three syncs of raft.db later, until the journal of the metadata log is gone. Emptying that
// journal takes four syncs, so a cut hits at least one of them.
func (s *site) cutDuringReplays(machines []*machine) bool {
	m := machines[0]
	s.cutAtSyncOf(m.logJournal(), machines)
	interrupt := func(journal, target string, skip int) bool {
		before := s.contents(journal)
		return len(before) > 0 &&
			s.cutStartup(blockdev.Trigger{Sectors: 1, Extents: m.disk.Extents(target), Skip: skip}, machines) &&
			bytes.Equal(s.contents(journal), before)
	}
	if !interrupt(m.logJournal(), m.segments(), 0) {
		return false
	}
	first := s.random.IntN(3)
	skip := first
	for interrupt(m.metadataJournal(), m.metadataLog(), skip) {
		skip += 3
	}
	return skip > first
}

// contents concatenates the files that match the patterns.
func (s *site) contents(patterns ...string) (all []byte) {
	for _, pattern := range patterns {
		paths, _ := filepath.Glob(pattern) // the patterns are valid
		for _, path := range paths {
			data, err := os.ReadFile(path)
			s.must(err)
			all = append(all, data...)
		}
	}
	return all
}

// cutWithFullDisk cuts the power when another program has filled some of the disks. It frees the
// space only after the brokers have tried to start without any.
func (s *site) cutWithFullDisk(machines []*machine) bool {
	full, m := machines[:1+s.random.IntN(len(machines))], machines[0]
	fill := func() {
		for _, m := range full {
			s.must(m.fillDisk())
		}
	}
	from := len(m.Log())
	m.Await("notice the full disk", func() bool {
		defer fill() // also afterwards, because the broker deletes its ballast file
		return strings.Contains(m.Log()[from:], "the disk is full")
	})
	s.cut(nil, machines...)
	fill()
	from = len(m.Log())
	s.launch()
	m.Await("serve clients or ask for space", func() bool {
		return m.Served() || strings.Contains(m.Log()[from:], "space")
	})
	for _, m := range full {
		s.must(os.Remove(m.filler()))
	}
	testkit.Eventually(s.t, "the brokers serve clients", func() bool {
		s.launch() // as a service manager does for a broker that has exited for lack of space
		return !slices.ContainsFunc(machines, func(m *machine) bool { return !m.Served() })
	})
	return true
}
