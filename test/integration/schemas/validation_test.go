package schemas_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/internal/schema"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
)

// framed is a record of avroRecord with the value "a".
func framed(id int32) []byte { return schema.EncodeFrame(id, schema.Payload{Bytes: []byte("\x02a")}) }

// send produces one batch to the leader without retries, and returns the partition's response.
func (s *testCluster) send(topic string, codec batch.Codec, values ...[]byte) kmsg.ProduceResponseTopicPartition {
	s.T.Helper()
	w := batch.NewBuilder(batch.BuilderOptions{Codec: codec, LeaderEpoch: -1})
	for _, v := range values {
		s.Must(w.Append(batch.Record{Timestamp: -1, Value: v}))
	}
	b, err := w.Build()
	s.Must(err)
	var reply kmsg.ProduceResponseTopicPartition
	s.Eventually(func() error { // a new topic may have no leader yet
		topics, err := s.Admin.ListTopics(kadm.WithAuthorizedOps(s.Ctx()), topic)
		if err != nil || topics[topic].Err != nil {
			return errors.Join(err, topics[topic].Err)
		}
		q := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{{
			Topic: topic, TopicID: topics[topic].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: b}},
		}}}
		a, err := q.RequestWith(s.Ctx(), s.Client.Broker(int(topics[topic].Partitions[0].Leader)))
		if err != nil {
			return err
		}
		reply = a.Topics[0].Partitions[0]
		if err := kerr.ErrorForCode(reply.ErrorCode); kerr.IsRetriable(err) {
			return err
		}
		return nil
	})
	return reply
}

func (s *testCluster) wantProduce(c *kgo.Client, r *kgo.Record, want error) {
	s.T.Helper()
	if err := c.ProduceSync(s.Ctx(), r).FirstErr(); !errors.Is(err, want) {
		s.T.Errorf("%s %q %q: %v, want %v", r.Topic, r.Key, r.Value, err, want)
	}
}

func TestTopicsRejectRecordsWithoutTheirSchema(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	other := s.register("other-value", "", avroRecord("other"))
	s.CreateTopic("t", 3, "confluent.value.schema.validation=true", "karst.record.validation=header")
	s.wantProduce(s.Client, &kgo.Record{Topic: "t", Value: framed(other + 1)}, kerr.InvalidRecord)
	id := s.register("t-value", "", avroRecord("a"))
	for partition := range int32(3) { // each leader learns of the schema independently
		s.wantProduce(s.Client, &kgo.Record{Topic: "t", Partition: partition, Key: []byte("free"), Value: framed(id)}, nil)
	}

	for _, codec := range []batch.Codec{batch.None, batch.Zstd} {
		a := s.send("t", codec, framed(id), nil, framed(other), []byte("text"))
		if a.ErrorCode != kerr.InvalidRecord.Code || len(a.ErrorRecords) != 2 || a.ErrorRecords[0].RelativeOffset != 2 ||
			!strings.Contains(*a.ErrorMessage, "not registered under subject t-value") {
			t.Errorf("%s: %+v", codec, a)
		}
	}
	if a := s.send("t", batch.LZ4, framed(id), nil); a.ErrorCode != 0 || a.BaseOffset != 1 {
		t.Errorf("after the refusals: %+v", a)
	}

	old := s.NewClient(kgo.MaxVersions(kversion.V0_10_2()), kgo.DisableIdempotentWrite())
	s.wantProduce(old, &kgo.Record{Topic: "t", Value: framed(other)}, kerr.InvalidRecord)
	s.wantProduce(old, &kgo.Record{Topic: "t", Value: framed(id)}, nil)
	txn := s.NewClient(kgo.TransactionalID("t"))
	s.Must(txn.BeginTransaction())
	s.wantProduce(txn, &kgo.Record{Topic: "t", Value: framed(id)}, nil)
	s.wantProduce(txn, &kgo.Record{Topic: "t", Value: framed(other)}, kerr.InvalidRecord)
	s.Must(txn.EndTransaction(s.Ctx(), kgo.TryAbort))

	// A deletion reaches a leader that has no other reason to query the registry.
	s.ok("DELETE", "/subjects/t-value", "")
	s.ok("DELETE", "/subjects/t-value?permanent=true", "")
	for partition := range int32(3) {
		s.Eventually(func() error {
			err := s.Client.ProduceSync(s.Ctx(), &kgo.Record{Topic: "t", Partition: partition, Value: framed(id)}).FirstErr()
			return testkit.ErrorUnless(errors.Is(err, kerr.InvalidRecord), "a deleted schema: %v", err)
		})
	}
}

func TestKeysStrategiesAndPayloadsAreValidated(t *testing.T) {
	t.Parallel()
	s := startCluster(t, 1)
	key, value := s.register("k", "", avroRecord("k")), s.register("t-v", "", avroRecord("v"))
	s.CreateTopic("t", 1, "confluent.key.schema.validation=true", "confluent.value.schema.validation=true",
		"confluent.key.subject.name.strategy=io.confluent.kafka.serializers.subject.RecordNameStrategy",
		"confluent.value.subject.name.strategy=TopicRecordNameStrategy")
	s.wantProduce(s.Client, &kgo.Record{Topic: "t", Key: framed(key), Value: framed(value)}, nil)
	s.wantProduce(s.Client, &kgo.Record{Topic: "t", Key: framed(value)}, kerr.InvalidRecord)
	s.wantProduce(s.Client, &kgo.Record{Topic: "t", Value: framed(key)}, kerr.InvalidRecord)
	s.wantProduce(s.Client, &kgo.Record{Topic: "t", Value: framed(value)[:6]}, nil)
	s.AlterConfigs("t", "karst.schema.validation=payload")
	s.wantProduce(s.Client, &kgo.Record{Topic: "t", Value: framed(value)[:6]}, kerr.InvalidRecord)
	s.wantProduce(s.Client, &kgo.Record{Topic: "t", Value: framed(value)}, nil)
}
