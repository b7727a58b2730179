package powerloss

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
)

func (s *testCluster) commit(group, topic string, offset int64, epoch int32) {
	s.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, offset, epoch)
	s.Must(s.admin().CommitAllOffsets(s.Ctx(), group, offsets))
}

// committed is the group's offset in a topic, or -1.
func (s *testCluster) committed(group, topic string) int64 {
	s.Helper()
	offsets, err := groupoffsets.Fetch(s.Ctx(), s.admin(), group)
	s.Must(err)
	if o, ok := offsets.Lookup(topic, 0); ok {
		return o.At
	}
	return -1
}

// The offset commit is synced and the records below it are not. New records reuse their offsets.
func TestGroupReadsTheRecordsAtReusedOffsets(t *testing.T) {
	onEachSize(t, func(s *testCluster) {
		s.create("some-lost", unsynced, "flush.messages=2")
		s.create("all-lost", unsynced)
		for _, topic := range []string{"some-lost", "all-lost"} {
			s.produce(topic, "a", "b", "c")
			read := s.poll(s.NewClient(kgo.ConsumeTopics(topic)), "c")
			s.commit("with-epoch", topic, 3, read[2].LeaderEpoch)
			s.commit("without-epoch", topic, 3, -1)
			s.commit("ahead", topic, 100, -1)
		}
		s.powerCycle()
		for _, topic := range []string{"some-lost", "all-lost"} {
			s.produce(topic, "d", "e", "f", "g")
			for _, group := range []string{"with-epoch", "without-epoch"} {
				cl := s.NewClient(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
					kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
				s.want(values(s.poll(cl, "g")), "[d e f g]")
				cl.Close()
			}
			s.want(s.committed("ahead", topic), "100") // nobody read there, so nothing was lost
		}
	})
}

// The deletion of the topic is synced and that of its offsets is not.
func TestOffsetsOfADeletedTopicStayDeleted(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		s.create("orders", unsynced)
		s.commit("new", "orders", 5, -1)
		// Versions 2 to 4 can request their own retention. The record format for that has no field
		// for the topic id.
		old := &kmsg.OffsetCommitRequest{Group: "old", Generation: -1, RetentionTimeMillis: 1 << 30}
		old.Topics = []kmsg.OffsetCommitRequestTopic{
			{Topic: "orders", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 5}}},
		}
		_, err := old.RequestWith(s.Ctx(), s.NewClient(upToVersion(kmsg.OffsetCommit, 2)))
		s.Must(err)
		s.want(s.committed("old", "orders"), "5")
		s.setDurability("__consumer_offsets", unsynced)
		_, err = s.admin().DeleteTopic(s.Ctx(), "orders")
		s.Must(err)

		s.powerCycle()
		// Version 10 names topics by id, and therefore lists none that is gone.
		byName := kadm.NewClient(s.NewClient(upToVersion(kmsg.OffsetFetch, 9)))
		for _, group := range []string{"new", "old"} {
			testkit.Eventually(s, group+" has no offsets", func() bool {
				offsets, err := groupoffsets.Fetch(s.Ctx(), byName, group)
				return err == nil && len(offsets) == 0
			})
		}
		s.create("orders", unsynced)
		s.want([]int64{s.committed("new", "orders"), s.committed("old", "orders")}, "[-1 -1]")
	})
}

func upToVersion(key kmsg.Key, version int16) kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(key.Int16(), version)
	return kgo.MaxVersions(versions)
}
