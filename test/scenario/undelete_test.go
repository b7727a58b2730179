//go:build virtualclock

package scenario

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops/archiveops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/test/internal/testcluster"
)

const (
	undeleteTopic      = "ledger"
	undeletePartitions = 3
)

var fullDisk = brokerFault{"has a full disk", func(_ *scenario, b *testcluster.Broker) func() {
	b.Disk.SetCapacity(1)
	return func() { nearlyFullDisk(b) }
}}

// A compacted, transactional topic is deleted and restored three times, with one fault after each
// deletion and another during each restore.
func TestUndeleteSurvivesFaults(t *testing.T) {
	eachSeed(t, max(1, *faults/4), func(t *testing.T, rng *rand.Rand) {
		s := startScenario(t, 3, testcluster.WithSettings("offsets.topic.num.partitions=3", "log.cleaner.backoff.ms=500"))
		s.create(undeleteTopic, undeletePartitions, "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0")
		injectFault := func(within time.Duration) {
			choices := append(slices.Clone(brokerFaults), fullDisk)
			b, brokerFault := s.Brokers[rng.IntN(3)], choices[rng.IntN(len(choices))]
			time.Sleep(time.Duration(rng.Int64N(int64(within))))
			s.logf("broker %d %s", b.ID, brokerFault.name)
			repair := brokerFault.inject(s, b)
			time.Sleep(time.Duration(rng.Int64N(int64(6 * time.Second))))
			repair()
		}
		want := map[string]string{}
		for round := range 3 {
			offsets := s.writeTransactions(rng, want)
			s.Eventually(func() error { return s.Admin.CommitAllOffsets(s.Ctx(), "billing", offsets) })
			_, err := s.Admin.DeleteTopic(s.Ctx(), undeleteTopic)
			s.Must(err)
			injectFault(time.Duration(1+round) * time.Second)
			s.AwaitInSync()
			s.Eventually(func() error { return s.undelete(false) })
			injectFault(5 * time.Millisecond)
			s.Eventually(func() error { return s.undelete(true) })
			s.AwaitInSync()
			s.checkRestoredTopic(want, offsets)
		}
	})
}

// writeTransactions commits and aborts transactions, and leaves one open. It adds the committed records to
// want, and returns the offsets of the last ones.
func (s *scenario) writeTransactions(rng *rand.Rand, want map[string]string) (last kadm.Offsets) {
	c := s.NewClient(kgo.TransactionalID("writer"), kgo.TransactionTimeout(10*time.Minute))
	defer c.Close()
	const transactions = 12
	for n := range transactions + 1 {
		s.Must(c.BeginTransaction())
		var records []*kgo.Record
		for p := range int32(undeletePartitions) {
			key, value := fmt.Appendf(nil, "%d-%d", p, rng.IntN(8)), fmt.Append(nil, rng.Int64())
			records = append(records, &kgo.Record{Topic: undeleteTopic, Partition: p, Key: key, Value: value})
		}
		s.Must(c.ProduceSync(s.Ctx(), records...).FirstErr())
		if n == transactions {
			break
		}
		commit := n == 0 || rng.IntN(3) > 0
		s.Must(c.EndTransaction(s.Ctx(), kgo.TransactionEndTry(commit)))
		for _, r := range records {
			if commit {
				want[string(r.Key)] = string(r.Value)
				last.Add(kadm.Offset{Topic: undeleteTopic, Partition: r.Partition, At: r.Offset, LeaderEpoch: -1})
			}
		}
		time.Sleep(200 * time.Millisecond)
	}
	return last
}

// undelete acts like an operator who repeats `kctl topic undelete` until the topic is back. If wait
// is false, it only starts the restore.
func (s *scenario) undelete(wait bool) error {
	c := &archiveops.Client{Kafka: s.Client, Admin: s.Admin, Timeout: 10 * time.Second, Now: time.Now, Warn: s.logf}
	ctx := s.Ctx()
	list, err := c.ListDeletedTopics(ctx, undeleteTopic)
	if err != nil || len(list.Topics) == 0 {
		return testkit.ErrorUnless(wait && err == nil && len(list.Unresponsive) == 0, "the list is %+v: %v", list, err)
	}
	job := archiveops.UndeleteJob{Topic: list.Topics[0].TopicRef, Progress: func(archiveops.Progress) {}}
	ch, err := job.Change(ctx, c)
	if err == nil {
		err = ch.Apply(ctx)
	}
	if err == nil && wait {
		err = ch.Confirm(ctx)
	}
	if err != nil {
		s.logf("undelete: %v", err)
		time.Sleep(time.Second)
	}
	return err
}

// checkRestoredTopic checks the newest committed value of each key, and the offsets of the group.
func (s *scenario) checkRestoredTopic(want map[string]string, offsets kadm.Offsets) {
	c := s.NewClient(kgo.ConsumeTopics(undeleteTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer c.Close()
	for p := range int32(undeletePartitions) {
		s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: undeleteTopic, Partition: p, Key: []byte("end")}).FirstErr())
	}
	got, ended := map[string]string{}, map[int32]bool{}
	for ctx := s.Ctx(); len(ended) < undeletePartitions; s.Must(ctx.Err()) {
		for r := range c.PollFetches(ctx).RecordsAll() {
			if string(r.Key) != "end" {
				got[string(r.Key)] = string(r.Value)
			} else if r.Offset > offsets[undeleteTopic][r.Partition].At {
				ended[r.Partition] = true
			}
		}
	}
	if !maps.Equal(got, want) {
		s.T.Fatalf("the restored topic has %v, want %v", got, want)
	}
	var fetched kadm.OffsetResponses
	s.Eventually(func() (err error) {
		fetched, err = groupoffsets.Fetch(s.Ctx(), s.Admin, "billing")
		return err
	})
	offsets.Each(func(o kadm.Offset) {
		if restored, ok := fetched.Lookup(o.Topic, o.Partition); !ok || restored.At != o.At {
			s.T.Errorf("the group is at %+v, want %+v", restored, o)
		}
	})
}
