package kafkaimport_test

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/node/rollbackcheck"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
)

func TestNewProducerIDsDoNotCollideWithImportedOnes(t *testing.T) {
	for name, c := range map[string]struct {
		kafka func(*kafka)
		known int64
	}{
		"KRaft":       {func(k *kafka) { k.meta(record(15, int32(1), int64(0), int64(7_000_000), noTags)) }, 7_000_000},
		"ZooKeeper":   {func(k *kafka) { k.produce("other-0", from(5_000_000), "x"); k.zooKeeper() }, 5_000_000},
		"an idle id":  {func(k *kafka) { k.txn("idle", 9_000_000, metadata.TxnEmpty, "t", time.Now()) }, 9_000_000},
		"a forged id": {func(k *kafka) { k.produce("other-0", from(math.MaxInt64), "x") }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			k := newKafka(t)
			k.topic("t")
			k.topic("other")
			k.produce("t-0", from(0), "old")
			c.kafka(k)
			k.stop()
			b := k.start(t.TempDir())
			b.produce("t", "new")
			if id := b.newProducerID(); id < c.known+cluster.ProducerIDGap {
				t.Fatalf("producer id %d", id)
			}
			b.expect("t", "old new")
		})
	}
}

// The logs of a cluster that was never imported are newer than its metadata.
func TestStartupSkipsProducerIDsFoundInLogs(t *testing.T) {
	k, data, backup := newKafka(t), t.TempDir(), filepath.Join(t.TempDir(), "backup")
	b := k.start(data, "karst.import=false")
	_, err := b.adm.CreateTopic(b.within(), 1, 1, nil, "t")
	b.must(err)
	b.stop()
	k.must(os.CopyFS(backup, os.DirFS(data)))
	b = k.start(data, "karst.import=false")
	b.produce("t", "old")
	if id := b.newProducerID(); id > 10_000 {
		t.Errorf("an ordinary start skips to producer id %d", id)
	}
	b.stop()
	if _, err := k.tryStart(vfs.OS(), backup, "karst.import=false"); !errors.As(err, new(*quorum.RollbackError)) {
		t.Fatalf("a broker that has noted the later metadata starts with %v", err)
	}
	k.must(rollbackcheck.RemoveCheckpoint(vfs.OS(), k.dir)) // as an earlier release leaves it
	b = k.start(backup, "karst.import=false")
	if id := b.newProducerID(); id < cluster.ProducerIDGap {
		t.Errorf("producer id %d", id)
	}
}

// Imported transactions end as Kafka would end them, and unknown ones stay open.
func TestTransactionsEndAsKafkaWouldEndThem(t *testing.T) {
	k, now := newKafka(t), time.Now()
	for i, c := range []struct {
		id      string
		state   metadata.TxnState
		started time.Time
	}{
		{"committed", metadata.TxnPrepareCommit, now.Add(-time.Hour)},
		{"aborted", metadata.TxnPrepareAbort, now},
		{"overdue", metadata.TxnOngoing, now.Add(-time.Hour)},
		{"continued", metadata.TxnOngoing, now},
		{"replaced", metadata.TxnOngoing, now},
		{"hanging", metadata.TxnCompleteCommit, now},
	} {
		k.topic(c.id)
		// Kafka's coordinator epoch is far above Karst's.
		k.appendBatch(c.id+"-0", batch.EndTxnMarker(batch.TxnMarker{ProducerID: int64(i), CoordinatorEpoch: 40}))
		k.produce(c.id+"-0", inTxn(int64(i)), "txn")
		k.epoch = 0
		if c.state.Prepared() {
			k.epoch = 1 // the decision has raised it
		}
		k.txn(c.id, int64(i), c.state, c.id, c.started)
	}
	k.stop()
	requireContains(t, k.dryRunOutput(), "recorded: aborted, committed",
		"--topic hanging --partition 0 --start-offset 1", "!--topic committed")
	data := t.TempDir()
	b := k.start(data)
	b.produce("committed", "after")
	b.expect("committed", "txn after")
	b.stop()
	// Kafka could still end the open ones.
	requireContains(t, k.liveTxnIDs(), "continued", "replaced", "!hanging")

	b = k.start(data)
	for _, id := range []string{"continued", "hanging"} { // the second is a retry
		r, err := (&kmsg.EndTxnRequest{TransactionalID: id, ProducerID: map[string]int64{"continued": 3, "hanging": 5}[id], Commit: true}).
			RequestWith(b.within(), b.client(kgo.MaxVersions(oldTxnProtocol())))
		if err != nil || r.ErrorCode != 0 {
			t.Fatalf("commit of %s: %+v, %v", id, r, err)
		}
	}
	_, _, err := b.client(kgo.TransactionalID("replaced")).ProducerID(b.within())
	b.must(err)
	for topic, want := range map[string]string{"aborted": "after", "overdue": "after", "continued": "txn after", "replaced": "after"} {
		b.produce(topic, "after")
		b.expect(topic, want)
	}
	stable, err := b.adm.ListCommittedOffsets(b.within(), "hanging")
	if at := stable["hanging"][0].Offset; err != nil || at != 1 {
		t.Errorf("the transaction with an unknown outcome was ended: stable offset %d, %v", at, err)
	}
	testkit.Eventually(t, "Kafka's log has no id left", func() bool { return k.liveTxnIDs() == "[]" })
}

func oldTxnProtocol() *kversion.Versions {
	v := kversion.Stable()
	v.SetMaxKeyVersion(int16(kmsg.EndTxn), 3)
	return v
}

// liveTxnIDs lists the transactional ids that Kafka would load.
func (k *kafka) liveTxnIDs() string {
	all, err := os.ReadFile(k.path("__transaction_state-0", firstFile))
	k.must(err)
	live, records := map[string]bool{}, batch.NewReader(0)
	defer records.Close()
	for b, rest, err := batch.SplitFirst(all); err == nil; b, rest, err = batch.SplitFirst(rest) {
		for k.must(records.Reset(b)); records.Next(); {
			id := string(records.Record().Key[4:])
			live[id] = true
			if records.Record().Value == nil {
				delete(live, id)
			}
		}
	}
	return fmt.Sprint(slices.Sorted(maps.Keys(live)))
}
