package upgrade

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/e2ekit"
	"github.com/karstlog/karst/test/internal/proc"
	"github.com/karstlog/karst/test/internal/workload"
)

// The topics of an aged cluster. Each has one partition on all brokers, with three leader epochs.
const (
	agedWhole   = "aged-whole"   // two groups have offsets in it
	agedTrimmed = "aged-trimmed" // starts inside a batch
	agedTable   = "aged-table"   // is compacted
	agedTxns    = "aged-txns"    // has a committed, an aborted and an open transaction

	agedBatchRecords = 10
	agedStart        = agedBatchRecords + 6 // of agedTrimmed
)

// eachLeads are orders of the replicas in which each broker leads once.
var eachLeads = [][]int32{{2, 3, 1}, {3, 1, 2}, {1, 2, 3}}

// agedCluster is three brokers of a release whose data has a history. Upgrade tests begin from it,
// because in new logs every start offset and epoch is 0, so that a lost or mixed-up value would do
// no harm. Its topics stay idle, since new records could repair what an upgrade has broken.
type agedCluster struct {
	*e2ekit.ReplicatedTopics
	admin *kadm.Client
	load  *workload.Load
	open  *workload.Producer // has the open transaction
	ends  kadm.ListedOffsets // a new leader's high watermark may lag behind them
	want  map[string]string  // what the release served
}

func newAgedCluster(t *testing.T, released string, settings ...string) *agedCluster {
	t.Helper()
	settings = slices.Concat(quickCleaner, settings,
		[]string{"offsets.topic.num.partitions=3", "group.initial.rebalance.delay.ms=0"})
	c := proc.NewCluster(t, 3, settings...)
	c.SetBinary(released)
	c.Start()
	c.AwaitHealth()
	c.MustKctl("topic", "create", agedWhole, agedTrimmed, agedTxns, "-p", "1", "-r", "3")
	c.MustKctl("topic", "create", agedTable, "-p", "1", "-r", "3",
		"-c", "cleanup.policy=compact", "-c", "segment.ms=100", "-c", "min.cleanable.dirty.ratio=0.001")
	cl := e2ekit.Client(t, c.Broker(1).Addr, kgo.ManualFlushing(), kgo.UnknownTopicRetries(-1))
	a := &agedCluster{
		ReplicatedTopics: &e2ekit.ReplicatedTopics{T: t, Cluster: c, Client: cl, Topics: []string{agedWhole, agedTrimmed, agedTable, agedTxns}},
		admin:            kadm.NewClient(cl), load: e2ekit.NewLoad(t, c.BootstrapServers(), 0, kgo.UnknownTopicRetries(-1)),
	}
	a.open = a.load.NewProducer(t.Context(), a.load.NewProcessID(),
		kgo.TransactionalID("aged"), kgo.TransactionTimeout(15*time.Minute))
	for round, replicas := range eachLeads {
		a.Lead(replicas...)
		a.writeBatches(round)
		a.Must(a.open.Write(e2ekit.Within(t), &kgo.Record{Topic: agedTxns}))
		if round < 2 {
			a.Must(a.open.EndTransaction(e2ekit.Within(t), round == 0))
		}
	}
	testkit.Await(t, func() error {
		ends, err := a.admin.ListEndOffsets(e2ekit.Within(t), a.Topics...)
		a.ends = ends
		return cmp.Or(err, ends.Error())
	})
	a.commitOffsets()
	c.MustKctl("topic", "trim", agedTrimmed, "--before-offset", fmt.Sprint("0:", agedStart), "--yes")
	testkit.Eventually(t, "the table is compacted", func() bool { return a.records(agedTable)[0].Offset > 0 })
	a.want = a.look()
	if first := a.records(agedTrimmed)[0]; first.Offset != agedStart || first.LeaderEpoch == 0 {
		t.Fatalf("the trimmed log starts at %d, in the epoch %d", first.Offset, first.LeaderEpoch)
	}
	return a
}

// writeBatches writes one batch to each topic without transactions. It sets keys twice, and deletes
// one of the round before.
func (a *agedCluster) writeBatches(round int) {
	var acks kgo.FirstErrPromise
	stamp := time.Now().Add(time.Duration(round-len(eachLeads)) * time.Minute) // so the table's segment rolls
	for _, topic := range []string{agedWhole, agedTrimmed, agedTable} {
		for i := range agedBatchRecords {
			r := &kgo.Record{Topic: topic, Key: fmt.Append(nil, round, i/2), Value: fmt.Append(nil, i), Timestamp: stamp}
			if i == agedBatchRecords-1 {
				r.Key, r.Value = fmt.Append(nil, round-1, 1), nil
			}
			a.Client.Produce(a.Context(), r, acks.Promise())
		}
	}
	a.Must(a.Client.Flush(e2ekit.Within(a.T)))
	a.Must(acks.Err())
}

// commitOffsets makes a group that has had a member, and one that has only an offset.
func (a *agedCluster) commitOffsets() {
	member := a.load.Client(kgo.ConsumerGroup("aged-readers"), kgo.ConsumeTopics(agedWhole), kgo.DisableAutoCommit())
	defer member.Close()
	fetches := member.PollRecords(e2ekit.Within(a.T), agedBatchRecords+3)
	a.Must(fetches.Err())
	a.Must(member.CommitRecords(e2ekit.Within(a.T), fetches.Records()...))
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: agedWhole, At: 7, LeaderEpoch: -1, Metadata: "by hand"})
	a.Must(a.admin.CommitAllOffsets(e2ekit.Within(a.T), "aged-sink", offsets))
}

// records reads a topic to its end, with aborted records and markers.
func (a *agedCluster) records(topic string) (all []*kgo.Record) {
	cl := a.load.Client(kgo.ConsumeTopics(topic), kgo.KeepControlRecords())
	defer cl.Close()
	for ctx, done := e2ekit.Within(a.T), false; !done; {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			a.Fatalf("read %s, after %d records: %v", topic, len(all), err)
		}
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			all = append(all, p.Records...)
			done = len(all) > 0 && all[len(all)-1].Offset+1 >= max(p.HighWatermark, a.ends[topic][0].Offset)
		})
	}
	return all
}

// look returns the data that clients see.
func (a *agedCluster) look() map[string]string {
	found, epochs := map[string]string{}, map[int32]bool{}
	applyRows(found, a.records(agedTable)) // each replica compacts independently
	for _, topic := range []string{agedWhole, agedTrimmed, agedTxns} {
		for _, r := range a.records(topic) {
			found[fmt.Sprint(topic, "@", r.Offset)] = fmt.Sprintf("%q=%q, epoch %d, time %d",
				r.Key, r.Value, r.LeaderEpoch, r.Timestamp.UnixMilli())
			if topic == agedWhole {
				epochs[r.LeaderEpoch] = true
			}
		}
	}
	ctx := e2ekit.Within(a.T)
	for epoch := range epochs {
		testkit.Await(a, func() error {
			ends, err := a.admin.OffsetForLeaderEpoch(ctx, kadm.OffsetForLeaderEpochRequest{agedWhole: {0: epoch}})
			found[fmt.Sprint("end of epoch ", epoch)] = fmt.Sprint(ends[agedWhole][0].EndOffset)
			return cmp.Or(err, ends[agedWhole][0].Err)
		})
	}
	for _, group := range []string{"aged-readers", "aged-sink"} {
		testkit.Await(a, func() error {
			offsets, err := groupoffsets.Fetch(ctx, a.admin, group)
			found[group] = fmt.Sprint(offsets[agedWhole][0].Offset)
			return cmp.Or(err, offsets.Error())
		})
	}
	testkit.Await(a, func() error {
		stable, err := a.admin.ListCommittedOffsets(ctx, agedTxns)
		found["last stable offset"] = fmt.Sprint(stable[agedTxns][0].Offset)
		return cmp.Or(err, stable.Error())
	})
	return found
}

// check verifies that each broker, as the leader, serves what the release originally served.
func (a *agedCluster) check() {
	a.Helper()
	for _, replicas := range eachLeads {
		a.Lead(replicas...)
		if diff := gocmp.Diff(a.want, a.look()); diff != "" {
			a.Fatalf("the aged data has changed under the leader %d (-before +now):\n%s", replicas[0], diff)
		}
	}
}

// end checks once more, commits the open transaction, and verifies all transactions.
func (a *agedCluster) end() {
	a.Helper()
	a.check()
	a.Must(a.open.Write(e2ekit.Within(a.T), &kgo.Record{Topic: agedTxns}))
	a.Must(a.open.EndTransaction(e2ekit.Within(a.T), true))
	a.load.Verify(a.Cluster.BootstrapServers()...)
}
