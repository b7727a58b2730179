package process

import (
	"net/http"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

const upgradeTogether = "stop all brokers and upgrade them together"

// eachRejectedRelease runs a subtest for the first and the last release that this build rejects as
// a peer. The release runs three brokers, and the topic t has the record "a".
func eachRejectedRelease(t *testing.T, test func(s testCluster, released string)) {
	for _, version := range []string{"0.1.0", "0.5.0"} {
		t.Run(version, func(t *testing.T) {
			released := proc.ReleaseBinary(t, version)
			s := testCluster{t: t, Cluster: proc.NewCluster(t, 3)}
			s.ExpectNoLoss()
			s.SetBinary(released)
			s.Start()
			s.AwaitHealth()
			s.topic("t", 1)
			s.write("t", "a")
			test(s, released)
		})
	}
}

func TestRollingUpgradeFromAnOldReleaseIsRejected(t *testing.T) {
	testkit.SlowParallel(t)
	eachRejectedRelease(t, func(s testCluster, released string) {
		b := s.Broker(3)
		b.Stop()
		b.SetBinary(proc.Binary(s.t))
		b.StartWithoutWaiting()
		b.Await("say what to do", func() bool {
			status, reason := b.Readyz()
			return status == http.StatusServiceUnavailable && strings.Contains(reason, upgradeTogether) &&
				strings.Contains(b.Log(), upgradeTogether)
		})
		s.write("t", "b")
		if b.ReportedReady() {
			s.t.Error("the upgraded broker serves clients")
		}

		b.Stop()
		b.SetBinary(released)
		b.Start()
		s.AwaitHealth()
		s.Broker(1).Stop() // broker 3 is now needed for the quorum
		s.write("t", "c")
		s.requireValues("t", "a b c")
	})
}

func TestReturningBrokerOfAnOldReleaseJoinsAfterItsUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	eachRejectedRelease(t, func(s testCluster, _ string) {
		late, upgraded := s.Broker(3), s.Brokers[:2]
		late.Stop()
		s.Brokers = upgraded // clients know only these, because broker 3 is down or rejected
		s.Upgrade()
		s.write("t", "b")
		proc.AwaitKctl(s.t, s.Cluster, "\ncluster level 6", "cluster", "status")

		late.StartWithoutWaiting()
		testkit.Eventually(s.t, "the old broker is rejected", func() bool {
			return strings.Contains(upgraded[0].Log()+upgraded[1].Log(), upgradeTogether)
		})
		s.topic("new", 1)
		s.write("new", "a")
		s.write("t", "c")
		for _, b := range upgraded {
			if status, reason := b.Readyz(); status != http.StatusOK {
				s.t.Errorf("an upgraded broker is not ready: %s", reason)
			}
		}
		e2ekit.RequireText(s.t, s.MustKctl("cluster", "status"), "\ncluster level 6")
		if late.ReportedReady() {
			s.t.Error("the old broker serves clients")
		}

		late.Kill()
		late.SetBinary(proc.Binary(s.t))
		s.Brokers = append(upgraded, late)
		s.awaitAllUp()
		s.Broker(1).Stop() // broker 3 is now needed for the quorum
		s.write("t", "d")
		s.requireValues("t", "a b c d")
	})
}
