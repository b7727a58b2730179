package cluster

import (
	"slices"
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
	s.until(writer, "both reported", func(*metadata.Image) bool { return len(writer.Impaired().Brokers) == 2 })
	lead.full.Store(false)
	follower.full.Store(false)
	s.until(writer, "both able to write again", func(*metadata.Image) bool { return writer.Impaired().AllWell() })
}

func TestControllerTakesAStuckBrokerOutOfTheISRs(t *testing.T) {
	t.Parallel()
	s := startSeveral(t, 3)
	s.topic(s.members[0], all...)
	stuck := s.other(s.leader())
	other := s.other(s.leader(), stuck)
	stuck.stuck.Store(true)
	s.until(other, "every ISR without it", func(im *metadata.Image) bool {
		topic, _ := im.Topic("t")
		return !slices.ContainsFunc(topic.Partitions, func(p metadata.Partition) bool {
			return len(p.ISR) != 2 || slices.Contains(p.ISR, stuck.id) || len(p.ELR) > 0
		})
	})
	s.until(other, "that it is stuck", func(*metadata.Image) bool { return !other.Impaired().Works(stuck.id) })
	stuck.stuck.Store(false)
	s.until(other, "that it is free", func(*metadata.Image) bool { return other.Impaired().AllWell() })
}
