package powerloss

import (
	"slices"
	"testing"

	"github.com/karstlog/karst/internal/testkit"
)

// Machines do not lose power at the same moment. The first one leaves the ISR and does not return.
// The partition is empty, like most partitions of a new __consumer_offsets.
func TestEmptyPartitionGetsALeaderAfterAStaggeredPowerLoss(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 3)
	s.create("idle", unsynced, "min.insync.replicas=2")
	admin := s.admin()
	s.cutPower(s.Brokers[2:]...)
	testkit.Eventually(s, "broker 3 has left the ISR", func() bool {
		topics, err := admin.ListTopics(s.Ctx(), "idle")
		isr := topics["idle"].Partitions[0].ISR
		return err == nil && len(isr) == 2 && !slices.Contains(isr, 3)
	})
	s.cutPower(s.Brokers[:2]...)
	s.StartBrokers(s.Brokers[:2]...)
	s.want(s.read("idle"), "[]")
}
