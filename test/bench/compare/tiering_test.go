//go:build compare && linux

package compare

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/proc"
)

var (
	archivedMiB = flag.Int64("archived", 10240, "MiB in the store; the disk needs three times as much")
	readMiB     = flag.Int64("read", 512, "MiB that one reader takes from the store, six times")
)

const tieredPartitions = 2

// tiering is what one system achieved.
type tiering struct{ inSync, readMBps float64 }

// Both run two brokers and tier to a directory. Kafka has its defaults, except for shorter
// intervals and smaller segments, which only shorten the preparation. Its time to get in sync grows
// with the data, and a tenth of that time is enough to meet the goal.
func TestTieringComparedWithKafka(t *testing.T) {
	f := newMetricTable(t, "tiering")
	var ours, theirs tiering
	t.Run("karst", func(t *testing.T) {
		store := t.TempDir()
		settings := []string{"karst.store=file://" + store, "log.retention.check.interval.ms=1000"}
		c := proc.NewCluster(t, 1, settings...)
		c.Start()
		c.AddBroker(2, settings...).Start()
		ours = measureTiering(t, c.Broker(1).Addr, store, *archivedMiB<<20)
		timeTakeOver(t, f, c, settings)
	})
	t.Run("kafka", func(t *testing.T) {
		store := t.TempDir()
		theirs = measureTiering(t, startTieredKafka(t, store), store, *archivedMiB<<20/10)
	})
	if ours.inSync == 0 || theirs.inSync == 0 {
		return
	}
	f.addPair(fmt.Sprintf("time until a new replica is in sync (Karst: %s MiB, Kafka: %s MiB)",
		thousands(*archivedMiB), thousands(*archivedMiB/10)), ours.inSync, theirs.inSync, "s").atMost(0.2).oursAtMost(5)
	f.addPair("one reader of archived records, best of six reads", ours.readMBps, theirs.readMBps, "MB/s").atLeast(1)
}

func measureTiering(t *testing.T, addr, store string, archived int64) (m tiering) {
	c := connect(t, addr)
	admin, segment := kadm.NewClient(c), max(1<<20, min(1<<30, archived/40))
	createOnFirst(t, c, "bulk", tieredPartitions, "remote.storage.enable=true", fmt.Sprint("segment.bytes=", segment))
	began := time.Now()
	fill(t, c, "bulk", tieredPartitions, archived+tieredPartitions*(segment+1<<20))
	t.Logf("written after %.0f s", time.Since(began).Seconds())
	await(t, "the records are archived", func() bool { return bytesBelow(store) >= archived })
	t.Logf("archived after %.0f s", time.Since(began).Seconds())
	awaitIdleStore(t, store)
	syscall.Sync()
	m.inSync = assign(t, admin, 1, 2).Seconds()
	assign(t, admin, 1)

	keepNone := []kadm.AlterConfig{{Name: "local.retention.ms", Value: new("1")}}
	pendingAcks, err := admin.AlterTopicConfigs(t.Context(), keepNone, "bulk")
	must(t, err)
	must(t, pendingAcks[0].Err)
	size := min(*readMiB, *archivedMiB/20) << 20
	awaitRemote(t, c, "bulk")
	syscall.Sync()
	for range 6 { // the first ones warm the JVM up
		m.readMBps = max(m.readMBps, readRate(t, c, "bulk", tieredPartitions, size))
	}
	t.Logf("in sync after %.2f s; remote reads at %.0f MB/s", m.inSync, m.readMBps)
	return m
}

// createOnFirst creates a topic whose only replicas are on broker 1. Settings are "name=value".
func createOnFirst(t *testing.T, c *kgo.Client, topic string, partitions int32, settings ...string) {
	q := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: -1, ReplicationFactor: -1}
	for p := range partitions {
		q.ReplicaAssignment = append(q.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: []int32{1}})
	}
	for _, s := range settings {
		name, value, _ := strings.Cut(s, "=")
		q.Configs = append(q.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	a, err := (&kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{q}}).
		RequestWith(t.Context(), c)
	must(t, err)
	must(t, kerr.ErrorForCode(a.Topics[0].ErrorCode))
	await(t, "the topic has leaders", func() bool {
		_, responded := ends(t, c, topic)
		return responded == int(partitions)
	})
}

// awaitIdleStore waits for the last uploads, which a new replica would otherwise copy or compete
// with. Karst looks for work every 5 s.
func awaitIdleStore(t *testing.T, store string) {
	size, since := int64(-1), time.Now()
	await(t, "the uploads have ended", func() bool {
		if now := bytesBelow(store); now != size {
			size, since = now, time.Now()
		}
		return time.Since(since) > 7*time.Second
	})
}

func bytesBelow(dir string) (sum int64) {
	time.Sleep(200 * time.Millisecond)                                         // walking costs CPU too
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error { // files come and go
		if err == nil {
			if info, err := e.Info(); err == nil {
				sum += info.Size()
			}
		}
		return nil
	})
	return sum
}

// assign returns how long it takes until exactly these replicas of bulk are in sync.
func assign(t *testing.T, admin *kadm.Client, replicas ...int32) time.Duration {
	var q kadm.AlterPartitionAssignmentsReq
	for p := range int32(tieredPartitions) {
		q.Assign("bulk", p, replicas)
	}
	began := time.Now()
	pendingAcks, err := admin.AlterPartitionAssignments(t.Context(), q)
	must(t, err)
	must(t, pendingAcks.Error())
	await(t, "the replicas are in sync", func() bool {
		topics, err := admin.ListTopics(t.Context(), "bulk")
		return err == nil && !slices.ContainsFunc(topics["bulk"].Partitions.Sorted(),
			func(p kadm.PartitionDetail) bool { return len(p.ISR) != len(replicas) })
	})
	return time.Since(began)
}

// awaitRemote waits until three quarters of each partition are only in the store.
func awaitRemote(t *testing.T, c *kgo.Client, topic string) {
	admin := kadm.NewClient(c)
	last, err := admin.ListEndOffsets(t.Context(), topic)
	must(t, err)
	await(t, "the local segments are deleted", func() bool {
		local, err := admin.ListLocalLogStartOffsets(t.Context(), topic)
		done := err == nil
		last.Each(func(end kadm.ListedOffset) { done = done && local[topic][end.Partition].Offset >= end.Offset*3/4 })
		return done
	})
}

// readRate fetches size bytes from offset 0 on, as one consumer with Java's default limits would.
// It does not decompress, so that the time is the broker's. It returns MB per second.
func readRate(t *testing.T, c *kgo.Client, topic string, partitions int32, size int64) float64 {
	described, err := kadm.NewClient(c).ListTopics(t.Context(), topic)
	must(t, err)
	q := kmsg.NewPtrFetchRequest()
	q.MaxWaitMillis, q.MinBytes, q.MaxBytes = 500, 1, 50<<20
	q.Topics = []kmsg.FetchRequestTopic{{Topic: topic, TopicID: described[topic].ID}}
	for i := range partitions {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.PartitionMaxBytes = i, 1<<20
		q.Topics[0].Partitions = append(q.Topics[0].Partitions, p)
	}
	began, read := time.Now(), int64(0)
	for read < size {
		a, err := q.RequestWith(t.Context(), c.Broker(1))
		must(t, err)
		for _, p := range a.Topics[0].Partitions {
			must(t, kerr.ErrorForCode(p.ErrorCode))
			for b, rest, err := batch.SplitFirst(p.RecordBatches); err == nil; b, rest, err = batch.SplitFirst(rest) {
				q.Topics[0].Partitions[p.Partition].FetchOffset, read = b.NextOffset(), read+int64(len(b))
			}
		}
		if time.Since(began) > 5*time.Minute {
			t.Fatalf("%d of %d bytes are read", read, size)
		}
	}
	return float64(read) / 1e6 / time.Since(began).Seconds()
}

// timeTakeOver replaces a cluster, and measures until a client has read from it and written to it.
func timeTakeOver(t *testing.T, f *metricTable, lost *proc.Cluster, settings []string) {
	lost.MustKctl("topic", "alter", "bulk", "-c", "karst.backup=true")
	lost.MustKctl("backup", "create")
	records, _ := ends(t, connect(t, lost.Broker(1).Addr), "bulk")
	for _, b := range lost.Brokers {
		b.Kill()
		must(t, os.RemoveAll(b.Data))
	}
	c := proc.NewCluster(t, 1, settings...)
	c.Start()
	syscall.Sync()
	began, client := time.Now(), connect(t, c.Broker(1).Addr)
	c.MustKctl("backup", "restore", "--take-over", "--owner-is-gone", "--yes")
	readRate(t, client, "bulk", tieredPartitions, 1)
	must(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "bulk", Value: []byte("new")}).FirstErr())
	f.add("time until a new cluster serves a lost cluster's backup (`--take-over --owner-is-gone`)",
		time.Since(began).Seconds(), "s").atMost(10)
	if now, _ := ends(t, client, "bulk"); now != records+1 {
		t.Errorf("want %d records, not %d", records+1, now)
	}
}

const tieredKafkaProperties = `node.id=%[1]d
log.dirs=%[2]s
advertised.listeners=PLAINTEXT://%[3]s
controller.listener.names=CONTROLLER
controller.quorum.voters=1@%[4]s
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
socket.send.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1
log.initial.task.delay.ms=1000
log.retention.check.interval.ms=1000
log.segment.delete.delay.ms=1000
remote.log.storage.system.enable=true
remote.log.manager.task.interval.ms=1000
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
rlmm.config.remote.log.metadata.topic.num.partitions=1
rsm.config.dir=%[5]s
%[6]s
`

// startTieredKafka starts two brokers, and returns the address of the first.
func startTieredKafka(t *testing.T, store string) string {
	addrs := freeAddrs(t)
	for i, own := range []string{
		"process.roles=broker,controller\nlisteners=PLAINTEXT://" + addrs[0] + ",CONTROLLER://" + addrs[2],
		"process.roles=broker\nlisteners=PLAINTEXT://" + addrs[1],
	} {
		launchKafka(t, writeFile(t, tieredKafkaProperties, i+1, t.TempDir(), addrs[i], addrs[2], store, own))
	}
	awaitKafka(t, addrs[0], 2)
	return addrs[0]
}
