package process

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/node/rollbackcheck"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// The checkpoints in the log directories lag here, so only the log's leader epoch shows that raft/
// is older.
func TestUnknownLeaderEpochStopsABrokerUntilItIsRecovered(t *testing.T) {
	for name, noted := range map[string]bool{"with notes": true, "as a release leaves it": false} {
		t.Run(name, func(t *testing.T) {
			s := startForBrokerLoss(t, 1)
			s.CreateOnBrokers("t", "1")
			b := s.Broker(1)
			b.Stop()
			restore, older := copyDisk(t, filepath.Join(b.Data, "raft")), rollbackcheck.ReadCheckpoint(vfs.OS(), b.Data)
			// The recoveries that were lost in the rollback have raised the epoch by more than the
			// next one would.
			for range 2 {
				s.MustKctl("cluster", "recover", "--yes", "--data", b.Data)
			}
			b.Start()
			s.Write("t", "x")
			s.Write("t", "y")
			b.Stop()
			restore()
			if noted {
				older.Run = rollbackcheck.ReadCheckpoint(vfs.OS(), b.Data).Run
			}
			e2ekit.NoError(t, older.Store(vfs.OS(), b.Data), older.Store(vfs.OS(), filepath.Join(b.Data, "log")))
			for range 2 {
				if !noted {
					b.Start()
					s.RequireOutput("doctor", 10, "kctl cluster recover")
					b.Stop()
				} else if printedText := b.ExpectStartFailure(); !strings.Contains(printedText,
					"leader epoch that the cluster metadata never assigned") {
					t.Fatalf("it says %s", printedText)
				}
			}
			steps := func(proc.Finding) {
				b.Kill()
				s.MustKctl("cluster", "recover", "--yes", "--data", b.Data)
				b.Start()
			}
			if noted {
				steps(proc.Finding{})
			} else {
				b.Start()
				s.ApplyDoctorFixWith("log-unopened", steps)
			}
			requireWorking(s, map[string]string{"t": "a b x y c"})
		})
	}
}

func TestLogsLostInAMetadataRollbackAreKeptWhenTheirNamesAreReused(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.CreateOnBrokers("t", "1,2,3")
	survivor, late := s.Broker(1), s.Broker(3)
	survivor.Stop()
	grow := func(value string) {
		s.MustKctl("topic", "add-partitions", "t", "--to", "2", "--yes", "--no-wait")
		s.CreateOnBrokers("later", "2,3")
		s.MustShell("echo " + value + " | kctl produce t -p 1")
	}
	grow("forgotten")
	recoverFromFirst(s)
	s.Broker(2).Start()
	grow("new")
	late.Start()
	s.AwaitHealth()
	for _, log := range []string{"t-1", "later-0"} {
		if kept, _ := filepath.Glob(filepath.Join(late.Data, "log", log+".*-stray", "karst.keep")); len(kept) != 1 {
			t.Errorf("of %s, broker 3 keeps %q", log, kept)
		}
	}
	out := s.MustKctl("log", "dump", "--committed", filepath.Join(late.Data, "log", "t-1"))
	if strings.Contains(out, "forgotten") {
		t.Errorf("a replica in sync has %s", out)
	}
	if found, _, _ := s.Findings("records-lost"); len(found) != 1 || !strings.Contains(found[0].Evidence, "ACLs") {
		t.Errorf("the losses are %+v", found)
	}
	s.ApplyDoctorFix("records-lost")
}

// The recovered broker becomes the leader immediately, with an open transaction and without the
// last records.
func TestLongerLogWinsAlthoughItsBrokerStartsLater(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.CreateOnBrokers("t", "1,2")
	p := s.Client(kgo.TransactionalID("x"))
	e2ekit.NoError(t, p.BeginTransaction(), p.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("x")}).FirstErr())
	killAndAwait(s, 1)
	e2ekit.NoError(t, p.EndTransaction(t.Context(), kgo.TryCommit))
	s.Write("t", "y")
	testkit.Eventually(t, "the marker is written", func() bool { return len(s.CommittedRecords("t", 0)) == 4 })
	recoverFromFirst(s)
	s.Broker(2).Start()
	s.Broker(3).Start()
	s.AwaitHealth()
	requireWorking(s, map[string]string{"t": "a b x y c"})
	if found, _, _ := s.Findings("records-lost"); len(found) != 1 {
		t.Errorf("the losses are %+v", found)
	}
}

// recoverFromFirst leaves broker 1 running alone, and the others ready to join it.
func recoverFromFirst(s e2ekit.ClusterDriver) {
	for _, b := range s.Brokers[1:] {
		b.Kill()
		e2ekit.NoError(s.T, os.RemoveAll(filepath.Join(b.Data, "raft")), os.Remove(filepath.Join(b.Data, "cluster.json")))
	}
	s.MustKctl("cluster", "recover", "--yes", "--data", s.Broker(1).Data)
	s.Broker(1).Start()
	testkit.Eventually(s.T, "the others are fenced", func() bool {
		out, _, status := s.Kctl("cluster", "members")
		return status == 0 && !strings.Contains(out, "no answer")
	})
}
