package process

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// degradedReplica is a cluster whose broker 3 gets a disk with lost or corrupt data. The topic t
// has the records a and b.
type degradedReplica struct{ e2ekit.ClusterDriver }

func newDegradedReplica(t *testing.T, replicas string) degradedReplica {
	s := degradedReplica{startForBrokerLoss(t, 3, "auto.leader.rebalance.enable=false",
		"replica.high.watermark.checkpoint.interval.ms=100")}
	s.CreateOnBrokers("t", replicas, "min.insync.replicas=1")
	return s
}

func (s degradedReplica) logDir() string { return filepath.Join(s.Broker(3).Data, "log") }

func (s degradedReplica) partitionDir() string { return filepath.Join(s.logDir(), "t-0") }

// leaveAlone stops brokers after they have learned of the high watermark, so that they leave the
// ISR.
func (s degradedReplica) leaveAlone(ids ...int) {
	s.T.Helper()
	s.AwaitHealth()
	s.awaitCheckpoint(ids...)
	for _, id := range ids {
		s.Broker(id).Stop()
	}
}

func (s degradedReplica) awaitCheckpoint(ids ...int) {
	s.T.Helper()
	want := fmt.Sprintf("\nt 0 %d\n", len(s.CommittedRecords("t", 0)))
	for _, id := range ids {
		testkit.Eventually(s.T, "the replica has the high watermark", func() bool {
			text, _ := os.ReadFile(filepath.Join(s.Broker(id).Data, "log", "replication-offset-checkpoint"))
			return strings.Contains(string(text), want)
		})
	}
}

func (s degradedReplica) stopAll() {
	s.leaveAlone(1, 2)
	s.Broker(3).Stop()
}

// startOlderOneLast keeps broker 3's older metadata from voting for broker 1, which has not seen
// broker 2 leave the ISR. Broker 2 would then be elected as an ISR member, and no loss would be
// reported.
func (s degradedReplica) startOlderOneLast() {
	s.Broker(1).StartWithoutWaiting()
	s.Broker(2).Start()
	s.Broker(1).Await("serve", s.Broker(1).ReportedReady)
	s.Broker(3).Start()
}

// snapshot copies broker 3's data directory, and returns a function that restores the copy.
func (s degradedReplica) snapshot() (restore func()) {
	data, saved := s.Broker(3).Data, filepath.Join(s.T.TempDir(), "saved")
	s.MustShell(fmt.Sprintf("cp -a '%s' '%s'", data, saved))
	return func() { s.MustShell(fmt.Sprintf("rm -rf '%s' && cp -a '%s' '%[1]s'", data, saved)) }
}

// liveSnapshot is snapshot without a restart, so that nothing in the copy shows its age.
func (s degradedReplica) liveSnapshot() (restore func()) {
	s.Broker(3).Signal(syscall.SIGSTOP)
	defer s.Broker(3).Signal(syscall.SIGCONT)
	return s.snapshot()
}

func (s degradedReplica) remove(dir string) {
	if err := os.RemoveAll(dir); err != nil {
		s.T.Fatal(err)
	}
}

// corruptAndRepair changes the record with the given value on broker 3, and repairs its logs twice.
func (s degradedReplica) corruptAndRepair(value string) {
	s.corruptValue(filepath.Join(s.partitionDir(), "00000000000000000000.log"), value)
	s.MustKctl("storage", "repair", s.logDir(), "--yes")
	s.MustKctl("storage", "repair", s.logDir(), "--yes")
}

func (s degradedReplica) corruptValue(path, value string) {
	content, err := os.ReadFile(path)
	if err == nil {
		err = os.WriteFile(path, bytes.Replace(content, []byte(value), bytes.ToUpper([]byte(value)), 1), 0o644)
	}
	if err != nil {
		s.T.Fatal(err)
	}
}

// emptyWithoutATrace restarts broker 3 with a segment that has lost its records, while nothing
// indicates that it had any. It then writes x.
func (s degradedReplica) emptyWithoutATrace() {
	s.Broker(3).Kill()
	s.Broker(3).ReplayJournal()
	s.MustShell(fmt.Sprintf("cd '%s' && rm *-checkpoint && : >t-0/00000000000000000000.log", s.logDir()))
	s.Broker(3).Start()
	s.Write("t", "x")
}

// requireValuesOnBroker3 lets broker 3 lead, and reads the topic there.
func (s degradedReplica) requireValuesOnBroker3(values string) {
	s.T.Helper()
	s.AwaitHealth()
	testkit.Eventually(s.T, "a replica in sync has no mark, even if its partition is idle", func() bool {
		marks, _ := filepath.Glob(filepath.Join(s.partitionDir(), "karst.incomplete-[a-z]*"))
		return len(marks) == 0
	})
	s.MustKctl("partition", "elect", "t")
	s.RequireValues("t", values)
}

func (s degradedReplica) dismiss(evidence ...string) {
	s.T.Helper()
	s.AwaitFinding("records-lost")
	s.RequireOutput("cluster health --wait", 0, "HEALTHY", "records-lost")
	s.RequireOutput("partition dismiss-loss --all --dry-run", 0, evidence...)
	s.ApplyDoctorFix("records-lost", "--yes")
}

func TestLastInSyncReplicaReturnsWithLessData(t *testing.T) {
	testkit.SlowParallel(t)
	t.Run("without the partition, and repaired", func(t *testing.T) {
		s := newDegradedReplica(t, "3,1,2")
		s.Write("t", "rotten", "d")
		for _, harm := range []func(){
			func() { s.remove(s.partitionDir()) },
			func() { s.remove(s.partitionDir()); s.MustKctl("storage", "repair", s.logDir(), "--yes") },
			func() { s.corruptAndRepair("rotten") },
		} {
			s.stopAll()
			harm()
			s.Start()
			s.requireValuesOnBroker3("a b rotten d")
			s.AwaitNoFinding("records-lost")
		}
	})
	t.Run("older", func(t *testing.T) {
		s := newDegradedReplica(t, "3,1,2")
		s.Broker(3).Stop()
		restore := s.snapshot()
		s.Broker(3).Start()
		s.Write("t", "c")
		s.stopAll()
		restore()
		s.startOlderOneLast()
		s.requireValuesOnBroker3("a b c")
		s.dismiss("t-0 may have lost an unknown number of records starting at offset 3")
	})
	t.Run("older, without a trace", func(t *testing.T) {
		s := newDegradedReplica(t, "3,1,2")
		restore := s.liveSnapshot()
		s.Write("t", "c")
		s.stopAll()
		restore()
		s.startOlderOneLast()
		s.requireValuesOnBroker3("a b c")
		s.dismiss("starting at offset 3")
	})
	t.Run("new, and started twice", func(t *testing.T) {
		s := newDegradedReplica(t, "3,1,2")
		s.stopAll()
		s.remove(s.Broker(3).Data)
		s.Start()
		s.Broker(3).Kill()
		s.Broker(3).Start()
		s.ApplyDoctorFix("leaderless", "elect")
		s.requireValuesOnBroker3("a b")
		s.dismiss("starting at offset 2")
	})
}

func TestRepairedFollowerIsRebuilt(t *testing.T) {
	s := newDegradedReplica(t, "3,1,2")
	s.Write("t", "rotten", "d")
	s.AwaitHealth()
	s.Broker(3).Kill()
	s.corruptAndRepair("rotten")
	s.Broker(3).Start()
	s.requireValuesOnBroker3("a b rotten d")
	s.AwaitNoFinding("records-lost")
}

func TestLateReplicaQuarantinesItsRecordsAlsoUnderThePreviousRelease(t *testing.T) {
	released := proc.PreviousReleaseBinary(t)
	s := newDegradedReplica(t, "3,1")
	s.Write("t", "precious")
	s.leaveAlone(1)
	s.emptyWithoutATrace()
	s.Broker(3).Kill()
	s.Broker(3).Start()
	s.Broker(1).Start()
	s.requireValuesOnBroker3("x")
	requireStrayLog := func() {
		t.Helper()
		e2ekit.RequireText(t, s.MustShell(fmt.Sprintf("kctl log dump '%s'/log/t-0.*-stray --records", s.Broker(1).Data)),
			"precious")
	}
	requireStrayLog()
	s.RequireOutput("cluster decommission 1 --dry-run", 0, "may be the last copy", "this data loss report will be removed along with broker 1")

	for _, binary := range []string{released, proc.Binary(t)} {
		s.Broker(1).Stop()
		s.Broker(1).SetBinary(binary)
		s.Broker(1).Start()
		s.AwaitHealth()
		s.RequireOutput("broker prune 1 --yes", 0, "; use --kept to delete protected logs")
	}
	s.dismiss("t-0 has lost records within offsets 0 to 2", "-stray")
	requireStrayLog()
	s.ApplyDoctorFix("stray-logs")
}

func TestUncleanElectionReplacesALeaderThatCannotServe(t *testing.T) {
	s := newDegradedReplica(t, "3,1")
	s.leaveAlone(1)
	s.Broker(3).Stop()
	s.MustShell(fmt.Sprintf("cd '%s' && rm t-0/*.log && mkdir t-0/00000000000000000000.log", s.logDir()))
	s.Broker(3).StartWithoutWaiting()
	s.Broker(1).Start()
	s.AwaitFinding("replicas-offline")
	s.RequireOutput("partition elect --unclean --all --yes", 0, "done")
	s.RequireValues("t", "a b")
	s.AwaitFinding("records-lost")
}

func TestLossOfTheOnlyReplicaIsReportedUntilItIsDismissed(t *testing.T) {
	s := newDegradedReplica(t, "3")
	s.CommitOffset("t", 2)
	s.AwaitHealth()
	s.Broker(3).Stop()
	s.remove(s.Broker(3).Data)
	s.Broker(3).Start()
	s.Write("t", "x")
	s.RequireOutput("group wait t --lag 0 --timeout 2s", 6)
	s.MustKctl("partition", "reassign", "t", "--to", "1", "--yes", "--wait")
	s.Broker(3).Kill()
	s.Broker(3).Start()
	s.dismiss("t-0 may have lost an unknown number of records starting at offset 0", "came back without the log")
	s.Broker(3).Kill()
	s.Broker(3).Start()
	s.AwaitNoFinding("records-lost")
}

func TestLossIsReportedWhenBothDisksOfABrokerAcceptedWrites(t *testing.T) {
	s := newDegradedReplica(t, "3")
	s.Broker(3).Stop()
	mountRealDisk := s.snapshot()
	s.remove(s.Broker(3).Data)
	s.Broker(3).Start()
	s.Write("t", "x")
	s.MustKctl("partition", "reassign", "t", "--to", "3,1", "-r", "2", "--yes", "--wait")
	s.AwaitHealth()
	s.Broker(3).Stop()
	mountRealDisk()
	s.Broker(3).Start()
	s.AwaitHealth()
	s.RequireValues("t", "x")
	s.dismiss("t-0 has lost records within offsets 0 to 1", "-stray")
	kept := s.MustShell(fmt.Sprintf("kctl log dump '%s'.*-stray --committed", s.partitionDir()))
	e2ekit.RequireText(t, kept, `"a"`, `"b"`)
}

func TestFormerReplicaKeepsRecordsThatTheLeaderSilentlyLost(t *testing.T) {
	s := newDegradedReplica(t, "3,1")
	s.leaveAlone(1)
	s.emptyWithoutATrace()
	s.MustKctl("partition", "reassign", "t", "--to", "3,2", "--yes", "--wait")
	s.Broker(1).Start()
	s.dismiss("t-0 may have lost records up to offset 1", "-stray")
	s.RequireOutput("broker prune 1 --yes", 0, "; use --kept to delete protected logs")
}

func TestCorruptJournalOfAReplicaLosesNothing(t *testing.T) {
	s := degradedReplica{startForBrokerLoss(t, 3)}
	s.CreateOnBrokers("first", "3,1,2")
	s.CreateOnBrokers("t", "3,1,2", "min.insync.replicas=2")
	values := "a b"
	for _, repairs := range []int{0, 2} {
		rotten := fmt.Sprint("rotten", repairs)
		s.Broker(3).AwaitJournalInUse(func() { s.Write("first", "c") })
		s.Write("t", rotten, "d")
		values += " " + rotten + " d"
		s.Broker(3).Kill()
		// As after a power loss, the segment is missing records that the journal has, and the page
		// cache is gone.
		s.MustShell(fmt.Sprintf(`cd '%s' && : >t-0/00000000000000000000.log && `+
			`: >karst.failed-$(sed -n 's/^directory.id=//p' meta.properties)`, s.logDir()))
		journals, _ := filepath.Glob(filepath.Join(s.logDir(), "karst.journal-v2-????????????????"))
		if len(journals) == 0 {
			t.Fatal("the broker has no journal")
		}
		s.corruptValue(journals[0], rotten)
		for range repairs {
			s.MustKctl("storage", "repair", s.logDir(), "--yes")
		}
		s.Broker(3).Start()
		s.requireValuesOnBroker3(values)
		s.AwaitNoFinding("records-lost")
	}
}

// leadingWithAHole makes broker 3 lead with a repaired log, while the intact broker 1 is down.
func leadingWithAHole(t *testing.T) degradedReplica {
	s := newDegradedReplica(t, "3,1")
	s.Write("t", "rotten", "d")
	s.leaveAlone(1)
	s.Broker(3).Stop()
	s.corruptAndRepair("rotten")
	s.Broker(3).Start()
	s.MustKctl("partition", "elect", "t", "--unclean", "--yes")
	return s
}

func TestLateReplicaReportsAHoleOnce(t *testing.T) {
	s := leadingWithAHole(t)
	s.Broker(1).Start()
	testkit.Eventually(t, "the follower has stored that it knows of the hole", func() bool {
		marks, _ := filepath.Glob(filepath.Join(s.Broker(1).Data, "log", "t-0", "karst.incomplete-*"))
		return len(marks) == 1
	})
	s.dismiss("within offsets 2 to 2", "-stray")
	s.Broker(1).Stop()
	s.Broker(1).Start()
	s.Write("t", "e")
	s.AwaitHealth()
	s.AwaitNoFinding("records-lost")
}

func TestFormerReplicaKeepsRecordsThatARepairDiscarded(t *testing.T) {
	s := leadingWithAHole(t)
	s.MustKctl("partition", "reassign", "t", "--to", "3,2", "--yes", "--wait")
	s.Broker(1).Start()
	proc.AwaitKctl(t, s.Cluster, "records that a former replica had", "doctor", "--only", "records-lost", "-o", "json")
	s.RequireOutput("broker prune 1 --yes", 0, "; use --kept to delete protected logs")
	s.dismiss("t-0 has lost records within offsets 2 to 2")
}
