package chaos

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
)

// corruptions are ways to corrupt a partition's directory, given its segment files in order.
var corruptions = []struct {
	name string
	do   func(segments []string) error
}{
	{"one byte", func(s []string) error {
		return rewrite(s[len(s)-1], func(b []byte) []byte { b[len(unpadded(b))/4] ^= 0x5a; return b })
	}},
	{"leader epoch of the last batch", func(s []string) error {
		return rewrite(s[len(s)-1], func(b []byte) []byte {
			lastBatch(b)[13] = 0x5a
			return b
		})
	}},
	{"truncated inside a batch", func(s []string) error {
		return rewrite(s[len(s)-1], func(b []byte) []byte { return b[:len(unpadded(b))/2|1] })
	}},
	{"truncated between batches", func(s []string) error {
		return rewrite(s[len(s)-1], func(b []byte) []byte { size, _ := batch.PeekSize(b); return b[:size] })
	}},
	{"first segment removed", func(s []string) error { return os.Remove(s[0]) }},
	{"middle segment removed", func(s []string) error { return os.Remove(s[1]) }},
	{"last segment removed", func(s []string) error { return os.Remove(s[len(s)-1]) }},
	{"folder removed", func(s []string) error { return os.RemoveAll(filepath.Dir(s[0])) }},
}

// lastBatch returns the last whole batch of a segment. A killed broker may leave padding after it.
func lastBatch(segment []byte) (last batch.Batch) {
	for {
		next, after, err := batch.SplitFirst(segment)
		if err != nil {
			return last
		}
		last, segment = next, after
	}
}

func unpadded(segment []byte) []byte { return bytes.TrimRight(segment, "\x00") }

func rewrite(path string, change func([]byte) []byte) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.WriteFile(path, change(b), 0o644)
}

// All brokers are killed, and the logs of broker 1 are corrupted. It leads one partition and
// follows two, and it restarts before broker 3. No high watermark is checkpointed, so only the logs
// themselves show what was acknowledged.
func TestCorruptReplicaAndKillOfAllBrokersLoseNoRecord(t *testing.T) {
	testkit.Slow(t)
	const partitions, each = 3, 28 // of 100 kB: three segments
	for _, corruption := range corruptions {
		t.Run(corruption.name, func(t *testing.T) {
			c := proc.NewCluster(t, 3, "log.segment.bytes=1048576", "replica.high.watermark.checkpoint.interval.ms=3600000")
			c.Start()
			c.AwaitHealth()
			l := newLoad(t, c.BootstrapServers(), partitions)
			l.createTopic(3)
			l.produceLarge(0, each)
			c.AwaitHealth()
			killAll(c)
			for p := range partitions {
				segments, _ := filepath.Glob(filepath.Join(c.Broker(1).Data, "log", fmt.Sprintf("%s-%d", topic, p), "*.log"))
				if len(segments) != 3 {
					t.Fatalf("segments: %v", segments)
				}
				if err := corruption.do(segments); err != nil {
					t.Fatal(err)
				}
			}
			c.Broker(1).StartWithoutWaiting()
			c.Broker(2).Start()
			c.Broker(1).Await("start", c.Broker(1).ReportedReady)
			c.Start()
			l.produceLarge(each, each+1)
			c.AwaitHealth()
			expectOnEveryReplica(t, c, partitions, each+1)
		})
	}
}

// Log recovery does not read below the recovery point. The leader finds the corrupt batch when a
// consumer cannot get past it.
func TestLeaderWithCorruptOldBatchIsReplaced(t *testing.T) {
	const records = 28
	c := newCluster(t, "log.segment.bytes=1048576")
	c.Start()
	c.AwaitHealth()
	l := newLoad(t, c.BootstrapServers(), 1)
	l.createTopic(3)
	l.produceLarge(0, records)
	leader := c.Broker(leaderOf(t, l, 0))
	f, err := os.OpenFile(filepath.Join(leader.Data, "log", topic+"-0", "00000000000000000000.log"), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	if _, err := f.WriteAt([]byte{0x5a}, 250_000); err != nil {
		t.Fatal(err)
	}
	cl := l.Client(kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for read := 0; read < records; read += cl.PollFetches(ctx).NumRecords() {
		if ctx.Err() != nil {
			t.Fatalf("the consumer stops after %d of %d records", read, records)
		}
	}
}

// killAll pauses all brokers before it kills them, so that none has time to fence another.
func killAll(c *proc.Cluster) {
	for _, b := range c.Brokers {
		b.Signal(syscall.SIGSTOP)
	}
	for _, b := range c.Brokers {
		b.Kill()
	}
}

// produceLarge writes the values in [from, to) to every partition with acks=all, each in a batch of 100 kB of mostly zeros.
func (l *load) produceLarge(from, to int64) {
	l.T.Helper()
	cl := l.Client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0), kgo.UnknownTopicRetries(-1))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(l.T.Context(), 2*time.Minute)
	defer cancel()
	for value := from; value < to; value++ {
		var records []*kgo.Record
		for p := range l.partitions {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Key: make([]byte, 100_000), Value: check.EncodePayload(value)})
		}
		if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
			l.T.Fatal(err)
		}
	}
}

// expectOnEveryReplica stops the brokers and checks that each log holds the values below n, in order.
func expectOnEveryReplica(t *testing.T, c *proc.Cluster, partitions, n int) {
	t.Helper()
	killAll(c)
	for i, b := range c.Brokers {
		for p := range partitions {
			dir := filepath.Join(b.Data, "log", fmt.Sprintf("%s-%d", topic, p))
			entries := dumpLog(t, dir, int32(i+1)).Entries
			if len(entries) != n || slices.ContainsFunc(entries, func(e check.LogEntry) bool { return e.Value != e.Offset }) {
				t.Errorf("broker %d has %d of %d records of partition %d: %v", i+1, len(entries), n, p, entries)
			}
		}
		if testkit.IsDataLossLogLine(b.Log()) {
			t.Errorf("broker %d reports a loss", i+1)
		}
	}
}
