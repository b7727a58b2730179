package doctorfixes

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func startOnSmallDisks(t *testing.T, n int, settings ...string) testCluster {
	s := testCluster{proc.NewClusterOf(t, n, func(int) proc.Options {
		return proc.Options{Settings: append([]string{smallDisk(t)}, settings...)}
	}), t}
	s.Start()
	s.AwaitHealth()
	return s
}

// produceOldRecords writes records that are three days old to the first partition of the topic t.
func (s testCluster) produceOldRecords(megabytes int) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	cl := s.client()
	for range 20 * megabytes {
		r := randomRecord("t", 0)
		r.Timestamp = time.Now().AddDate(0, 0, -3)
		s.must(cl.ProduceSync(ctx, r).FirstErr())
	}
}

// fillBeyondReserve fills the small disks of three brokers until their free space is below the
// reserve.
func (s testCluster) fillBeyondReserve() {
	s.t.Helper()
	s.kctl("topic create t --assignments 0:1,2,3")
	s.produceOldRecords(12)
	s.kctl("config set broker default karst.disk.reserve=24000000")
	s.AwaitFinding("dir-full")
}

func TestShorterDefaultRetentionCanBeRolledOutOnFullDisks(t *testing.T) {
	testkit.SlowParallel(t)
	s := startOnSmallDisks(t, 3)
	s.fillBeyondReserve()
	plan := s.MustShell("kctl config set broker 3 log.retention.ms=3600000 --dry-run")
	if strings.Contains(plan, "will lose") || !strings.Contains(plan, "the new default deletes no records") {
		t.Errorf("the plan for one broker is: %s", plan)
	}
	for id := 1; id <= 3; id++ {
		s.restart(id, "log.retention.hours=24")
		s.EndRetentionGracePeriod()
		b := s.Broker(id)
		b.Await("become ready", func() bool { status, _ := b.Readyz(); return status == http.StatusOK })
		if id < 3 {
			testkit.AwaitCostly(t, func() error {
				out, printed, _ := s.Kctl("cluster", "health")
				return testkit.ErrorUnless(strings.Contains(out+printed, "log.retention.ms=86400000"), "%s%s", out, printed)
			})
		}
	}
	s.AwaitNoFinding("dir-full")
	s.write("t", "a")
	s.awaitRecords("t", "a")
}

func TestClusterDefaultOverridesAddedBrokerWithoutRetention(t *testing.T) {
	testkit.SlowParallel(t)
	s := startOnSmallDisks(t, 3, "log.retention.bytes=4194304")
	added := s.AddBroker(4)
	added.Start()
	s.AwaitFinding("settings-differ")
	added.Stop()
	s.fillBeyondReserve()
	const fixCommand = "kctl config set broker default log.retention.bytes=4194304"
	for _, id := range []string{"settings-differ", "dir-full"} {
		if f := s.AwaitFinding(id); f.Commands()[0] != fixCommand || !strings.Contains(f.Fix, "deletes the oldest records") {
			t.Errorf("the fix of %s is: %s", id, f.Fix)
		}
	}
	s.requireText(s.MustShell("kctl topic alter t -c retention.bytes=4194304 --dry-run"), "t will lose the records")
	s.requireText(s.MustShell(fixCommand), "t will lose the records")
	added.Start()
	s.AwaitNoFinding("dir-full")
}

func TestLeaderWithoutAControllerFreesItsDisk(t *testing.T) {
	testkit.SlowParallel(t)
	s := startOnSmallDisks(t, 2)
	var voter int
	_, err := fmt.Sscan(s.kctl("cluster status -o go={{.controller}}"), &voter)
	s.must(err)
	s.kctl(fmt.Sprint("topic create t -c retention.bytes=4194304 --assignments 0:", 3-voter))
	s.Broker(voter).Stop()
	s.AwaitFinding("no-controller")
	s.produceOldRecords(100)
}
