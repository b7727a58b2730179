package process

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

func raftServerOf(t *testing.T, b *proc.Broker) string {
	t.Helper()
	s, _, err := quorum.ReadServerIdentity(filepath.Join(b.Data, "raft"))
	e2ekit.NoError(t, err)
	return s.ID
}

// copyDisk copies a directory, and returns the function that puts the copy in its place.
func copyDisk(t *testing.T, dir string) (restore func()) {
	t.Helper()
	saved := t.TempDir()
	e2ekit.NoError(t, os.CopyFS(saved, os.DirFS(dir)))
	return func() { e2ekit.NoError(t, os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(saved))) }
}

func awaitVoters(s e2ekit.ClusterDriver) {
	s.T.Helper()
	s.AwaitHealth()
	testkit.Eventually(s.T, "all three brokers vote", func() bool { return voters(s.T, s.Cluster) == 3 })
}

func TestBrokerRejoinsWithItsOriginalDisk(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.CreateOnBrokers("only", "3")
	s.CreateOnBrokers("all", "3,1,2")
	b := s.Broker(3)
	for _, end := range []func(){func() { b.Stop() }, b.Kill} {
		b.Stop()
		restore := copyDisk(t, b.Data)
		e2ekit.NoError(t, os.RemoveAll(b.Data))
		b.SetFlags("--id", "3", "--join", s.GossipSeeds())
		b.Start()
		end()
		restore()
		b.SetFlags()
		b.Start()
		awaitVoters(s)
		s.RequireValues("only", "a b")
	}
	requireWorking(s, map[string]string{"only": "a b c", "all": "a b c"})
}

// The broker that starts without the disk gets the original broker's id, and fails before it
// registers.
func TestOriginalDiskRejoinsAfterAFailedStartup(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	b := s.Broker(3)
	b.Stop()
	restore := copyDisk(t, b.Data)
	e2ekit.NoError(t, os.RemoveAll(b.Data))
	e2ekit.RequireText(t, b.ExpectStartFailure("--set", "log.dirs="+os.DevNull), "no usable log directory")
	restore()
	b.Start()
	awaitVoters(s)
}

func TestOriginalDiskDisplacesNoBrokerAndUndoesNoRemoval(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	old := s.AddBroker(4)
	old.Start()
	old.Stop()
	server := raftServerOf(t, old)
	next := s.AddBroker(4)
	next.Start()
	e2ekit.RequireText(t, old.ExpectStartFailure(), "another process is running as broker 4")
	s.AwaitHealth()
	next.Stop()
	s.MustKctl("cluster", "remove", "4", "--yes")
	e2ekit.RequireText(t, old.ExpectStartFailure(), "this broker was removed", "keep its partition logs")
	if raftServerOf(t, old) != server {
		t.Error("a refused broker has given up its metadata")
	}
	e2ekit.NoError(t, os.RemoveAll(filepath.Join(old.Data, "raft")))
	e2ekit.RequireText(t, old.ExpectStartFailure(), "this broker was removed")
	e2ekit.NoError(t, os.Remove(filepath.Join(old.Data, "cluster.json"))) // as the message instructs
	old.Start()
}

func TestBrokerWithOlderMetadataRejoins(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.CreateOnBrokers("all", "3,1,2", "min.insync.replicas=2")
	b := s.Broker(3)
	b.Stop()
	first, restore := raftServerOf(t, b), copyDisk(t, b.Data)
	b.Start()
	b.Kill()
	b.Start()
	if raftServerOf(t, b) != first {
		t.Fatal("an ordinary restart has changed the Raft server")
	}
	s.AwaitHealth()
	s.Write("all", "c")
	for _, each := range s.Brokers {
		each.Stop()
	}
	restore()
	s.Start()
	if raftServerOf(t, b) == first {
		t.Fatal("the older copy has kept its Raft server")
	}
	awaitVoters(s)
	s.RequireValues("all", "a b c")
}

// Only the leader knows that raft/ is older, if the log directories record the last run.
func TestRaftLeaderRevealsOlderMetadata(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	round := 0
	// An attempt reveals nothing to the leader if an election intervenes, or if no heartbeat does.
	testkit.Eventually(t, "an older copy loses its Raft server", func() bool {
		b := s.Broker(controller(t, s.Cluster)%3 + 1)
		b.Stop()
		first, restore := raftServerOf(t, b), copyDisk(t, filepath.Join(b.Data, "raft"))
		b.Start()
		round++
		s.CreateOnBrokers(fmt.Sprint("topic", round), "3,1,2")
		s.AwaitHealth()
		b.Stop()
		restore()
		b.Start()
		return raftServerOf(t, b) != first
	})
	awaitVoters(s)
}

// A broker that is killed while it registers may be missing that entry, which the others have
// committed.
func TestMissedRegistrationIsNotAMetadataRollback(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	b := s.Broker(3)
	b.Stop()
	first, restore := raftServerOf(t, b), copyDisk(t, filepath.Join(b.Data, "raft"))
	b.Start()
	s.CreateOnBrokers("later", "1,2")
	for _, each := range s.Brokers { // the leader forgets the heartbeats, which would not have begun
		each.Kill()
	}
	restore()
	s.Start()
	if raftServerOf(t, b) != first {
		t.Error("the broker has given up its Raft server")
	}
}

func TestBrokerWithOlderMetadataStaysAVoterIfTheQuorumNeedsIt(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	b := s.Broker(3)
	b.Stop()
	restore := copyDisk(t, b.Data)
	b.Start()
	s.Broker(2).Stop()
	s.CreateOnBrokers("before", "1")
	b.Stop()
	restore()
	b.Start()
	e2ekit.RequireText(t, b.Log(), "remains a voter")
	s.CreateOnBrokers("after", "3,1")
}

func TestFilesAreDeletedUnderARunningBroker(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.CreateOnBrokers("all", "3,1,2", "min.insync.replicas=2")
	b := s.Broker(3)
	dir := filepath.Join(b.Data, "log", "all-0")
	e2ekit.NoError(t, os.Rename(dir, filepath.Join(t.TempDir(), "taken")))
	b.Await("copy the partition again", func() bool {
		out, _, _ := s.Kctl("log", "dump", "--committed", dir)
		return strings.Count(out, "\n") == 2
	})
	e2ekit.NoError(t, os.RemoveAll(filepath.Join(b.Data, "raft")))
	b.Await("stop", func() bool { return !b.Running() })
	e2ekit.RequireText(t, b.Log(), "is corrupt: it was removed")
	b.Start()
	awaitVoters(s)
	requireWorking(s, map[string]string{"all": "a b c"})
}

func TestOnlyReplicaIsDeletedUnderARunningBroker(t *testing.T) {
	s := startForBrokerLoss(t, 1)
	s.CreateOnBrokers("only", "1", "karst.durability=fsync")
	b := s.Broker(1)
	e2ekit.NoError(t, os.Rename(filepath.Join(b.Data, "log", "only-0"), filepath.Join(t.TempDir(), "taken")))
	for range 2 { // it is still reported after a restart
		s.AwaitFinding("replicas-offline")
		s.RequireOutput("cluster health", 10, "log-damaged only-0")
		b.Stop()
		b.Start()
	}
}
