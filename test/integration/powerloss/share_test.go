package powerloss

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
)

// configureGroup takes pairs of name and value.
func (s *testCluster) configureGroup(group string, configs ...string) {
	s.Helper()
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for i := 0; i < len(configs); i += 2 {
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: configs[i], Value: &configs[i+1]})
	}
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}
	resp, err := req.RequestWith(s.Ctx(), s.NewClient())
	s.Must(err)
	s.want(resp.Resources[0].ErrorCode, "0")
}

// shareStart waits until a share group has a start offset, and returns it.
func (s *testCluster) shareStart(group string) (start int64) {
	s.Helper()
	cl := s.NewClient()
	testkit.Eventually(s, "the group has a start offset", func() bool {
		req := &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: group}}}
		resp, err := req.RequestWith(s.Ctx(), cl)
		if err != nil || len(resp.Groups[0].Topics) == 0 {
			return false
		}
		p := resp.Groups[0].Topics[0].Partitions[0]
		start = p.StartOffset
		return p.ErrorCode == 0 && start >= 0
	})
	return start
}

// reject has a share group reject the record "bad", whose dead-letter record goes to an unsynced
// topic.
func (s *testCluster) reject() {
	s.Helper()
	s.configureGroup("workers", "share.auto.offset.reset", "earliest",
		"errors.deadletterqueue.topic.name", "dlq.jobs", "errors.deadletterqueue.copy.record.enable", "true")
	s.create("dlq.jobs", unsynced, "errors.deadletterqueue.group.enable=true")
	s.create("jobs", synced)
	s.produce("jobs", "bad")
	worker := s.NewClient(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	s.poll(worker, "bad")[0].Ack(kgo.AckReject)
	s.Must(worker.FlushAcks(s.Ctx()))
	testkit.Eventually(s, "the record is done", func() bool { return s.shareStart("workers") == 1 })
	worker.Close()
}

// The share state that marks the record as done is synced, so its dead-letter record must be synced
// too.
func TestDeadLetterRecordIsAsDurableAsTheShareState(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		s.reject()
		s.powerCycle()
		s.want(s.read("dlq.jobs"), "[bad]")
	})
}

// The leader of the dead-letter topic loses power first and leaves the ISR, so its disk does not
// count.
func TestDeadLetterRecordSurvivesTheLossOfItsLeader(t *testing.T) {
	testkit.SlowParallel(t)
	s := newCluster(t, 3)
	s.reject()
	admin := s.admin()
	topics, err := admin.ListTopics(s.Ctx(), "dlq.jobs")
	s.Must(err)
	leader := topics["dlq.jobs"].Partitions[0].Leader
	s.cutPower(s.Brokers[leader-1])
	testkit.Eventually(s, "the leader has left the ISR", func() bool {
		topics, err := admin.ListTopics(s.Ctx(), "dlq.jobs")
		isr := topics["dlq.jobs"].Partitions[0].ISR
		return err == nil && len(isr) == 2 && !slices.Contains(isr, leader)
	})
	s.powerCycle()
	s.want(s.read("dlq.jobs"), "[bad]")
}

// The group record, which indicates that the share state exists, is synced. So is the record that
// follows the group's first fetch. The share state must be synced too, including the offset at
// which the group started.
func TestShareGroupKeepsItsInitialStartOffset(t *testing.T) {
	testkit.Slow(t)
	onEachSize(t, func(s *testCluster) {
		s.create("jobs", synced)
		s.produce("jobs", "before")
		s.commit("other", "jobs", 0, -1) // creates the topic of the groups
		s.setDurability("__consumer_offsets", synced)
		worker := s.NewClient(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
		s.want(s.shareStart("workers"), "1")
		worker.Close()
		s.produce("jobs", "first")
		s.powerCycle()
		worker = s.NewClient(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
		s.want(s.shareStart("workers"), "1")
		s.want(values(s.poll(worker, "first")), "[first]")
	}, "karst.durability="+unsynced)
}
