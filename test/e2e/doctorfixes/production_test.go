package doctorfixes

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func TestBrokerGrowsIntoAClusterWithThreeReplicas(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1)
	s.kctl("topic create -p 3 -- -a.b")
	s.write("-a.b", "a")
	s.awaitNoFindings() // without the flag, the doctor requires none of this
	s.ApplyDoctorFixWith("small-cluster", func(f proc.Finding) {
		s.requireText(f.Fix, "add 2 brokers with --join")
		s.AddBroker(2).Start()
		s.AddBroker(3).Start()
		s.AwaitHealth()
	})
	s.kctl("partition reassign -r 2 --wait --yes -- -a.b")
	s.ApplyDoctorFix("two-replicas")
	s.kctl("topic create pair --assignments 0:1,2")
	s.kctl("topic create own -c min.insync.replicas=1")
	s.requireText(s.ApplyDoctorFix("low-min-isr").Fix, "topic own")
	s.ApplyDoctorFix("two-replicas")
	s.awaitNoFindings()
	s.Broker(1).Kill()
	s.write("pair", "p")
	s.write("-a.b", "b")
	s.awaitRecords("-a.b", "a b")
}

func TestClusterIsMadeReadyForProduction(t *testing.T) {
	testkit.SlowParallel(t)
	s := testCluster{proc.NewClusterOf(t, 3, func(int) proc.Options {
		return proc.Options{Env: []string{"GOMEMLIMIT=off"}} // the tests may run in a container with a limit
	}), t}
	s.Start()
	s.AwaitHealth()
	s.kctl("topic create -- -a.b")
	s.write("-a.b", "a")
	s.awaitNoFindings()
	out, _, status := s.Kctl("doctor", "--production")
	if status != 10 || !strings.Contains(out, "rack-missing") {
		t.Fatalf("status %d:\n%s", status, out)
	}

	// One rolling restart applies all three fixes that need a restart.
	s.requireText(s.AwaitFinding("no-backups").Fix, "set karst.store and karst.store.key")
	store := append(storeSettings(t.TempDir()), "karst.store.key="+strings.Repeat("5a", 32))
	s.ApplyDoctorFixWith("no-memory-limit", func(memory proc.Finding) {
		s.requireText(memory.Fix, "set karst.memory.limit")
		s.ApplyDoctorFixWith("rack-missing", func(rack proc.Finding) {
			s.requireText(rack.Fix, "set broker.rack")
			for id := 1; id <= 3; id++ {
				s.restart(id, append(store, "karst.memory.limit=512MiB", fmt.Sprint("broker.rack=r", id))...)
				s.AwaitHealth()
			}
		})
	})
	s.AwaitNoFinding("store-halted")
	s.RunFixCommands(s.AwaitFinding("no-backups"), "karst.backup=true")
	s.ApplyDoctorFix("no-backups", "karst.backup.interval.ms")
	s.kctl("topic alter -c karst.backup=false -- -a.b")
	s.ApplyDoctorFix("topic-without-backup")
	s.kctl("backup create")

	s.awaitNoFindings()
	var found []proc.Finding
	out, printed, status := s.Kctl("doctor", "--production", "-o", "json")
	s.must(json.Unmarshal([]byte(out), &found))
	found = slices.DeleteFunc(found, func(f proc.Finding) bool {
		return f.Severity == "info" && slices.Contains(hostDependentFindings, f.ID)
	})
	unfit := slices.ContainsFunc(found, func(f proc.Finding) bool { return slices.Contains(hostDependentFindings, f.ID) })
	if (status != 0) != unfit || strings.Contains(printed, "nothing to do") {
		t.Errorf("status %d:\n%s%s", status, out, printed)
	}
	if !strings.Contains(out, "no-notifications") {
		t.Errorf("the missing webhook, which leaves the status alone, is not mentioned:\n%s", out)
	}
	for _, f := range found {
		if f.ID != "check-yourself" && f.ID != "no-notifications" && !slices.Contains(hostDependentFindings, f.ID) {
			t.Errorf("%+v is left", f)
		}
	}
	s.awaitRecords("-a.b", "a")
}

func TestSingleZoneFindingsCanBeAccepted(t *testing.T) {
	testkit.SlowParallel(t)
	for id, settings := range map[string][]string{"rack-holds-quorum": {"broker.rack=a"}, "rack-missing": nil} {
		s := startCluster(t, 3, settings...)
		s.RunFixCommands(s.AwaitFinding(id), "notify accept")
		s.await("doctor --production --only "+id, "accepted")
	}
}

func TestFixesMakeTheClusterTolerateARackFailure(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 3)
	for i, rack := range []string{"a", "a", "b"} {
		s.Broker(i + 1).AddSettings("broker.rack=" + rack)
	}
	s.Start()
	s.AwaitHealth()
	s.kctl("topic create -p 3 -- -a.b")
	s.write("-a.b", "a")
	s.ApplyDoctorFixWith("rack-holds-quorum", func(f proc.Finding) {
		s.requireText(f.Fix, "at least three racks")
		s.AddBroker(4, "broker.rack=c").Start()
		s.AwaitHealth() // not before the voters are spread
		s.requireText(s.kctl("cluster raft list -o go={{.broker}}={{.role}}"), "4=voter")
	})
	s.ApplyDoctorFix("rack-shared")
	s.AwaitHealth()
	s.Broker(1).Kill()
	s.Broker(2).Kill()
	s.write("-a.b", "b")
	s.awaitRecords("-a.b", "a b")
}

func TestClusterGrowsFromOneBrokerIntoThreeZones(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 1, "group.initial.rebalance.delay.ms=0")
	s.Broker(1).AddSettings("broker.rack=a")
	s.Start()
	s.kctl("topic create -p 3 -- -a.b")
	s.write("-a.b", "a")
	const read = "consume -g g -s start -n 1 -- -a.b"
	s.await(read, "a")
	s.awaitNoFindings()
	s.AddBroker(2, "broker.rack=a").Start()
	s.AddBroker(3, "broker.rack=a").Start()
	s.AwaitHealth()
	s.ApplyDoctorFix("single-replica")
	s.await("partition list --internal -o go={{.isr|len}} __consumer_offsets", "3")
	s.AddBroker(4, "broker.rack=b").Start()
	s.AddBroker(5, "broker.rack=c").Start()
	s.AwaitHealth()

	plain, _, _ := s.Kctl("doctor", "-o", "go={{.id}} {{.subject}}")
	for _, want := range []string{"rack-shared __consumer_offsets", "rack-shared -a.b"} {
		s.requireText(plain, want)
	}
	s.ApplyDoctorFix("rack-shared")
	s.kctl("topic create wide -r 4 -c min.insync.replicas=3")
	s.ApplyDoctorFix("rack-shared", "min.insync.replicas=2")
	s.awaitNoFindings("unbalanced")

	for id := 1; id <= 3; id++ {
		s.Broker(id).Kill()
	}
	s.write("-a.b", "b")
	s.write("wide", "w")
	s.await(read, "b")
	s.awaitRecords("-a.b", "a b")
}
