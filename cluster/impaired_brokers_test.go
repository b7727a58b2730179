package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
)

func TestLeadershipMovesOffUnwritableBrokers(t *testing.T) {
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	lead := s.leader()
	follower := s.other(lead)
	writer := s.other(lead, follower)
	lead.full.Store(true)
	follower.full.Store(true)
	s.until(writer, "all leaderships on the broker with room", func(im *metadata.Image) bool {
		return partition(im, 0).Leader == writer.id && partition(im, 1).Leader == writer.id && partition(im, 2).Leader == writer.id
	})
	s.until(writer, "both reported", func(*metadata.Image) bool { return len(writer.ImpairmentState().Brokers) == 2 })
	lead.full.Store(false)
	follower.full.Store(false)
	s.until(writer, "both able to write again", func(*metadata.Image) bool { return writer.ImpairmentState().AllHealthy() })
}

func TestControllerRemovesStuckBrokerFromISRs(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 3)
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
	s.until(other, "that it is stuck", func(*metadata.Image) bool { return !other.ImpairmentState().CanAppend(stuck.id) })
	stuck.stuck.Store(false)
	s.until(other, "that it is free", func(*metadata.Image) bool { return other.ImpairmentState().AllHealthy() })
}

func TestSlowControllerIsOnlyReportedUntilAvoidanceIsEnabled(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.topic(s.members[0], all...)
	slow := s.leader()
	other := s.other(slow)
	steps := func(on string) {
		set := metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceBroker},
			Set:      map[string]string{"karst.impaired.avoid.enable": on},
		}
		if err := other.Member.log.propose(s.within(), []metadata.Command{set})[0]; err != nil {
			t.Fatal(err)
		}
	}
	avoided := func(im *metadata.Image) bool {
		topic, _ := im.Topic("t")
		return !slices.ContainsFunc(topic.Partitions, func(p metadata.Partition) bool {
			return slices.Contains(p.ISR, slow.id)
		})
	}
	steps("false")
	slow.syncTime.Store(int64(time.Second))
	s.until(other, "a verdict that has stood for a while", func(*metadata.Image) bool {
		b, named := other.ImpairmentState().Broker(slow.id)
		return named && time.Since(b.Since) > 2*maintenanceInterval
	})
	if avoided(other.Image()) {
		t.Fatal("the broker has left the ISRs")
	}
	steps("true")
	s.until(other, "another controller, and ISRs without it", func(im *metadata.Image) bool {
		return avoided(im) && !slow.quorum.IsLeader()
	})
}
