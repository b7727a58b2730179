package process

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// startForBrokerLoss starts a cluster that will lose some of its brokers.
func startForBrokerLoss(t *testing.T, brokers int, settings ...string) e2ekit.ClusterDriver {
	t.Helper()
	testkit.SlowParallel(t)
	settings = append(settings, "offsets.topic.num.partitions=2", "group.initial.rebalance.delay.ms=0")
	s := e2ekit.ClusterDriver{T: t, Cluster: proc.NewCluster(t, brokers, settings...)}
	s.Start()
	s.AwaitHealth()
	return s
}

// killAndAwait kills brokers, and waits until all others know it.
func killAndAwait(s e2ekit.ClusterDriver, ids ...int) {
	s.T.Helper()
	for _, id := range ids {
		s.Broker(id).Kill()
		dead := fmt.Sprintf("(%s): dead", s.Broker(id).Addr)
		proc.AwaitKctl(s.T, s.Cluster, dead, "doctor", "--only", "broker-down", "-o", "json")
	}
	testkit.Eventually(s.T, "every broker has the same metadata", func() bool {
		found, status, _ := s.Findings("metadata-lag") // the lost brokers cannot be checked
		return len(found) == 0 && (status == 0 || status == 10)
	})
}

// followAllAdvice follows the advice about the topics' own weaknesses, until the doctor reports no
// warning.
func followAllAdvice(s e2ekit.ClusterDriver) {
	s.T.Helper()
	testkit.Eventually(s.T, "doctor has no warning", func() bool {
		out, _, _ := s.Kctl("doctor", "-o", "json")
		var found []proc.Finding
		clean := json.Unmarshal([]byte(out), &found) == nil
		for _, f := range found {
			if f.Severity == "info" || f.ID == "disk-filling" { // that is this machine's disk
				continue
			}
			clean = false
			s.T.Logf("%+v", f)
			if f.ID == "single-replica" || f.ID == "no-slack" || f.ID == "two-replicas" || f.ID == "low-min-isr" {
				s.MustShell(f.Commands()[len(f.Commands())-1]) // the last one needs no new broker
			}
		}
		return clean
	})
}

// requireWorking writes c to each topic, and compares what it then holds.
func requireWorking(s e2ekit.ClusterDriver, values map[string]string) {
	s.T.Helper()
	for topic, want := range values {
		s.Write(topic, "c")
		s.RequireValues(topic, want)
	}
}

func TestAdviceAboutALostBrokerLeadsToAWorkingCluster(t *testing.T) {
	s := startForBrokerLoss(t, 4, "karst.store=file://"+t.TempDir(), "remote.log.manager.task.interval.ms=50")
	testkit.Eventually(t, "backups are possible", func() bool {
		_, _, status := s.Kctl("topic", "create", "saved", "--assignments", "0:4", "-c", "karst.backup=true")
		return status == 0
	})
	s.Write("saved", "a", "b")
	s.CreateOnBrokers("scratch", "4")
	s.CreateOnBrokers("orders", "4,1,2")
	testkit.Eventually(t, "a backup is made", func() bool {
		_, _, status := s.Kctl("backup", "create")
		return status == 0
	})
	killAndAwait(s, 4)

	s.RequireOutput("cluster remove 4 --yes", 7, "safe choice is to restart", "`kctl cluster decommission 4 --give-up`")
	listed := []string{"saved:0 is restored from the object store up to offset 1", "scratch:0 restarts empty"}
	s.RequireOutput("cluster decommission 4 --dry-run", 7, listed...)
	s.RequireOutput("cluster decommission 4 --dry-run --give-up", 0, listed...)
	s.RequireOutput("cluster decommission 4 --give-up", 2, "needs a confirmation")
	s.RequireOutput("partition reassign scratch --away-from 4", 0, "scratch-0 has no leader to copy from")
	s.RequireOutput("cluster decommission 4 --yes", 7, "remains in the cluster with 2 replicas", "decommission 4 --give-up")
	s.RequireOutput("cluster decommission 4 --status", 0, "broker 4 has 2 replicas")

	s.ApplyDoctorFix("broker-down")
	requireWorking(s, map[string]string{"saved": "a b c", "scratch": "c", "orders": "a b c"})
	followAllAdvice(s)
}

func TestAdviceAboutAnElectionThatWaitsNeedsNoSpareBroker(t *testing.T) {
	s := startForBrokerLoss(t, 3, "offsets.topic.replication.factor=3")
	s.CreateOnBrokers("orders", "3,1,2")
	s.CreateOnBrokers("scratch", "3")
	s.CommitOffset("orders", 1)
	killAndAwait(s, 3)

	s.RequireOutput("partition reassign scratch --to 1 --yes", 0, "waiting", "has no leader to copy from")
	s.RequireOutput("partition reassign --status --wait --timeout 2s", 6, "but scratch-0 has no leader", "--only leaderless")
	s.RequireOutput("cluster decommission 3 --dry-run", 7, "orders:0 keeps its records but has one replica fewer",
		"__consumer_offsets:0,1 keeps", "scratch:0 restarts empty")

	s.ApplyDoctorFix("election-waits", "decommission")
	requireWorking(s, map[string]string{"scratch": "c", "orders": "a b c"})
	if offset := s.CommittedOffset("orders"); offset != 1 {
		t.Errorf("the group is at %d", offset)
	}
	followAllAdvice(s)
}

func TestAdviceAboutAnElectionThatWaitsLetsTheBrokerReturn(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.CreateOnBrokers("orders", "3,1", "min.insync.replicas=1")
	s.MustKctl("broker", "drain", "1") // it leaves the ISR
	killAndAwait(s, 3)
	s.MustKctl("broker", "drain", "1", "--undo")

	s.ApplyDoctorFix("election-waits", "partition elect")
	requireWorking(s, map[string]string{"orders": "a b c"})
	s.Broker(3).Start()
	s.AwaitHealth()
}

func TestAdviceAboutPartitionsOnTwoLostBrokers(t *testing.T) {
	// With its default of three replicas, the controller would undo the reassignment of the offsets
	// topic.
	s := startForBrokerLoss(t, 5, "offsets.topic.replication.factor=2")
	s.CreateOnBrokers("both", "4,5", "min.insync.replicas=2")
	s.CreateOnBrokers("stale", "4,1", "min.insync.replicas=1")
	s.CommitOffset("both", 1)
	s.MustKctl("partition", "reassign", "__consumer_offsets", "--to", "4,5", "-r", "2", "--yes", "--wait")
	s.MustKctl("broker", "drain", "1") // it leaves the ISR
	killAndAwait(s, 5, 4)
	s.MustKctl("broker", "drain", "1", "--undo")

	s.RequireOutput("cluster decommission 4 --dry-run", 7, "stale:0 continues from a stale replica that ends at offset 1",
		"both:0 loses this replica, and remains leaderless while waiting for broker 5")
	found, _, _ := s.Findings("leaderless")
	for _, f := range found {
		if strings.Contains(f.Fix, "partition elect") != strings.HasPrefix(f.Subject, "stale") {
			t.Errorf("an election needs a live replica: %+v", f)
		}
	}
	s.ApplyDoctorFix("leaderless")
	requireWorking(s, map[string]string{"both": "c", "stale": "a b c"})
	s.CommitOffset("both", 1)
	followAllAdvice(s)
}

func TestAdviceAfterABrokerWasRemovedByForce(t *testing.T) {
	s := startForBrokerLoss(t, 4)
	s.CreateOnBrokers("orders", "4,1,2")
	s.CreateOnBrokers("scratch", "4")
	killAndAwait(s, 4)
	s.RequireOutput("cluster remove 4 --force --yes", 0, "still assigned as a replica of 2 partitions")

	s.ApplyDoctorFix("under-replicated")
	requireWorking(s, map[string]string{"scratch": "c", "orders": "a b c"})
	followAllAdvice(s)
}
