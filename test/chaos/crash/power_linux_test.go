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
	cuts      = flag.Int("power-losses", 0, "how often each cluster size loses power under load; also enables the longer upgrade tests")
	firstSeed = flag.Uint64("first", 1, "the seed of the first cluster that loses power")
	settings  = flag.String("settings", "", "additional NAME=VALUE settings, separated by spaces, for the brokers that lose power")
)

// powerLossCase is a kind of power loss. run cuts the power of all machines while the load is
// running, and reports whether the case actually occurred on the first of them.
type powerLossCase struct {
	name string
	run  func(s *testCluster, machines []*machine) (occurred bool)
}

var powerLossCases = []powerLossCase{
	{"a torn commit in the journal of the log directory", func(s *testCluster, ms []*machine) bool {
		return s.cutPowerAtSyncOf(ms[0].logJournal(), ms)
	}},
	{"a torn commit in the journal of the metadata log", func(s *testCluster, ms []*machine) bool {
		return s.cutPowerAtSyncOf(ms[0].metadataJournal(), ms)
	}},
	{"a torn write to raft.db", func(s *testCluster, ms []*machine) bool {
		return s.cutPowerAtSyncOf(ms[0].metadataLog(), ms)
	}},
	{"a torn write to a segment", func(s *testCluster, ms []*machine) bool {
		return s.cutPowerAtSyncOf(ms[0].segments(), ms)
	}},
	{"further cuts during the replay of both journals", (*testCluster).cutPowerDuringReplays},
	{"a second cut during startup", (*testCluster).cutPowerDuringStartup},
	{"a full disk", (*testCluster).cutPowerWithFullDisk},
}

// With default settings, a power loss of all machines loses nothing that was acknowledged or
// consumed. A seed determines one cluster's cases and disk corruption, but not its timing.
func TestPowerLoss(t *testing.T) {
	testkit.SlowParallel(t)
	for brokers, few := range map[int]int{1: len(powerLossCases), 3: 3} {
		t.Run(fmt.Sprint("brokers=", brokers), func(t *testing.T) {
			t.Parallel()
			counts := newCaseCounts(t)
			for seed, left := *firstSeed, cmp.Or(*cuts, few); left > 0; seed, left = seed+1, left-len(powerLossCases) {
				t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
					t.Parallel()
					newCluster(t, brokers, seed).runPowerLosses(min(left, len(powerLossCases)), seed%4 == 0, counts)
				})
			}
		})
	}
}

// runPowerLosses takes a new cluster through n different cases. If long is set, the last one
// follows the retirement of a journal file, which takes up to half a minute.
func (s *testCluster) runPowerLosses(n int, long bool, counts *caseCounts) {
	s.open()
	for round, i := range s.random.Perm(len(powerLossCases))[:n] {
		first := s.random.IntN(len(s.machines))
		s.load.start()
		s.load.AwaitAcks(50 << s.random.IntN(5))
		if long && round == n-1 {
			s.awaitRetirement(s.machines[first])
		}
		s.t.Logf("broker %d: %s", first+1, powerLossCases[i].name)
		counts.add(powerLossCases[i].name, powerLossCases[i].run(s, slices.Concat(s.machines[first:], s.machines[:first])))
		s.recoverAndVerify()
	}
	h := s.load.History()
	s.t.Logf("verified %d records, %d transactions, %d offset commits and %d configuration changes",
		len(h.Writes), len(h.Txns), s.load.offset.acknowledged, s.load.revision.acknowledged)
}

func (s *testCluster) awaitRetirement(m *machine) {
	s.t.Helper()
	var before float64
	testkit.AwaitCostly(s.t, func() error {
		now := m.Metric("karst_storage_journal_bytes")
		defer func() { before = now }()
		return testkit.ErrorUnless(now < before, "no journal file was retired")
	})
}

// caseCounts counts how often each case was attempted, and how often it occurred.
type caseCounts struct {
	mu                  sync.Mutex
	attempted, occurred map[string]int
}

// newCaseCounts returns counters that fail the test at its end if a case has never occurred.
func newCaseCounts(t *testing.T) *caseCounts {
	c := &caseCounts{attempted: map[string]int{}, occurred: map[string]int{}}
	t.Cleanup(func() {
		for _, s := range powerLossCases {
			t.Logf("%s: occurred in %d of %d attempts", s.name, c.occurred[s.name], c.attempted[s.name])
			if c.attempted[s.name] > 0 && c.occurred[s.name] == 0 {
				t.Errorf("%s has never occurred", s.name)
			}
		}
	})
	return c
}

func (c *caseCounts) add(name string, occurred bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attempted[name]++
	if occurred {
		c.occurred[name]++
	}
}

// cutPowerAtSyncOf cuts the power just before data in the files that match a pattern would become
// durable. It reports whether only a part of that data has survived.
func (s *testCluster) cutPowerAtSyncOf(pattern string, machines []*machine) (torn bool) {
	s.t.Helper()
	var extents []blockdev.Extent
	disk, polls := machines[0].disk, 0
	testkit.Eventually(s.t, "a sync of "+pattern, func() bool {
		// The files may have changed. They can be examined only while power cannot fail.
		if polls++; polls%10 == 1 {
			s.devices.CancelPowerLoss()
			if !disk.HasLostPower() {
				extents = disk.Extents(pattern)
				s.devices.SchedulePowerLoss(blockdev.FlushTrigger{Sectors: 2, Extents: extents}, disksOf(machines)...)
			}
		}
		return disk.HasLostPower()
	})
	corruption := s.cutPower(extents, machines...)
	return corruption.Kept > 0 && corruption.Lost > 0
}

// cutPowerAtStartupTrigger starts the brokers, and cuts their power at a trigger. It reports false, and leaves
// them running, if the first one serves clients before that.
func (s *testCluster) cutPowerAtStartupTrigger(at blockdev.FlushTrigger, machines []*machine) bool {
	s.t.Helper()
	m := machines[0]
	s.devices.SchedulePowerLoss(at, disksOf(machines)...)
	s.launch()
	m.Await("serve clients or lose power", func() bool { return m.disk.HasLostPower() || m.ReportedReady() })
	s.devices.CancelPowerLoss()
	if !m.disk.HasLostPower() {
		return false
	}
	s.cutPower(at.Extents, machines...)
	return true
}

func (s *testCluster) cutPowerDuringStartup(machines []*machine) bool {
	s.cutPower(nil, machines...)
	return s.cutPowerAtStartupTrigger(blockdev.FlushTrigger{Skip: s.random.IntN(30)}, machines)
}

// cutPowerDuringReplays interrupts the replay into the segments. It then interrupts each following
// startup three syncs of raft.db later, until the journal of the metadata log is gone. Emptying
// that journal takes four syncs, so a power loss hits at least one of them.
func (s *testCluster) cutPowerDuringReplays(machines []*machine) bool {
	m := machines[0]
	s.cutPowerAtSyncOf(m.logJournal(), machines)
	interrupt := func(journal, target string, skip int) bool {
		before := s.contents(journal)
		return len(before) > 0 &&
			s.cutPowerAtStartupTrigger(blockdev.FlushTrigger{Sectors: 1, Extents: m.disk.Extents(target), Skip: skip}, machines) &&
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
func (s *testCluster) contents(patterns ...string) (all []byte) {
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

// cutPowerWithFullDisk cuts the power when another program has filled some of the disks. It frees the
// space only after the brokers have tried to start without any.
func (s *testCluster) cutPowerWithFullDisk(machines []*machine) bool {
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
	s.cutPower(nil, machines...)
	fill()
	from = len(m.Log())
	s.launch()
	m.Await("serve clients or ask for space", func() bool {
		return m.ReportedReady() || strings.Contains(m.Log()[from:], "space")
	})
	for _, m := range full {
		s.must(os.Remove(m.filler()))
	}
	testkit.Eventually(s.t, "the brokers serve clients", func() bool {
		s.launch() // as a service manager restarts a broker that exited on a full disk
		return !slices.ContainsFunc(machines, func(m *machine) bool { return !m.ReportedReady() })
	})
	return true
}
