package doctorfixes

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestTopicSettingAndReplicationFindingsAreFixed(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("topic create -r 3 -c unclean.leader.election.enable=true -- -a.b plain")
	s.write("-a.b", "a")
	s.ApplyDoctorFix("unclean-elections")

	s.kctl("topic alter -c min.insync.replicas=3 plain")
	s.kctl("topic alter -c min.insync.replicas=5 -- -a.b")
	s.ApplyDoctorFix("no-slack")
	s.await("config get topic plain min.insync.replicas -o go={{.value}}", "2")

	s.kctl("topic create -r 1 -p 2 -c min.insync.replicas=2 -- -single")
	s.write("-single", "a")
	s.AwaitNoFinding("under-min-isr")
	s.kctl("topic alter -c min.insync.replicas=1 -- -single")

	// A draining broker gets no replicas, and a partition that has enough must keep them.
	s.kctl("partition reassign --to 1 --wait --yes -- -single:0")
	s.kctl("partition reassign -r 3 --wait --yes -- -single:1")
	s.kctl("broker drain 3")
	s.ApplyDoctorFix("single-replica")
	s.ApplyDoctorFix("broker-draining", "--undo")
	s.awaitNoFindings("two-replicas")
	s.await("partition list -o go={{.replicas|len}} -- -single", "2\n3\n")

	// Unregistering a broker through Kafka's API leaves its replicas assigned to the partitions.
	s.Broker(3).Stop()
	s.await("kafka-cluster unregister --id 3 --bootstrap-server "+s.Broker(1).Addr, "")
	s.ApplyDoctorFix("too-few-brokers")
	s.ApplyDoctorFix("no-slack", "config set")
	s.awaitNoFindings()
	for _, topic := range []string{"-a.b", "-single"} {
		s.write(topic, "b")
		s.awaitRecords(topic, "a b")
	}
}

func TestDecommissionCanBeCanceled(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("topic create t -p 3 -r 2")
	s.MustShell("for p in 0 1 2; do head -c 1000000 /dev/urandom | base64 | kctl produce t -p $p; done")
	s.kctl("cluster decommission 3 --throttle 1KiB/s --detach --yes")
	s.ApplyDoctorFix("broker-draining", "--cancel")
	if reassignments := s.kctl("partition reassign --status -o json"); strings.Contains(reassignments, "running") {
		t.Errorf("the broker still loses its replicas:\n%s", reassignments)
	}
	s.awaitNoFindings("two-replicas", "unbalanced") // the topic may have been placed unevenly
}

func TestNewBrokerGetsItsShareOfReplicas(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 1)
	s.kctl("topic create t -p 12")
	s.write("t", "a b")
	s.AddBroker(2).Start()
	s.AwaitHealth()
	s.ApplyDoctorFix("unbalanced")
	s.awaitNoFindings("single-replica")
	s.awaitRecords("t", "a b")
}

// The follower is dead, so the high watermark stays behind the records that are written with
// acks=1.
func TestRetentionWaitsForAReplica(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("topic create --assignments 0:1,2 -c min.insync.replicas=2 -c retention.ms=1 -- -t")
	s.Broker(2).Stop()
	s.MustShell("echo a | kctl produce --acks 1 -- -t")
	s.ApplyDoctorFixWith("retention-held", func(f proc.Finding) {
		s.requireText(s.RunFixCommands(f, "partition list"), "-t")
		s.ApplyDoctorFixWith("under-min-isr", func(proc.Finding) { s.Broker(2).Start() })
	})
	s.ApplyDoctorFix("no-slack")
	s.awaitNoFindings()
}

func TestUndoingADrainRestoresMinISR(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("topic create t -p 1")
	s.kctl("broker drain 2")
	s.Broker(3).Stop()
	s.ApplyDoctorFix("under-min-isr", "--undo")
	s.write("t", "a")
	s.awaitRecords("t", "a")
}

// No fix can restore these records, but the operator must be notified that they are lost.
func TestEmptyBrokerReportsTheRecordsLostWithItsDisk(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.kctl("topic create single --assignments 0:3")
	s.kctl("topic create short --assignments 0:3,2")
	s.kctl("topic create safe --assignments 0:3,1")
	s.Broker(2).Stop()
	for _, topic := range []string{"single", "short", "safe"} {
		s.write(topic, "a")
	}
	b := s.Broker(3)
	b.Kill()
	s.Broker(2).Start()
	s.must(os.RemoveAll(b.Data))
	b.Start()
	s.AwaitHealth()
	s.awaitRecords("safe", "a")

	var named []string
	s.ApplyDoctorFixWith("records-lost", func(f proc.Finding) {
		named = append(named, strings.Fields(f.Subject)[0])
		s.RunFixCommands(f)
	})
	slices.Sort(named)
	const counter = "karst_cluster_unclean_elections_total"
	n := s.Broker(1).Metric(counter) + s.Broker(2).Metric(counter) + b.Metric(counter)
	if n != 2 || !slices.Equal(named, []string{"short", "single"}) {
		t.Errorf("%v partitions are counted, and doctor names %q", n, named)
	}
	s.restart(3)
	if n := b.Metric(counter); n != 0 {
		t.Errorf("a restart on the same disk counts %v partitions", n)
	}
}
