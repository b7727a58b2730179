package process

import (
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

// A client that creates a topic through a broker can use it through that broker immediately. If the
// broker responded before it knew the topic itself, the client would get an unknown topic error.
func TestTopicExistsWhenCreateTopicsResponds(t *testing.T) {
	testkit.SlowParallel(t)
	c := proc.NewCluster(t, 3)
	c.Start()
	c.AwaitHealth()
	for i, b := range c.Brokers {
		conn := dial(t, b.Addr)
		for n := range 20 {
			topic := fmt.Sprintf("made-by-%d-%d", i+1, n)
			create := kmsg.NewPtrCreateTopicsRequest()
			create.Version, create.TimeoutMillis = 5, 30_000
			of := kmsg.NewCreateTopicsRequestTopic()
			of.Topic, of.NumPartitions, of.ReplicationFactor = topic, 3, 3
			create.Topics = append(create.Topics, of)
			if err := kerr.ErrorForCode(conn.roundTrip(create).(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode); err != nil {
				t.Fatal(err)
			}
			q := kmsg.NewPtrMetadataRequest()
			q.Version = 9
			name := kmsg.NewMetadataRequestTopic()
			name.Topic = &topic
			q.Topics = append(q.Topics, name)
			advertised := conn.roundTrip(q).(*kmsg.MetadataResponse).Topics[0]
			if advertised.ErrorCode != 0 || len(advertised.Partitions) != 3 {
				t.Fatalf("%s: %v, %d partitions", topic, kerr.ErrorForCode(advertised.ErrorCode), len(advertised.Partitions))
			}
			// A partition's leader may learn of the topic a moment later, and clients retry.
			cl := e2ekit.Client(t, b.Addr, kgo.UnknownTopicRetries(-1))
			for p := range int32(3) {
				if err := cl.ProduceSync(e2ekit.Within(t), &kgo.Record{
					Topic: topic, Partition: p, Value: e2ekit.Value(uint64(n), 10),
				}).FirstErr(); err != nil {
					t.Fatalf("%s-%d: %v", topic, p, err)
				}
			}
			cl.Close()
		}
	}
}
