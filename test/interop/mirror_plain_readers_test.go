package interop

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// kafka-go and kafka-python 2.0 hand a control record to the application as a message. The producer
// that has written to Karst before the mirror has the same id as the one at the source.
func TestClientsThatExposeControlRecordsReadTheSameAfterCutover(t *testing.T) {
	t.Parallel()
	const topic, last = "orders", "after the cut-over"
	k, karst := newRealKafka(t, kafka4), serve(t).Addr
	k.start()
	atSource, atKarst := k.client(k.plain), k.client(karst)
	write := func(cl *kgo.Client, topic, value string) {
		record := &kgo.Record{Topic: topic, Key: []byte("key"), Value: []byte(value)}
		k.must(cl.ProduceSync(k.within(), record).FirstErr())
	}
	var ids []int64
	for cl, name := range map[*kgo.Client]string{atSource: topic, atKarst: "trial"} {
		_, err := kadm.NewClient(cl).CreateTopic(k.within(), 1, 1, nil, name)
		k.must(err)
		write(cl, name, "first")
		id, _, err := cl.ProducerID(k.within())
		k.must(err)
		ids = append(ids, id)
	}
	if ids[0] != ids[1] {
		t.Fatalf("the producers have the ids %v, which do not collide", ids)
	}
	write(atSource, topic, "second")

	run(t, nil, kctl(t), "mirror", "create", "old", "--from", k.plain, "-b", karst)
	run(t, nil, kctl(t), "mirror", "status", "old", "--wait", "-b", karst)
	run(t, nil, kctl(t), "mirror", "cutover", "old", "-b", karst)
	write(atKarst, topic, last)
	write(atSource, topic, last)

	for name, read := range map[string]func(addr string) []string{
		"kafka-go": func(addr string) []string { return readWithKafkaGo(k.within(), t, addr, topic, last) },
		"kafka-python": func(addr string) []string {
			script := filepath.Join("clients", "kafka_python_read.py")
			return lines(run(t, nil, tool(t, "KAFKA_PYTHON_2"), script, addr, topic, last))
		},
	} {
		want := read(k.plain)
		if len(want) != 3 {
			t.Errorf("%s reads %q from Kafka", name, want)
		}
		if err := firstDifference(read(karst), want); err != nil {
			t.Errorf("%s reads other messages from Karst: %v", name, err)
		}
	}
}

// readWithKafkaGo returns offset, key and value of each message in a topic's first partition, up to
// the value last.
func readWithKafkaGo(ctx context.Context, t *testing.T, addr, topic, last string) (messages []string) {
	r := kafkago.NewReader(kafkago.ReaderConfig{Brokers: []string{addr}, Topic: topic, MaxWait: time.Second})
	defer r.Close()
	for {
		m, err := r.ReadMessage(ctx)
		if err != nil {
			t.Fatalf("kafka-go has read %q from %s: %v", messages, addr, err)
		}
		messages = append(messages, fmt.Sprintf("%d %q %q", m.Offset, m.Key, m.Value))
		if string(m.Value) == last {
			return messages
		}
	}
}
