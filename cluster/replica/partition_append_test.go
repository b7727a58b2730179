package replica

import (
	"errors"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
)

// producerBatch returns a batch of one record, always from the same idempotent producer.
func producerBatch(t *testing.T, sequence int32) batch.Batch {
	t.Helper()
	w := batch.NewBuilder(batch.BuilderOptions{ProducerID: 7, BaseSequence: sequence})
	if err := w.Append(batch.Record{Timestamp: testTime.UnixMilli()}); err != nil {
		t.Fatal(err)
	}
	b, err := w.Build()
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestNewLeaderReturnsRetriableErrorForSequenceGap(t *testing.T) {
	const stored, retry, rejected = "stored", "retry", "refused"
	b, now := newTestPartition(t, false), testTime
	b.env.mono = func() time.Time { return now }
	expect := func(sequence int32, want string) {
		t.Helper()
		_, err := b.Append(producerBatch(t, sequence), AppendOptions{Now: testTime})
		if !map[string]bool{
			stored:   err == nil,
			retry:    errors.As(err, new(*NotLeaderError)),
			rejected: errors.As(err, new(*producer.OutOfOrderSequenceError)),
		}[want] {
			t.Errorf("sequence %d: %v, want %s", sequence, err, want)
		}
	}
	become := func(leader metadata.BrokerID, epoch metadata.LeaderEpoch) {
		m := led(leader, epoch)
		m.Replicas = []metadata.BrokerID{1, 2}
		b.ApplyRole(m)
	}
	expect(10, stored)
	expect(12, rejected) // no other broker has led

	become(2, 6)
	become(1, 7)
	expect(12, retry)
	expect(5, rejected)
	expect(11, stored)
	become(1, 7)
	expect(13, retry)
	now = now.Add(reorderWindow)
	expect(13, rejected)
}
