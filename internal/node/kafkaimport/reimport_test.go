package kafkaimport_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

func TestSecondImportAfterKafkaRanAgain(t *testing.T) {
	k, data := newKafka(t), t.TempDir()
	k.topic("t")
	k.set(ofTopic, "t", "retention.ms=999999999999")
	k.produce("t-0", from(0), "first")
	k.stop()
	k.start(data).stop()
	b := k.start(data)
	b.produce("t", "second")
	karsts := b.newProducerID()
	b.stop()
	requireContains(t, k.dryRunOutput(), "Karst has used these directories more recently")

	// Kafka continues with its own leader epoch, which is below Karst's, and marks Karst's topic as
	// stray.
	k.produce("t-0", batch.BuilderOptions{LeaderEpoch: 1}, "third")
	k.write("t-0/"+files.EpochFile, "0\n2\n0 0\n1 2\n")
	k.set(ofTopic, "t", "retention.ms=888888888888")
	const stray = "made-0.0123456789abcdef0123456789abcdef-stray"
	k.produce(stray, from(0), "only copy")
	k.write(stray+"/karst.stray", "1") // long overdue
	k.stop()

	if _, err := k.tryStart(vfs.OS(), data); err == nil {
		t.Fatal("the broker starts with outdated metadata")
	} else {
		requireContains(t, err.Error(), "Kafka has used", "new --data")
	}
	requireContains(t, k.dryRunOutput(), stray)
	b = k.start(t.TempDir())
	b.produce("t", "fourth")
	b.expect("t", "first second third fourth")
	requireContains(t, b.settings("t", "retention.ms"), "888888888888")
	if id := b.newProducerID(); id < karsts+cluster.ProducerIDGap {
		t.Errorf("producer id %d after %d", id, karsts)
	}
	k.deleteOne(b)
	b.stop()
	if _, err := os.Stat(k.path(stray, firstFile)); err != nil {
		t.Error(err)
	}
	if r, err := inspect.Verify(vfs.OS(), k.path("t-0"), inspect.VerifyOptions{}); err != nil || len(r.Problems) > 0 {
		t.Errorf("%+v, %v", r.Problems, err)
	}
}

// deleteOne returns when the broker has removed directories that are due.
func (k *kafka) deleteOne(b *broker) {
	_, err := b.adm.CreateTopic(b.within(), 1, 1, map[string]*string{"file.delete.delay.ms": new("0")}, "gone")
	b.must(err)
	_, err = b.adm.DeleteTopic(b.within(), "gone")
	b.must(err)
	testkit.Eventually(k.t, "the deleted topic is gone", func() bool {
		left, _ := filepath.Glob(k.path("gone-0*"))
		return len(left) == 0
	})
}

// lockedLogs makes startup fail after the import, before any log directory is touched.
type lockedLogs struct{ vfs.FS }

func (f lockedLogs) Lock(name string) (io.Closer, error) {
	if filepath.Base(name) == ".lock" {
		return nil, vfs.ErrLocked
	}
	return f.FS.Lock(name)
}

func TestInterruptedImportResumesUnlessKafkaRanMeanwhile(t *testing.T) {
	for _, kafkaRan := range []bool{false, true} {
		k, data := newKafka(t), t.TempDir()
		k.topic("t")
		k.produce("t-0", inTxn(0), "txn")
		k.txn("a", 0, metadata.TxnPrepareCommit, "t", time.Now())
		k.stop()
		if _, err := k.tryStart(lockedLogs{vfs.OS()}, data); !errors.Is(err, vfs.ErrLocked) {
			t.Fatal(err)
		}
		if kafkaRan {
			k.topic("later")
		}
		b, err := k.tryStart(vfs.OS(), data)
		if kafkaRan != (err != nil) {
			t.Fatalf("Kafka ran: %v; the start: %v", kafkaRan, err)
		}
		if !kafkaRan {
			b.produce("t", "new")
			b.expect("t", "txn new")
		}
	}
}
