package powerloss

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

func TestDeletedRecordsStayDeleted(t *testing.T) {
	onEachSize(t, func(s *testCluster) {
		for topic, durability := range map[string]string{"synced": synced, "unsynced": unsynced} {
			s.create(topic, durability)
			s.produce(topic, "secret", "secret", "kept")
			var offsets kadm.Offsets
			offsets.AddOffset(topic, 0, 2, -1)
			deleted, err := s.admin().DeleteRecords(s.Ctx(), offsets)
			s.Must(err)
			s.Must(deleted.Error())
		}
		s.powerCycle()
		for _, topic := range []string{"synced", "unsynced"} {
			s.want(s.read(topic), "[kept]")
		}
	}, "replica.high.watermark.checkpoint.interval.ms=3600000")
}
