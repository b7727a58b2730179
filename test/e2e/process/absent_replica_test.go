package process

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
)

const (
	offsetsTopic = "__consumer_offsets"
	shareTopic   = "__share_group_state"
)

var eagerCompaction = []string{"delete.retention.ms=200", "segment.ms=100", "min.cleanable.dirty.ratio=0.001"}

// absentReplica is a cluster whose broker 3 misses tombstones and markers while it is down. Each
// topic has one partition.
type absentReplica struct {
	e2ekit.ReplicatedTopics
	filled int64
}

func newAbsentReplica(t *testing.T, binary string) *absentReplica {
	c := proc.NewCluster(t, 3)
	c.SetBinary(binary)
	for _, b := range c.Brokers {
		b.AddSettings("log.cleaner.backoff.ms=50", "karst.flush.interval.ms=100", "karst.scrub.interval.ms=1000",
			"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1",
			"producer.id.expiration.ms=500", "log.retention.check.interval.ms=100") // a known producer's last marker stays
	}
	c.Start()
	c.AwaitHealth()
	return &absentReplica{T: t, Cluster: c, Client: e2ekit.Client(t, c.Broker(1).Addr)}
}

// add makes broker 1 lead a topic, and compacts it eagerly. It creates the topic unless it is internal.
func (a *absentReplica) add(topics ...string) {
	for _, topic := range topics {
		if !strings.HasPrefix(topic, "__") {
			a.Cluster.MustKctl("topic", "create", topic, "-p", "1", "-r", "3", "-c", "cleanup.policy=compact")
		}
		a.Cluster.MustKctl(append([]string{"config", "set", "topic", topic}, eagerCompaction...)...)
		a.Topics = append(a.Topics, topic)
	}
	a.Lead(1, 2, 3)
}

// put writes a record; nil is a tombstone.
func (a *absentReplica) put(cl *kgo.Client, topic, key string, value []byte) {
	a.Helper()
	a.Must(cl.ProduceSync(e2ekit.Within(a.T), &kgo.Record{Topic: topic, Key: []byte(key), Value: value}).FirstErr())
}

// begin leaves k=v in an open transaction.
func (a *absentReplica) begin(topic string) *kgo.Client {
	cl := e2ekit.Client(a.T, a.Cluster.Broker(1).Addr, kgo.TransactionalID(topic), kgo.TransactionTimeout(10*time.Minute))
	a.Must(cl.BeginTransaction())
	a.put(cl, topic, "k", []byte("v"))
	return cl
}

// store makes a coordinator write a group's offset into an internal topic.
func (a *absentReplica) store(internal, group string) {
	a.Helper()
	if internal == offsetsTopic {
		var at kadm.Offsets
		at.AddOffset(a.Topics[0], 0, 0, -1)
		a.Must(kadm.NewClient(a.Client).CommitAllOffsets(e2ekit.Within(a.T), group, at))
		return
	}
	req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "share-" + group, Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
		{Topic: a.Topics[0], Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: a.filled % 2}}},
	}}
	testkit.Eventually(a, "the share group's offset is stored", func() bool {
		resp, err := req.RequestWith(e2ekit.Within(a.T), a.Client)
		return err == nil && resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0
	})
}

// fill writes another key to all topics, so that compaction has work.
func (a *absentReplica) fill() {
	a.filled++
	for _, topic := range a.Topics {
		if strings.HasPrefix(topic, "__") {
			a.store(topic, "filler")
		} else {
			a.put(a.Client, topic, "filler", fmt.Append(nil, a.filled))
		}
	}
}

// awaitRemovals returns when compaction has removed all tombstones and markers that are there now.
func (a *absentReplica) awaitRemovals() {
	a.Helper()
	ends := map[string]int64{}
	for _, topic := range a.Topics {
		_, ends[topic] = e2ekit.Offsets(a.T, a.Client, topic)
	}
	for topic, end := range ends {
		testkit.Eventually(a, "the tombstones and markers of "+topic+" are removed", func() bool {
			a.fill()
			return !slices.ContainsFunc(e2ekit.Read(a.T, a.Cluster.Broker(1).Addr, topic, kgo.KeepControlRecords()), func(r *kgo.Record) bool {
				return r.Offset < end && (r.Value == nil || r.Attrs.IsControl())
			})
		})
	}
}

// tables reads all topics at read_committed.
func (a *absentReplica) tables() map[string]string {
	a.Helper()
	all := map[string]string{}
	for _, topic := range a.Topics {
		testkit.Eventually(a, topic+" is stable up to its end", func() bool {
			stable, err := kadm.NewClient(a.Client).ListCommittedOffsets(e2ekit.Within(a.T), topic)
			_, end := e2ekit.Offsets(a.T, a.Client, topic)
			return err == nil && stable[topic][0].Offset == end
		})
		for _, r := range e2ekit.Read(a.T, a.Cluster.Broker(1).Addr, topic, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords()) {
			key := fmt.Sprintf("%s %q", topic, r.Key)
			if r.Value == nil {
				delete(all, key)
			} else if !r.Attrs.IsControl() && !strings.Contains(key, "filler") {
				all[key] = string(r.Value)
			}
		}
	}
	return all
}

// missEverything kills broker 3 and lets it miss a tombstone, or one of three kinds of markers, in each topic.
func (a *absentReplica) missEverything() {
	a.add("deleted", "aborted-then-committed", "aborted", "overwritten")
	a.put(a.Client, "deleted", "k", []byte("v"))
	a.store(offsetsTopic, "g")
	a.store(shareTopic, "g")
	a.add(offsetsTopic, shareTopic)
	twice, aborted, overwritten := a.begin("aborted-then-committed"), a.begin("aborted"), a.begin("overwritten")
	a.Cluster.Broker(3).Kill()

	a.put(a.Client, "deleted", "k", nil)
	a.Must(twice.EndTransaction(e2ekit.Within(a.T), kgo.TryAbort))
	a.Must(aborted.EndTransaction(e2ekit.Within(a.T), kgo.TryAbort))
	a.Must(overwritten.EndTransaction(e2ekit.Within(a.T), kgo.TryCommit))
	a.put(a.Client, "overwritten", "k", []byte("later"))
	deleted, err := (&kmsg.DeleteGroupsRequest{Groups: []string{"g", "share-g"}}).RequestWith(e2ekit.Within(a.T), a.Client)
	a.Must(err)
	for _, g := range deleted.Groups {
		a.Must(kerr.ErrorForCode(g.ErrorCode))
	}
	a.tables() // the markers are written
	a.awaitRemovals()
	a.Must(twice.BeginTransaction())
	a.put(twice, "aborted-then-committed", "second", []byte("v"))
	a.Must(twice.EndTransaction(e2ekit.Within(a.T), kgo.TryCommit))
}

// requireTables makes broker 3 the leader of the topics that missEverything wrote, and checks their
// contents.
func (a *absentReplica) requireTables() {
	a.Helper()
	a.Lead(3, 1, 2)
	want := map[string]string{`aborted-then-committed "second"`: "v", `overwritten "k"`: "later"}
	if d := cmp.Diff(want, a.tables()); d != "" {
		a.Errorf("broker 3: -want +got\n%s", d)
	}
}

func (a *absentReplica) strays() int {
	found, err := filepath.Glob(filepath.Join(a.Cluster.Broker(3).Data, "log", "*-stray"))
	a.Must(err)
	return len(found)
}

func TestReplicaThatMissedTombstonesAndMarkersIsRebuilt(t *testing.T) {
	testkit.SlowParallel(t)
	a := newAbsentReplica(t, proc.Binary(t))
	a.missEverything()
	a.Cluster.Broker(3).Start()
	a.requireTables()
	testkit.Eventually(t, "the old logs are deleted", func() bool { return a.strays() == 0 })

	// Broker 3 has removed nothing itself. It leads a follower that has been down since before the
	// removal.
	a.Topics = nil
	a.add("inherited")
	a.put(a.Client, "inherited", "k", []byte("v"))
	a.Cluster.MustKctl("partition", "reassign", "inherited", "--to", "1,2", "-r", "2", "--yes", "--wait")
	a.Cluster.MustKctl("config", "set", "topic", "inherited", "min.insync.replicas=1")
	a.Cluster.Broker(2).Kill()
	a.put(a.Client, "inherited", "k", nil)
	a.awaitRemovals()
	a.Cluster.MustKctl("config", "set", "topic", "inherited", "cleanup.policy=delete")
	var order kadm.AlterPartitionAssignmentsReq
	order.Assign("inherited", 0, []int32{3, 2})
	_, err := kadm.NewClient(a.Client).AlterPartitionAssignments(e2ekit.Within(t), order)
	a.Must(err)
	testkit.Eventually(t, "broker 3 leads", func() bool { return leaderOf(t, a.Cluster, "inherited") == 3 })
	a.Cluster.Broker(2).Start()
	a.Lead(2, 3)
	if got := a.tables(); len(got) > 0 {
		t.Errorf("broker 2 has %v", got)
	}
	for _, b := range a.Cluster.Brokers {
		if strings.Contains(b.Log(), "differs from its leader") {
			t.Errorf("a false alarm:\n%s", b.Log())
		}
	}
}

// The rebuild takes ten times delete.retention.ms, and keys are deleted throughout.
func TestSlowRebuildOfACompactedLogFinishes(t *testing.T) {
	testkit.Slow(t)
	a := newAbsentReplica(t, proc.Binary(t))
	a.add("t")
	a.put(a.Client, "t", "k", []byte("v"))
	b := a.Cluster.Broker(3)
	b.Kill()
	plain := e2ekit.Client(t, a.Cluster.Broker(1).Addr, kgo.ProducerBatchCompression(kgo.NoCompression()))
	want, value := map[string]string{}, make([]byte, 1000)
	for i := range 300 {
		a.put(plain, "t", fmt.Sprint(i), value)
		want[fmt.Sprintf(`t "%d"`, i)] = string(value)
	}
	a.put(a.Client, "t", "k", nil)
	a.awaitRemovals()
	a.Cluster.MustKctl("config", "set", "topic", "t", "follower.replication.throttled.replicas=*")
	a.Cluster.MustKctl("config", "set", "broker", "default", "follower.replication.throttled.rate=100000")
	b.AddSettings("replica.fetch.max.bytes=10000")
	b.Start()
	keptOldLog := false
	testkit.Eventually(t, "broker 3 is in sync", func() bool {
		a.fill()
		a.put(a.Client, "t", fmt.Sprint(a.filled%250), nil)
		delete(want, fmt.Sprintf(`t "%d"`, a.filled%250))
		keptOldLog = keptOldLog || a.strays() == 1
		all, err := (&kmsg.MetadataRequest{}).RequestWith(e2ekit.Within(t), a.Client)
		return err == nil && len(all.Topics[0].Partitions[0].ISR) == 3
	})
	// A compaction pass that began before the follower returned can restart the rebuild once more.
	if n := strings.Count(b.Log(), "moving its log aside and replicating it again"); n < 1 || n > 3 || !keptOldLog {
		t.Errorf("it started %d times; the old log was kept meanwhile: %v", n, keptOldLog)
	}
	a.Lead(3, 1, 2)
	// A consumer misses a tombstone if compaction overtakes it. A key that the rebuilt replica has
	// kept stays.
	testkit.Eventually(t, "broker 3 has exactly the keys that were not deleted", func() bool {
		return maps.Equal(a.tables(), want)
	})
}

func TestDoctorFindsReplicasThatDivergedUnderARelease(t *testing.T) {
	testkit.SlowParallel(t)
	a := newAbsentReplica(t, proc.ReleaseBinary(t, "0.2.0"))
	a.missEverything()
	a.Cluster.Broker(3).Start()
	a.Cluster.AwaitHealth()
	a.Cluster.Broker(3).Stop() // as the leader after the upgrade, it would write its missing markers again
	a.Cluster.Upgrade()
	a.Lead(1, 2, 3)
	var report string
	for _, topic := range a.Topics {
		report = proc.AwaitKctl(t, a.Cluster, `"`+topic+`-0 on broker 3`, "doctor", "--only", "replicas-differ", "-o", "json")
	}
	if strings.Count(report, "`kctl partition reassign") != 2*len(a.Topics) {
		t.Fatalf("doctor must name broker 3 alone, with two commands for each topic:\n%s", report)
	}
	a.Cluster.ApplyDoctorFix("replicas-differ")
	a.requireTables()
}
