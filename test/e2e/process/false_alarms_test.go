package process

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

func TestLossReportClearsWhenTheOldLeaderLeadsAgain(t *testing.T) {
	s := newDegradedReplica(t, "3,1")
	s.leaveAlone(1)
	s.Write("t", "c")
	s.awaitCheckpoint(3)
	s.Broker(3).Kill()
	s.Broker(1).Start()
	s.ApplyDoctorFix("leaderless", "elect")
	s.AwaitFinding("records-lost")
	s.Broker(3).Start()
	s.AwaitHealth()
	s.RequireValues("t", "a b c")
	s.AwaitNoFinding("records-lost")
}

func TestLossReportClearsOnlyIfTheLateReplicaHasNoMoreRecords(t *testing.T) {
	s := degradedReplica{startForBrokerLoss(t, 3, "unclean.leader.election.enable=true")}
	s.CreateOnBrokers("whole", "3,1", "min.insync.replicas=1")
	s.CreateOnBrokers("short", "3,1", "min.insync.replicas=1")
	s.AwaitHealth()
	s.Broker(1).Stop()
	s.Write("short", "lost")
	s.Broker(3).Stop()
	s.Broker(1).Start()
	s.Write("whole", "x")
	s.Write("short", "x")
	s.RequireOutput("partition dismiss-loss --all --dry-run", 0, "whole-0", "short-0")
	s.Broker(3).Start()
	s.AwaitHealth()
	testkit.Eventually(t, "only the two reports of the real loss stay", func() bool {
		found, _, ok := s.Findings("records-lost")
		return ok && len(found) == 2 && found[0].Subject == "short on broker 1" && found[1].Subject == "short on broker 3"
	})
}

func TestLossReportClearsWhenTheLogDirectoryIsBack(t *testing.T) {
	s := startForBrokerLoss(t, 1)
	b, other := s.Broker(1), t.TempDir()
	startWith := func(dirs string) {
		b.AddSettings("log.dirs=" + dirs)
		b.Start()
	}
	s.CreateOnBrokers("idle", "1")
	s.CreateOnBrokers("written", "1")
	b.Stop()
	both := filepath.Join(b.Data, "log") + "," + other
	startWith(both)
	b.Stop()
	startWith(other)
	s.Write("written", "x")
	s.RequireOutput("partition dismiss-loss --all --dry-run", 0, "idle-0")
	b.Kill()
	startWith(both)
	s.RequireValues("idle", "a b")
	s.AwaitFinding("records-lost")
	s.MustKctl("partition", "dismiss-loss", "written", "--yes")
	s.AwaitNoFinding("records-lost")
}

func TestCrashOfAllBrokersLeavesNoStrayLog(t *testing.T) {
	s := startForBrokerLoss(t, 3, "auto.leader.rebalance.enable=false")
	s.CreateOnBrokers("t", "3,1,2", "min.insync.replicas=2")
	cl := s.Client(kgo.DefaultProduceTopic("t"), kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck()))
	e2ekit.NoError(t, cl.ProduceSync(e2ekit.Within(t), kgo.StringRecord("c")).FirstErr())
	s.AwaitHealth()
	s.Broker(1).Signal(syscall.SIGSTOP)
	s.Broker(2).Signal(syscall.SIGSTOP)
	e2ekit.NoError(t, cl.ProduceSync(e2ekit.Within(t), kgo.StringRecord("in flight")).FirstErr())
	for _, b := range s.Brokers {
		b.Kill()
	}
	s.Broker(1).StartWithoutWaiting()
	s.Broker(2).Start()
	s.Write("t", "d")
	s.Broker(3).Start()
	s.AwaitHealth()
	if strays, _ := filepath.Glob(filepath.Join(s.Broker(3).Data, "log", "*-stray")); len(strays) > 0 {
		t.Error("set aside:", strays)
	}
}
