package powerloss

import (
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// tiering and backingUp are topic settings.
var (
	tiering   = []string{"remote.storage.enable=true", "local.retention.ms=1"}
	backingUp = []string{"karst.backup=true"}
)

// withStore returns the settings of an object store that survives the loss of every machine, and to
// which each record is uploaded immediately.
func withStore(t *testing.T) []string {
	return []string{
		"karst.store=file://" + t.TempDir(), "karst.store.upload.interval.ms=20", "karst.backup.interval.ms=0",
		"remote.log.manager.task.interval.ms=20", "log.retention.check.interval.ms=50",
	}
}

// awaitArchived waits until the store has a topic's records up to end. If the topic is tiered, it
// also waits until the leader has deleted them locally.
func (s *testCluster) awaitArchived(topic string, end int64, tiered bool) {
	s.Helper()
	cl := s.NewClient(kgo.RequestRetries(0))
	done := func(p kctlmsg.ArchivedPartition) bool {
		return p.ArchivedEnd >= end && (!tiered || p.LocalStart >= end)
	}
	testkit.Eventually(s, fmt.Sprint(topic, " is archived up to ", end), func() bool {
		return slices.ContainsFunc(cl.SeedBrokers(), func(b *kgo.Broker) bool {
			a, err := kctlmsg.DescribeArchive.Call(s.Context(), b, kctlmsg.DescribeArchiveRequest{Topic: topic})
			return err == nil && len(a.Topics) > 0 && slices.ContainsFunc(a.Topics[0].Partitions, done)
		})
	})
}

// leadPreferred waits until all replicas of a topic are in sync and the first leads. It returns
// that one.
func (s *testCluster) leadPreferred(topic string) *testcluster.Broker {
	s.Helper()
	admin, partition := s.admin(), kadm.TopicsSet{topic: {0: {}}}
	req := &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
	var p kmsg.MetadataResponseTopicPartition
	for _, b := range s.NewClient().SeedBrokers() { // a broker with stale metadata may return an earlier leader
		testkit.Eventually(s, "the first replica of "+topic+" leads", func() bool {
			_, _ = admin.ElectLeaders(s.Ctx(), kadm.ElectPreferredReplica, partition) // fails until it is in sync
			resp, err := req.RequestWith(s.Ctx(), b)
			if err != nil || len(resp.Topics[0].Partitions) == 0 {
				return false
			}
			p = resp.Topics[0].Partitions[0]
			return p.Leader == p.Replicas[0] && len(p.ISR) == len(p.Replicas)
		})
	}
	return s.Brokers[p.Leader-1]
}

// No log is synced in the background, and no checkpoint is written. One transaction is open in the
// archive during the power loss, and another while a replica catches up from below the local log
// start offset.
func TestLogStartOfATieredTopicDoesNotJump(t *testing.T) {
	testkit.SlowParallel(t)
	run := func(s *testCluster) {
		x := s.transactor("tiered", false)
		x.loseFromHere()
		s.AlterConfigs(x.name, tiering...)
		s.produce(x.name, "first")
		x.write("aborted")
		s.awaitArchived(x.name, 2, true)
		s.powerCycle()
		x.end(abort)
		x.write("aborted too") // before the power loss: its client would stay with a dead coordinator
		var absent []*testcluster.Broker
		if len(s.Brokers) > 1 {
			absent = append(absent, s.leadPreferred(x.name))
			s.cutPower(absent...)
		}
		s.produce(x.name, "second")
		s.awaitArchived(x.name, 5, true)
		s.StartBrokers(absent...)
		s.leadPreferred(x.name)
		x.end(abort)
		x.wantCommitted("[first second]")

		first := s.poll(s.NewClient(kgo.ConsumeTopics(x.name)), "end 1")[0]
		var ask kadm.OffsetForLeaderEpochRequest
		ask.Add(x.name, 0, first.LeaderEpoch)
		ends, err := s.admin().OffsetForLeaderEpoch(s.Ctx(), ask)
		s.Must(err)
		if end := ends[x.name][0]; first.Offset != 0 || end.LeaderEpoch != first.LeaderEpoch || end.EndOffset > 2 {
			s.Errorf("offset %d is first, and its epoch %d ends at %+v", first.Offset, first.LeaderEpoch, end)
		}
	}
	for _, n := range []int{1, 3} { // each cluster needs a store of its own
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			run(newCluster(t, n, append(withStore(t), "replica.high.watermark.checkpoint.interval.ms=3600000")...))
		})
	}
}

// createOn makes a topic with unclean elections, whose first replica leads.
func (s *testCluster) createOn(topic string, replicas []int32, pairs ...string) {
	s.Helper()
	t := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: -1, ReplicationFactor: -1}
	t.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}}
	pairs = append([]string{"unclean.leader.election.enable=true", "min.insync.replicas=1"}, pairs...)
	for name, value := range testcluster.ParseSettings(pairs...) {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := &kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{t}}
	resp, err := req.RequestWith(s.Ctx(), s.NewClient())
	s.Must(err)
	s.want(resp.Topics[0].ErrorCode, "0")
}

// Broker 3 is missing records and is elected anyway. Broker 2 returns with records that only it
// has, and later with an empty disk.
func TestEmptyLeaderLosesNothingThatIsArchived(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 3, withStore(t)...)
	kinds := map[string][]string{"tiered": tiering, "backed-up": backingUp}
	two, three := s.Brokers[1], s.Brokers[2]
	for topic, settings := range kinds {
		s.createOn(topic, []int32{2, 3}, settings...)
		s.createOn(topic+"-alone", []int32{2}, settings...)
		s.produce(topic, "a")
		s.produce(topic+"-alone", "a", "b")
	}
	s.cutPower(three)
	for topic := range kinds {
		s.produce(topic, "b", "c")
		s.awaitArchived(topic, 3, topic == "tiered")
		s.awaitArchived(topic+"-alone", 2, false)
	}
	s.AlterConfigs("tiered", "local.retention.ms=-2", "remote.log.copy.disable=true")
	s.createOn("later", []int32{2})
	s.produce("later", "broker 2 has the new settings")
	s.produce("tiered", "lost")
	s.cutPower(two)

	s.StartBrokers(three)
	served := map[string]string{}
	for topic := range kinds {
		s.produce(topic, "d")
		all := s.read(topic)
		served[topic] = fmt.Sprint(all)
		// An upload that began before the new settings may have saved that record.
		s.want(slices.DeleteFunc(all, func(v string) bool { return v == "lost" }), "[a b c d]")
	}
	leadOnTwo := func() {
		for topic := range kinds {
			s.leadPreferred(topic)
			s.want(s.read(topic), served[topic])
			s.want(s.read(topic+"-alone"), "[a b]")
		}
	}
	s.StartBrokers(two)
	leadOnTwo()

	s.cutPower(two)
	two.ReplaceDisk()
	s.StartBrokers(two)
	leadOnTwo()
}
