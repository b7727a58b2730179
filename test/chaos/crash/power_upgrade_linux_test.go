package crash

import (
	"bytes"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/blockdev"
	"github.com/karstlog/karst/test/internal/proc"
)

func skipWithoutCutsFlag(t *testing.T) {
	if *cuts == 0 {
		t.Skip("slow: `make power-loss` runs it")
	}
}

// newReleasedCluster starts brokers of the previous release, whose default durability is cache.
func newReleasedCluster(t *testing.T, brokers int, settings ...string) *testCluster {
	released := proc.PreviousReleaseBinary(t)
	t.Parallel()
	s := newCluster(t, brokers, *firstSeed)
	for _, m := range s.machines {
		m.SetBinary(released)
		m.AddSettings(settings...)
	}
	s.open()
	return s
}

// upgrade restarts a broker with this build.
func (s *testCluster) upgrade(m *machine) {
	s.t.Helper()
	m.Stop()
	m.SetBinary(proc.Binary(s.t))
	m.Start()
	s.AwaitHealth()
}

// cutPowerUnnoticed cuts one machine's power under load, and installs this build on it. The other
// brokers are killed at the same instant and keep their page caches. They would otherwise remove it
// from the ISRs, and it would not matter whether it reports its logs as complete.
func (s *testCluster) cutPowerUnnoticed(m *machine) {
	s.t.Helper()
	s.load.start()
	s.load.AwaitAcks(500)
	s.devices.LosePower(m.disk)
	time.Sleep(300 * time.Millisecond) // lets the load run as far as it can without this disk; waits for no condition
	for _, other := range s.machines {
		if other != m {
			other.Kill()
		}
	}
	s.cutPower(nil, m)
	m.SetBinary(proc.Binary(s.t))
}

// cutPowerOfOneOfTwoInSync cuts the power of one of the last two in-sync replicas. The other, which runs the
// previous release, starts last. Its partitions must wait for it, because only it has all records.
func (s *testCluster) cutPowerOfOneOfTwoInSync(cut, intact, outOfSync *machine) {
	s.t.Helper()
	admin := kadm.NewClient(s.load.Client())
	defer admin.Close()
	awaitTwoBrokers := func() (partitions kadm.PartitionDetails) {
		testkit.Eventually(s.t, "the absent broker is fenced", func() bool {
			m, err := admin.Metadata(s.t.Context(), events)
			partitions = m.Topics[events].Partitions
			return err == nil && len(m.Brokers) == 2
		})
		return partitions
	}
	outOfSync.Stop()
	before := awaitTwoBrokers()
	s.cutPowerUnnoticed(cut)
	cut.StartWithoutWaiting()
	outOfSync.Start()
	cut.Await("serve clients", cut.ReportedReady)
	for i, p := range awaitTwoBrokers() {
		if before[i].Leader == intact.id && p.Leader != -1 {
			s.t.Errorf("broker %d leads partition %d, although it may lack committed records", p.Leader, i)
		}
	}
	s.recoverAndVerify()
}

// The broker now has the default fsync, but its logs were written with cache.
func TestUpgradeDistrustsABrokerThatLostPowerBefore(t *testing.T) {
	s := newReleasedCluster(t, 3)
	s.cutPowerOfOneOfTwoInSync(s.machines[0], s.machines[1], s.machines[2])
}

// A leader of the previous release commits records without waiting for its followers' syncs.
func TestUpgradedFollowerLosesPowerBeforeAFailover(t *testing.T) {
	skipWithoutCutsFlag(t)
	s := newReleasedCluster(t, 3)
	leader, follower, third := s.machines[0], s.machines[1], s.machines[2]
	s.upgrade(follower)
	s.cutPowerOfOneOfTwoInSync(follower, leader, third)

	s.cutPowerUnnoticed(follower)
	follower.StartWithoutWaiting()
	third.Start()
	s.load.verify() // after the failover, while the leader is still down
	s.recoverAndVerify()
}

func TestUpgradeReplaysTheJournalOfThePreviousRelease(t *testing.T) {
	s := newReleasedCluster(t, 1, "karst.durability=fsync", "karst.journal.min.partitions=1")
	m := s.machines[0]
	s.load.start()
	s.load.AwaitAcks(1000)
	if !s.cutPowerAtSyncOf(m.logJournal(), s.machines) {
		t.Fatal("no commit of the journal was torn")
	}
	m.SetBinary(proc.Binary(t))
	s.recoverAndVerify()
}

// Each machine loses power while it first starts this build, and all do when the last is upgraded.
func TestPowerLossDuringAndAfterAnUpgrade(t *testing.T) {
	skipWithoutCutsFlag(t)
	s := newReleasedCluster(t, 3)
	s.load.start()
	for _, m := range s.machines {
		m.Stop()
		m.SetBinary(proc.Binary(t))
		if !s.cutPowerAtStartupTrigger(blockdev.FlushTrigger{Skip: s.random.IntN(10)}, []*machine{m}) {
			t.Fatal("the startup was not interrupted")
		}
		s.recoverAndVerify()
		s.load.start()
	}
	s.cutPower(nil, s.machines...)
	s.recoverAndVerify()
}

// The previous release cannot replay the journals, so it must not start without their contents.
func TestPreviousReleaseOpensTheDataOnlyAfterACleanShutdown(t *testing.T) {
	released := proc.PreviousReleaseBinary(t)
	t.Parallel()
	for name, logDir := range map[string]string{"default log.dirs": "data/log", "log.dirs elsewhere": "logs"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newCluster(t, 1, *firstSeed)
			m := s.machines[0]
			if dir := filepath.Join(m.disk.Dir, logDir); dir != m.LogDir() {
				m.AddSettings("log.dirs=" + dir)
			}
			s.open()
			s.load.start()
			s.load.AwaitAcks(1000)
			s.cutPowerAtSyncOf(m.logJournal(), s.machines)

			stored := func() []byte { return s.contents(m.logJournal(), m.segments(), m.metadataJournal()) }
			before := stored()
			m.SetBinary(released)
			t.Log(m.ExpectStartFailure())
			if !bytes.Equal(stored(), before) {
				t.Error("the previous release has changed a journal or a segment")
			}
			m.SetBinary(proc.Binary(t))
			s.recoverAndVerify()

			s.load.start()
			s.load.interrupt()
			// The previous release would report the retained logs of the load's deleted topics as stray logs.
			s.MustKctl("config", "set", "broker", "default", "karst.delete.grace=0")
			m.Await("remove its retained logs", func() bool {
				return s.MustKctl("topic", "list", "--deleted", "-o", "name") == ""
			})
			m.Stop()
			m.SetBinary(released)
			s.recoverAndVerify()
		})
	}
}
