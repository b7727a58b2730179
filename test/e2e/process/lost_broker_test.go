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
func startForBrokerLoss(t *testing.T, brokers int, settings ...string) testCluster {
	t.Helper()
	testkit.SlowParallel(t)
	settings = append(settings, "offsets.topic.num.partitions=2", "group.initial.rebalance.delay.ms=0")
	s := testCluster{t: t, Cluster: proc.NewCluster(t, brokers, settings...)}
	s.Start()
	s.AwaitHealth()
	return s
}

// createOnBrokers makes a topic with one partition on some brokers, and writes a and b to it.
func (s testCluster) createOnBrokers(topic, brokers string, settings ...string) {
	s.t.Helper()
	args := []string{"topic", "create", topic, "--assignments", "0:" + brokers}
	for _, setting := range settings {
		args = append(args, "-c", setting)
	}
	s.MustKctl(args...)
	s.write(topic, "a", "b")
}

// killAndAwait kills brokers, and waits until all others know it.
func (s testCluster) killAndAwait(ids ...int) {
	s.t.Helper()
	for _, id := range ids {
		s.Broker(id).Kill()
		dead := fmt.Sprintf("(%s): dead", s.Broker(id).Addr)
		proc.AwaitKctl(s.t, s.Cluster, dead, "doctor", "--only", "broker-down", "-o", "json")
	}
	testkit.Eventually(s.t, "every broker has the same metadata", func() bool {
		found, status, _ := s.Findings("metadata-lag") // the lost brokers cannot be checked
		return len(found) == 0 && (status == 0 || status == 10)
	})
}

// requireOutput runs a command of kctl, which must exit with a status and print the texts.
func (s testCluster) requireOutput(command string, status int, texts ...string) {
	s.t.Helper()
	out, printedText, got := s.Kctl(strings.Fields(command)...)
	if got != status {
		s.t.Fatalf("kctl %s: status %d, want %d\n%s%s", command, got, status, out, printedText)
	}
	e2ekit.RequireText(s.t, strings.Join(strings.Fields(out+printedText), " "), texts...)
}

// followAllAdvice follows the advice about the topics' own weaknesses, until the doctor reports no
// warning.
func (s testCluster) followAllAdvice() {
	s.t.Helper()
	testkit.Eventually(s.t, "doctor has no warning", func() bool {
		out, _, _ := s.Kctl("doctor", "-o", "json")
		var found []proc.Finding
		clean := json.Unmarshal([]byte(out), &found) == nil
		for _, f := range found {
			if f.Severity == "info" || f.ID == "disk-filling" { // that is this machine's disk
				continue
			}
			clean = false
			s.t.Logf("%+v", f)
			if f.ID == "single-replica" || f.ID == "no-slack" || f.ID == "two-replicas" || f.ID == "low-min-isr" {
				s.MustShell(f.Commands()[len(f.Commands())-1]) // the last one needs no new broker
			}
		}
		return clean
	})
}

// requireWorking writes c to each topic, and compares what it then holds.
func (s testCluster) requireWorking(values map[string]string) {
	s.t.Helper()
	for topic, want := range values {
		s.write(topic, "c")
		s.requireValues(topic, want)
	}
}

func TestAdviceAboutALostBrokerLeadsToAWorkingCluster(t *testing.T) {
	s := startForBrokerLoss(t, 4, "karst.store=file://"+t.TempDir(), "remote.log.manager.task.interval.ms=50")
	testkit.Eventually(t, "backups are possible", func() bool {
		_, _, status := s.Kctl("topic", "create", "saved", "--assignments", "0:4", "-c", "karst.backup=true")
		return status == 0
	})
	s.write("saved", "a", "b")
	s.createOnBrokers("scratch", "4")
	s.createOnBrokers("orders", "4,1,2")
	testkit.Eventually(t, "a backup is made", func() bool {
		_, _, status := s.Kctl("backup", "create")
		return status == 0
	})
	s.killAndAwait(4)

	s.requireOutput("cluster remove 4 --yes", 7, "safe choice is to restart", "`kctl cluster decommission 4 --give-up`")
	listed := []string{"saved:0 is restored from the object store up to offset 1", "scratch:0 restarts empty"}
	s.requireOutput("cluster decommission 4 --dry-run", 7, listed...)
	s.requireOutput("cluster decommission 4 --dry-run --give-up", 0, listed...)
	s.requireOutput("cluster decommission 4 --give-up", 2, "needs a confirmation")
	s.requireOutput("partition reassign scratch --away-from 4", 0, "scratch-0 has no leader to copy from")
	s.requireOutput("cluster decommission 4 --yes", 7, "remains in the cluster with 2 replicas", "decommission 4 --give-up")
	s.requireOutput("cluster decommission 4 --status", 0, "broker 4 has 2 replicas")

	s.ApplyDoctorFix("broker-down")
	s.requireWorking(map[string]string{"saved": "a b c", "scratch": "c", "orders": "a b c"})
	s.followAllAdvice()
}

func TestAdviceAboutAnElectionThatWaitsNeedsNoSpareBroker(t *testing.T) {
	s := startForBrokerLoss(t, 3, "offsets.topic.replication.factor=3")
	s.createOnBrokers("orders", "3,1,2")
	s.createOnBrokers("scratch", "3")
	s.commitAt("orders", 1)
	s.killAndAwait(3)

	s.requireOutput("partition reassign scratch --to 1 --yes", 0, "waiting", "has no leader to copy from")
	s.requireOutput("partition reassign --status --wait --timeout 2s", 6, "but scratch-0 has no leader", "--only leaderless")
	s.requireOutput("cluster decommission 3 --dry-run", 7, "orders:0 keeps its records but has one replica fewer",
		"__consumer_offsets:0,1 keeps", "scratch:0 restarts empty")

	s.ApplyDoctorFix("election-waits", "decommission")
	s.requireWorking(map[string]string{"scratch": "c", "orders": "a b c"})
	if offset := s.groupOffset("orders"); offset != 1 {
		t.Errorf("the group is at %d", offset)
	}
	s.followAllAdvice()
}

func TestAdviceAboutAnElectionThatWaitsLetsTheBrokerReturn(t *testing.T) {
	s := startForBrokerLoss(t, 3)
	s.createOnBrokers("orders", "3,1", "min.insync.replicas=1")
	s.MustKctl("broker", "drain", "1") // it leaves the ISR
	s.killAndAwait(3)
	s.MustKctl("broker", "drain", "1", "--undo")

	s.ApplyDoctorFix("election-waits", "partition elect")
	s.requireWorking(map[string]string{"orders": "a b c"})
	s.Broker(3).Start()
	s.AwaitHealth()
}

func TestAdviceAboutPartitionsOnTwoLostBrokers(t *testing.T) {
	// With its default of three replicas, the controller would undo the reassignment of the offsets
	// topic.
	s := startForBrokerLoss(t, 5, "offsets.topic.replication.factor=2")
	s.createOnBrokers("both", "4,5", "min.insync.replicas=2")
	s.createOnBrokers("stale", "4,1", "min.insync.replicas=1")
	s.commitAt("both", 1)
	s.MustKctl("partition", "reassign", "__consumer_offsets", "--to", "4,5", "-r", "2", "--yes", "--wait")
	s.MustKctl("broker", "drain", "1") // it leaves the ISR
	s.killAndAwait(5, 4)
	s.MustKctl("broker", "drain", "1", "--undo")

	s.requireOutput("cluster decommission 4 --dry-run", 7, "stale:0 continues from a stale replica that ends at offset 1",
		"both:0 loses this replica, and remains leaderless while waiting for broker 5")
	found, _, _ := s.Findings("leaderless")
	for _, f := range found {
		if strings.Contains(f.Fix, "partition elect") != strings.HasPrefix(f.Subject, "stale") {
			t.Errorf("an election needs a live replica: %+v", f)
		}
	}
	s.ApplyDoctorFix("leaderless")
	s.requireWorking(map[string]string{"both": "c", "stale": "a b c"})
	s.commitAt("both", 1)
	s.followAllAdvice()
}

func TestAdviceAfterABrokerWasRemovedByForce(t *testing.T) {
	s := startForBrokerLoss(t, 4)
	s.createOnBrokers("orders", "4,1,2")
	s.createOnBrokers("scratch", "4")
	s.killAndAwait(4)
	s.requireOutput("cluster remove 4 --force --yes", 0, "still assigned as a replica of 2 partitions")

	s.ApplyDoctorFix("under-replicated")
	s.requireWorking(map[string]string{"scratch": "c", "orders": "a b c"})
	s.followAllAdvice()
}
