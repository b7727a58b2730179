package powerloss

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/util/vfs"
)

// A single Kafka broker makes a record visible as soon as it has acknowledged it with acks=1.
func TestAcks1WriteIsVisibleToTheNextRequest(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*testCluster) int64{
		"ListOffsets": func(s *testCluster) int64 {
			ends, err := s.Admin.ListEndOffsets(s.Ctx(), "t")
			s.Must(err)
			return ends["t"][0].Offset
		},
		"DeleteRecords": func(s *testCluster) int64 {
			deleted, err := s.Admin.DeleteRecords(s.Ctx(), kadm.Offsets{"t": {0: {Topic: "t", At: -1}}})
			s.Must(err)
			return deleted["t"][0].LowWatermark
		},
		"Fetch":            func(s *testCluster) int64 { return s.fetchHighWatermark("t", 0) },
		"Fetch at the end": func(s *testCluster) int64 { return s.fetchHighWatermark("t", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newCluster(t, 1)
			s.create("t", synced)
			s.produce("t", "a")
			s.Brokers[0].FaultyFS.SetHook(func(op vfs.Op) *vfs.Fault {
				if op.Kind == vfs.OpSync {
					time.Sleep(100 * time.Millisecond) // a slow disk
				}
				return nil
			})
			cl := s.NewClient(kgo.DefaultProduceTopic("t"), kgo.DisableIdempotentWrite(), kgo.RequiredAcks(kgo.LeaderAck()))
			s.Must(cl.ProduceSync(s.Ctx(), kgo.StringRecord("b")).FirstErr())
			s.want(end(s), "2")
			s.powerCycle() // what the request has seen is on disk
			if got := s.read("t"); name != "DeleteRecords" && !slices.Equal(got, []string{"a", "b"}) {
				t.Errorf("after a power loss: %v", got)
			}
		})
	}
}

// fetchHighWatermark sends a fetch that does not wait for records to broker 1.
func (s *testCluster) fetchHighWatermark(topic string, from int64) int64 {
	s.Helper()
	topics, err := s.Admin.ListTopics(s.Ctx(), topic)
	s.Must(err)
	p := kmsg.NewFetchRequestTopicPartition()
	p.FetchOffset, p.PartitionMaxBytes = from, 1<<20
	req := kmsg.NewPtrFetchRequest()
	req.Topics = []kmsg.FetchRequestTopic{{
		Topic: topic, TopicID: topics[topic].ID, Partitions: []kmsg.FetchRequestTopicPartition{p},
	}}
	resp, err := req.RequestWith(s.Ctx(), s.Client.Broker(1))
	s.Must(err)
	return resp.Topics[0].Partitions[0].HighWatermark
}
