//go:build zones && linux

package zones

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

// TestUpgradeOfNineBrokersToleratesZoneFaults upgrades a cluster under load, and tests the loss of
// a zone and of a link. It then rolls back, and repeats the upgrade and the faults.
func TestUpgradeOfNineBrokersToleratesZoneFaults(t *testing.T) {
	t.Parallel()
	released := proc.PreviousReleaseBinary(t)
	s := startKarst(t, layout{size: 9, binary: released})
	_, releasedLevel := s.levels()
	upgrade := func() {
		s.rollingRestart(proc.Binary(t), metadata.SupportedLevel())
		s.awaitSpreadVoters()
		outageTrial(zoneTarget, killZone)(s, 1, func(string, string) {})
		outageTrial(linkTarget, dropPort)(s, s.victim(otherZone), func(string, string) {})
	}
	upgrade()
	s.rollingRestart(released, releasedLevel)
	upgrade()
	s.readBack()
}

// rollingRestart follows the manual's procedure.
func (s *zonedCluster) rollingRestart(binary string, level metadata.ClusterLevel) {
	s.logf("rolling to level %d", level)
	began := time.Now()
	for _, b := range s.karst.Brokers {
		b.Stop()
		b.SetBinary(binary)
		b.Start()
		s.karst.AwaitHealth()
		s.awaitProgress()
	}
	testkit.AwaitCostly(s.t, func() error {
		current, supported := s.levels()
		return testkit.ErrorUnless(current == level && supported == level, "the level is %d of %d", current, supported)
	})
	s.awaitFullyRecovered()
	s.expectStalls(began, zoneTarget)
	lines := s.logged(began, logImpaired)
	s.expect(lines == "", "a restart was taken for a fault:\n%s", lines)
}

// levels returns the cluster level, and the highest that a broker supports.
func (s *zonedCluster) levels() (current, supported metadata.ClusterLevel) {
	var rows []struct {
		Current   metadata.ClusterLevel `json:"cluster_level"`
		Supported metadata.ClusterLevel `json:"supported_level"`
	}
	must(s.t, json.Unmarshal([]byte(s.karst.MustKctl("cluster", "status", "-o", "json")), &rows))
	for _, row := range rows {
		current, supported = row.Current, max(supported, row.Supported)
	}
	return current, supported
}

func (s *zonedCluster) awaitSpreadVoters() {
	testkit.Poll(s.t, time.Second, 2*maxWait, func() error {
		_, voters := s.quorum()
		in := map[string]int{}
		for _, id := range voters {
			in[s.rack(id)]++
		}
		return testkit.ErrorUnless(len(voters) == 5 && max(in["a"], in["b"], in["c"]) == 2, "the voters are %v", voters)
	})
}
