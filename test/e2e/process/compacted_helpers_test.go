package process

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/e2ekit"
)

// eagerCleaner shortens the time between compactions from days to milliseconds. Kafka has the same
// settings.
var eagerCleaner = []string{
	"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
	"group.initial.rebalance.delay.ms=0", "log.roll.ms=100", "log.cleaner.backoff.ms=50",
	"log.cleaner.delete.retention.ms=1", "log.cleaner.min.cleanable.ratio=0.001",
}

// compactionHistory writes logs that contain every kind of batch after compaction. It needs only
// Kafka's protocol. Each record goes to the topic t, and as a schema with the key's number to
// _schemas.
type compactionHistory struct {
	t    *testing.T
	addr string
	cl   *kgo.Client // writes without a producer id
	busy txnProducer // stays active to the end; Karst does not empty the markers of an idle version 1 producer
}

func newCompactionHistory(t *testing.T, addr string) *compactionHistory {
	h := &compactionHistory{t: t, addr: addr, cl: e2ekit.Client(t, addr, kgo.DisableIdempotentWrite())}
	e2ekit.Create(t, h.cl, "t", 1, "cleanup.policy", "compact")
	e2ekit.Create(t, h.cl, "_schemas", 1, "cleanup.policy", "compact")
	return h
}

// These are the keys of a compactionHistory.
const (
	keyReplaced = iota + 1
	keyInTxn
	keyInBatch
	keyAborted
	keyFiller // its records make the cleaner run again
	keyDeleted
)

// These are the values that remain after compaction, apart from the filler and a tombstone.
var (
	survivors       = []string{"in-txn", "in-batch", "last"}
	survivorOffsets = map[string]int64{"bystander": 1, "g": 3, "in-txn": 2}
)

// write calls restart twice, each time with a transaction open. The comments below describe what
// remains after compaction.
func (h *compactionHistory) write(restart func()) {
	h.commit("bystander", 1)
	h.setShareOffset("share-bystander", 0)

	// A version 2 marker bumps the epoch, and is its producer's only batch in that epoch, so it
	// stays as an empty batch.
	h.begin(h.producer("commits", 2), keyReplaced, "replaced", "g", 90)(kgo.TryCommit)
	h.begin(h.producer("aborts", 2), keyAborted, "aborted", "g", 91)(kgo.TryAbort)

	// In Karst, so does a marker that begins a leader epoch. The producer's later records count.
	h.busy = h.producer("busy", 1)
	for _, outcome := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		end := h.begin(h.busy, keyReplaced, "replaced", "g", 92)
		restart()
		end(outcome)
		h.setShareOffset("share", 1)
	}
	h.begin(h.busy, keyInTxn, "in-txn", "in-txn", 2)(kgo.TryCommit)

	// In version 1, a producer's last data batch stays as an empty batch, and so its marker stays
	// intact.
	h.begin(h.producer("old-commits", 1), keyReplaced, "replaced", "g", 93)(kgo.TryCommit)
	h.begin(h.producer("old-aborts", 1), keyAborted, "aborted", "in-txn", 94)(kgo.TryAbort)

	// A compressed batch loses its last record.
	packed := e2ekit.Client(h.t, h.addr, kgo.ProducerBatchCompression(kgo.GzipCompression()), kgo.ProducerLinger(time.Minute))
	h.produce(packed, slices.Concat(row(keyInBatch, "in-batch"), row(keyReplaced, strings.Repeat("replaced", 50)))...)
	h.produce(h.cl, row(keyReplaced, "last")...)
	h.commit("g", 3)

	// The topic tail ends in an emptied batch, because compaction removes records without a key.
	e2ekit.Create(h.t, h.cl, "tail", 1, "retention.ms", "-1")
	h.produce(h.cl, &kgo.Record{Topic: "tail", Key: []byte("k"), Value: []byte("v"), Timestamp: hourAgo()})
	h.produce(packed, &kgo.Record{Topic: "tail"}, &kgo.Record{Topic: "tail"}, &kgo.Record{Topic: "tail"})
	h.configure("tail", "cleanup.policy", "compact")
	h.configure("tail", "max.compaction.lag.ms", "1")
}

func hourAgo() time.Time { return time.Now().Add(-time.Hour) }

// compact waits until the logs with transactions each have so many emptied markers. A marker needs
// three compactions for that. Then t gets a tombstone with a delete horizon in the far future.
func (h *compactionHistory) compact(markers int) {
	h.fillUntil("markers are emptied", func() bool {
		return !slices.ContainsFunc([]string{"t", "_schemas", metadata.OffsetsTopic}, func(topic string) bool {
			return count(batchesOf(h.t, h.addr, topic), emptiedMarker) < markers
		}) && count(batchesOf(h.t, h.addr, "tail"), emptiedData) > 0
	})
	h.configure("t", "delete.retention.ms", "3000000000000")
	h.fillUntil("a tombstone has a delete horizon", func() bool {
		if count(batchesOf(h.t, h.addr, "t"), hasHorizon) > 0 {
			return true
		}
		// Each has a key of its own, because the next one would replace it.
		key := fmt.Append(nil, keyDeleted, "-", time.Now().UnixNano())
		h.produce(h.cl, &kgo.Record{Topic: "t", Key: key, Timestamp: hourAgo()})
		return false
	})
}

// fillUntil gives the cleaner new segments of all logs.
func (h *compactionHistory) fillUntil(what string, done func() bool) {
	h.t.Helper()
	throttle := time.Tick(120 * time.Millisecond)
	testkit.Eventually(h.t, what, func() bool {
		<-throttle
		h.begin(h.busy, keyFiller, "filler", "filler", 0)(kgo.TryCommit)
		h.setShareOffset("share", 2)
		return done()
	})
}

func row(key int32, value string) []*kgo.Record {
	return []*kgo.Record{{Topic: "t", Key: []byte(strconv.Itoa(int(key))), Value: []byte(value)}, e2ekit.ConfluentSchemaRecord(key)}
}

func (h *compactionHistory) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// produce sends the records of a topic as one batch if the client lingers.
func (h *compactionHistory) produce(cl *kgo.Client, records ...*kgo.Record) {
	h.t.Helper()
	all := kgo.AbortingFirstErrPromise(cl)
	for _, r := range records {
		cl.Produce(e2ekit.Within(h.t), r, all.Promise())
	}
	h.must(cl.Flush(e2ekit.Within(h.t)))
	h.must(all.Err())
}

func (h *compactionHistory) configure(topic, name, value string) {
	h.t.Helper()
	change := []kadm.AlterConfig{{Name: name, Value: &value}}
	changed, err := kadm.NewClient(h.cl).AlterTopicConfigs(e2ekit.Within(h.t), change, topic)
	h.must(err)
	h.must(changed[0].Err)
}

func (h *compactionHistory) commit(group string, at int64) {
	h.t.Helper()
	testkit.Eventually(h.t, group+" commits", func() bool {
		return e2ekit.TryCommitOffset(e2ekit.Within(h.t), kadm.NewClient(h.cl), group, at) == nil
	})
}

func (h *compactionHistory) setShareOffset(group string, at int64) {
	h.t.Helper()
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: "t", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: at}}},
	}}
	testkit.Eventually(h.t, group+" gets an offset", func() bool {
		resp, err := req.RequestWith(e2ekit.Within(h.t), h.cl)
		return err == nil && resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
}

// txnProducer uses one version of the protocol of transactions (KIP-890).
type txnProducer struct {
	*kgo.Client
	id      string
	version int
}

func (h *compactionHistory) producer(id string, version int) txnProducer {
	opts := []kgo.Opt{kgo.TransactionalID(id), kgo.TransactionTimeout(5 * time.Minute)}
	if version == 1 {
		opts = append(opts, kgo.MaxVersions(kversion.V3_7_0()))
	}
	return txnProducer{e2ekit.Client(h.t, h.addr, opts...), id, version}
}

// begin writes a row and a group's offset in a transaction, and returns the function that ends it.
func (h *compactionHistory) begin(p txnProducer, key int32, value, group string, at int64) (end func(kgo.TransactionEndTry)) {
	h.t.Helper()
	h.must(p.BeginTransaction())
	h.produce(p.Client, row(key, value)...)
	id, epoch, err := p.ProducerID(e2ekit.Within(h.t))
	h.must(err)
	add := &kmsg.AddOffsetsToTxnRequest{TransactionalID: p.id, ProducerID: id, ProducerEpoch: epoch, Group: group}
	testkit.Eventually(h.t, "the group is in the transaction", func() bool {
		if p.version == 2 { // the commit adds it
			return true
		}
		resp, err := add.RequestWith(e2ekit.Within(h.t), p)
		return err == nil && resp.ErrorCode == 0
	})
	topics, err := kadm.NewClient(h.cl).ListTopics(e2ekit.Within(h.t), "t")
	h.must(err)
	commit := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: p.id, ProducerID: id, ProducerEpoch: epoch, Group: group, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: "t", TopicID: topics["t"].ID,
			Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: at, LeaderEpoch: -1}},
		}},
	}
	testkit.Eventually(h.t, "the offset is in the transaction", func() bool {
		resp, err := commit.RequestWith(e2ekit.Within(h.t), p)
		return err == nil && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
	return func(outcome kgo.TransactionEndTry) {
		h.t.Helper()
		h.must(p.EndTransaction(e2ekit.Within(h.t), outcome))
		// The markers may be written after the response. Whatever is written next must come after
		// them.
		testkit.Eventually(h.t, "the markers are written", func() bool {
			txns, err := kadm.NewClient(h.cl).DescribeTransactions(e2ekit.Within(h.t), p.id)
			return err == nil && strings.HasPrefix(txns[p.id].State, "Complete")
		})
	}
}

// batchesOf returns the batches of a topic's partition 0, which must begin at offset 0.
func batchesOf(t *testing.T, addr, topic string) (all []batch.Batch) {
	t.Helper()
	w := dial(t, addr)
	defer w.Close()
	for next := int64(0); ; {
		p := w.roundTrip(fetchRequest(topic, next, 0, 1<<20)).(*kmsg.FetchResponse).Topics[0].Partitions[0]
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			t.Fatalf("fetch %s at %d: %v", topic, next, err)
		}
		if len(p.RecordBatches) == 0 {
			return all
		}
		for b, rest, err := batch.SplitFirst(p.RecordBatches); err == nil; b, rest, err = batch.SplitFirst(rest) {
			all, next = append(all, b), b.NextOffset()
		}
	}
}

func emptiedMarker(b batch.Batch) bool { return b.RecordCount() == 0 && b.Control() }
func emptiedData(b batch.Batch) bool   { return b.RecordCount() == 0 && !b.Control() }
func shortened(b batch.Batch) bool {
	return b.RecordCount() > 0 && b.RecordCount() <= b.LastOffsetDelta()
}

func hasHorizon(b batch.Batch) bool {
	horizon, ok := b.DeleteHorizon()
	return ok && !b.Control() && horizon > time.Now().Add(24*time.Hour).UnixMilli()
}

func count(batches []batch.Batch, is func(batch.Batch) bool) (n int) {
	for _, b := range batches {
		if is(b) {
			n++
		}
	}
	return n
}
