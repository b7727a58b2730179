package powerloss

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/karstlog/karst/internal/testkit"
)

// The end of a reassignment is synced and deletes the old replica. The new one must be synced too.
func TestReassignedPartitionKeepsWhatWasSynced(t *testing.T) {
	t.Parallel()
	s := newCluster(t, 3)
	admin := s.admin()
	_, err := admin.CreateTopic(s.Ctx(), 1, 1, nil, "ledger")
	s.Must(err)
	s.produce("ledger", "old")
	s.setDurability("ledger", unsynced)
	replicas := func() []int32 {
		topics, err := s.admin().ListTopics(s.Ctx(), "ledger")
		s.Must(err)
		return topics["ledger"].Partitions[0].Replicas
	}
	var from []int32
	testkit.Eventually(t, "the topic is known", func() bool { from = replicas(); return len(from) > 0 })
	to := []int32{from[0]%3 + 1}
	var reassignment kadm.AlterPartitionAssignmentsReq
	reassignment.Assign("ledger", 0, to)
	moved, err := admin.AlterPartitionAssignments(s.Ctx(), reassignment)
	s.Must(err)
	s.Must(moved.Error())
	testkit.Eventually(t, "the partition has moved", func() bool { return slices.Equal(replicas(), to) })
	s.powerCycle()
	s.want(s.read("ledger"), "[old]")
}
