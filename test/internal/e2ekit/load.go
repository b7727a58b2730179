package e2ekit

import (
	"encoding/binary"
	"hash/crc32"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// Value returns the value of record n: the number, size bytes derived from it, and a checksum over
// both.
func Value(n uint64, size int) []byte {
	v := binary.BigEndian.AppendUint64(make([]byte, 0, size+12), n)
	for i := range size {
		v = append(v, byte(n>>(8*(i%8)))+byte(i))
	}
	return binary.BigEndian.AppendUint32(v, crc32.ChecksumIEEE(v))
}

// Number returns the number in a result of Value, and ends the test if the checksum is wrong.
func Number(t *testing.T, v []byte) uint64 {
	t.Helper()
	if len(v) < 12 || crc32.ChecksumIEEE(v[:len(v)-4]) != binary.BigEndian.Uint32(v[len(v)-4:]) {
		t.Fatalf("payload of %d bytes is damaged", len(v))
	}
	return binary.BigEndian.Uint64(v)
}

// RequireNumbers checks that records hold 0..n-1, each once and in order.
func RequireNumbers(t *testing.T, records []*kgo.Record, n uint64) {
	t.Helper()
	if uint64(len(records)) != n {
		t.Fatalf("%d records, want %d", len(records), n)
	}
	for i, r := range records {
		if got := Number(t, r.Value); got != uint64(i) || r.Offset != int64(i) {
			t.Fatalf("record %d has number %d at offset %d", i, got, r.Offset)
		}
	}
}

// NewLoad returns a load whose clients have the same retry settings as those of Client, and whose
// values have that much padding.
func NewLoad(t *testing.T, seeds []string, padding int, opts ...kgo.Opt) *workload.Load {
	l := workload.New(t, seeds, append([]kgo.Opt{
		kgo.RetryTimeout(time.Minute), kgo.RequestRetries(500), kgo.MetadataMinAge(20 * time.Millisecond),
	}, opts...)...)
	l.Payload = func(n int64) []byte { return Value(uint64(n), padding) }
	return l
}

// Drive begins writing about perSecond records, each on its own, to a topic's partitions in turn.
func Drive(t *testing.T, c *proc.Cluster, topic string, partitions int32, perSecond int,
	opts ...kgo.Opt,
) *workload.Load {
	l := NewLoad(t, c.BootstrapServers(), 20, opts...)
	l.StartProducer(topic, partitions, time.Second/time.Duration(perSecond), kgo.RecordDeliveryTimeout(2*time.Minute),
		kgo.MaxBufferedRecords(1<<20))
	return l
}

// AbortOneCommitOne writes the number n in both kinds of transaction, and checks that 0 to n are each committed once.
func AbortOneCommitOne(t *testing.T, addr string, n uint64) {
	t.Helper()
	cl := Client(t, addr, kgo.TransactionalID("x"), kgo.ConsumeTopics("txn"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer cl.Close()
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		if err := cl.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		Produce(t, cl, "txn", n, n+1, 20)
		if err := cl.EndTransaction(Within(t), end); err != nil {
			t.Fatal(err)
		}
	}
	for want := uint64(0); want <= n; want++ {
		fetches := cl.PollRecords(Within(t), 1)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		if got := Number(t, fetches.Records()[0].Value); got != want {
			t.Fatalf("committed record %d is %d", want, got)
		}
	}
}
