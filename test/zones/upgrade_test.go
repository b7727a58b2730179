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

// TestUpgradeOfNineBrokers upgrades under load, loses a zone and a link, goes back, and does the
// first two again.
func TestUpgradeOfNineBrokers(t *testing.T) {
	t.Parallel()
	released := proc.PreviousRelease(t)
	s := startKarst(t, layout{size: 9, binary: released})
	_, releasedLevel := s.levels()
	upgrade := func() {
		s.roll(proc.Binary(t), metadata.SupportedLevel())
		s.awaitSpreadVoters()
		outage(zoneAim, killZone)(s, 1, func(string, string) {})
		outage(linkAim, dropPort)(s, s.victim(away), func(string, string) {})
	}
	upgrade()
	s.roll(released, releasedLevel)
	upgrade()
	s.readBack()
}

// roll is the rolling restart of the manual.
func (s *site) roll(binary string, level metadata.Level) {
	s.say("rolling to level %d", level)
	began := time.Now()
	for _, b := range s.karst.Brokers {
		b.Stop()
		b.SetBinary(binary)
		b.Start()
		s.karst.AwaitHealth()
		s.awaitFlow()
	}
	testkit.AwaitCostly(s.t, func() error {
		inForce, supported := s.levels()
		return testkit.Unless(inForce == level && supported == level, "the level is %d of %d", inForce, supported)
	})
	s.awaitWhole()
	s.expectStalls(began, zoneAim)
	lines := s.logged(began, logImpaired)
	s.expect(lines == "", "a restart was taken for a fault:\n%s", lines)
}

// levels returns the cluster level, and the highest that a broker supports.
func (s *site) levels() (inForce, supported metadata.Level) {
	var rows []struct {
		InForce   metadata.Level `json:"cluster_level"`
		Supported metadata.Level `json:"supported_level"`
	}
	must(s.t, json.Unmarshal([]byte(s.karst.MustKctl("cluster", "status", "-o", "json")), &rows))
	for _, row := range rows {
		inForce, supported = row.InForce, max(supported, row.Supported)
	}
	return inForce, supported
}

func (s *site) awaitSpreadVoters() {
	testkit.Poll(s.t, time.Second, 2*bound, func() error {
		_, voters := s.quorum()
		in := map[string]int{}
		for _, id := range voters {
			in[s.rack(id)]++
		}
		return testkit.Unless(len(voters) == 5 && max(in["a"], in["b"], in["c"]) == 2, "the voters are %v", voters)
	})
}
