package cluster

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

func TestLeadershipsLeaveBrokersThatCannotWrite(t *testing.T) {
	s := startSeveral(t, 3)
	s.topic(s.members[0], all...)
	lead := s.leader()
	follower := s.other(lead)
	writer := s.other(lead, follower)
	lead.full.Store(true)
	follower.full.Store(true)
	s.until(writer, "all leaderships on the broker with room", func(im *metadata.Image) bool {
		return partition(im, 0).Leader == writer.id && partition(im, 1).Leader == writer.id && partition(im, 2).Leader == writer.id
	})
	s.until(writer, "both reported", func(*metadata.Image) bool { return len(writer.View().Unwritable) == 2 })
	lead.full.Store(false)
	follower.full.Store(false)
	s.until(writer, "both able to write again", func(*metadata.Image) bool { return len(writer.View().Unwritable) == 0 })
}
