package upgrade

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
func eachRejectedRelease(t *testing.T, test func(s e2ekit.ClusterDriver, released string)) {
	for _, version := range []string{"0.1.0", "0.5.0"} {
		t.Run(version, func(t *testing.T) {
			released := proc.ReleaseBinary(t, version)
			s := e2ekit.ClusterDriver{T: t, Cluster: proc.NewCluster(t, 3)}
			s.ExpectNoLoss()
			s.SetBinary(released)
			s.Start()
			s.AwaitHealth()
			s.CreateTopic("t", 1)
			s.Write("t", "a")
			test(s, released)
		})
	}
}

func TestRollingUpgradeFromAnOldReleaseIsRejected(t *testing.T) {
	testkit.SlowParallel(t)
	eachRejectedRelease(t, func(s e2ekit.ClusterDriver, released string) {
		b := s.Broker(3)
		b.Stop()
		b.SetBinary(proc.Binary(s.T))
		b.StartWithoutWaiting()
		b.Await("say what to do", func() bool {
			status, reason := b.Readyz()
			return status == http.StatusServiceUnavailable && strings.Contains(reason, upgradeTogether) &&
				strings.Contains(b.Log(), upgradeTogether)
		})
		s.Write("t", "b")
		if b.ReportedReady() {
			s.T.Error("the upgraded broker serves clients")
		}

		b.Stop()
		b.SetBinary(released)
		b.Start()
		s.AwaitHealth()
		s.Broker(1).Stop() // broker 3 is now needed for the quorum
		s.Write("t", "c")
		s.RequireValues("t", "a b c")
	})
}

func TestReturningBrokerOfAnOldReleaseJoinsAfterItsUpgrade(t *testing.T) {
	testkit.SlowParallel(t)
	eachRejectedRelease(t, func(s e2ekit.ClusterDriver, _ string) {
		late, upgraded := s.Broker(3), s.Brokers[:2]
		late.Stop()
		s.Brokers = upgraded // clients know only these, because broker 3 is down or rejected
		s.Upgrade()
		s.Write("t", "b")
		proc.AwaitKctl(s.T, s.Cluster, "\ncluster level 6", "cluster", "status")

		late.StartWithoutWaiting()
		testkit.Eventually(s.T, "the old broker is rejected", func() bool {
			return strings.Contains(upgraded[0].Log()+upgraded[1].Log(), upgradeTogether)
		})
		s.CreateTopic("new", 1)
		s.Write("new", "a")
		s.Write("t", "c")
		for _, b := range upgraded {
			if status, reason := b.Readyz(); status != http.StatusOK {
				s.T.Errorf("an upgraded broker is not ready: %s", reason)
			}
		}
		e2ekit.RequireText(s.T, s.MustKctl("cluster", "status"), "\ncluster level 6")
		if late.ReportedReady() {
			s.T.Error("the old broker serves clients")
		}

		late.Kill()
		late.SetBinary(proc.Binary(s.T))
		s.Brokers = append(upgraded, late)
		s.AwaitAllUp()
		s.Broker(1).Stop() // broker 3 is now needed for the quorum
		s.Write("t", "d")
		s.RequireValues("t", "a b c d")
	})
}
