package doctorfixes

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/proc"
)

func randomRecord(topic string, i int) *kgo.Record {
	value := make([]byte, 50_000)
	_, _ = rand.Read(value) // it never fails
	return &kgo.Record{Topic: topic, Partition: int32(i % 3), Key: fmt.Append(nil, i%6), Value: value}
}

// consumeAndCommit consumes in a group until it has seen n different records of a topic, and
// commits.
func (s testCluster) consumeAndCommit(ctx context.Context, group, topic string, n int) {
	s.t.Helper()
	cl := s.client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(100*time.Millisecond))
	for seen := map[[2]int64]bool{}; len(seen) < n; {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) { seen[[2]int64{int64(r.Partition), r.Offset}] = true })
		if ctx.Err() != nil {
			s.t.Fatalf("%s has got %d of %d records", group, len(seen), n)
		}
	}
	testkit.AwaitCostly(s.t, func() error { return cl.CommitUncommittedOffsets(ctx) })
	cl.LeaveGroup()
}

// Each disk also holds its broker's metadata log, and no consumer group has run before the disks
// are full.
func TestClusterRecoversWhenAllThreeDisksAreFull(t *testing.T) {
	testkit.SlowParallel(t)
	s := testCluster{proc.NewClusterOf(t, 3, func(int) proc.Options {
		return proc.Options{Data: diskOf(t, "64m"), Settings: []string{"group.initial.rebalance.delay.ms=0"}}
	}), t}
	s.Start()
	s.AwaitHealth()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	s.kctl("topic create events spare -p 3 -r 3 -c min.insync.replicas=2")
	s.kctl("topic create table -p 3 -r 3 -c min.insync.replicas=2 -c cleanup.policy=compact")
	open := func(id string) *kgo.Client {
		cl := s.client(kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute))
		s.must(cl.BeginTransaction())
		s.must(cl.ProduceSync(ctx, randomRecord("events", 0), randomRecord("events", 1), randomRecord("events", 2)).FirstErr())
		return cl
	}
	commits, aborts := open("commits"), open("aborts")

	producer, written := s.client(kgo.ProducerLinger(0), kgo.MetadataMinAge(100*time.Millisecond)), 0
	acked := make(chan error, 1)
	isFull := func() bool {
		for {
			select {
			case err := <-acked:
				s.must(err)
				return false
			case <-time.After(time.Second):
			}
			s.must(ctx.Err())
			// With less data in the compacted topic, the disk would be full only until the next
			// compaction.
			if found, _, _ := s.Findings("dir-full"); len(found) == 3 && written*50_000 > 56<<20 {
				return true
			}
		}
	}
	for ; ; written++ {
		event, row := randomRecord("events", written), randomRecord("table", written)
		go func() { acked <- producer.ProduceSync(ctx, event, row).FirstErr() }()
		if isFull() {
			break
		}
	}

	s.must(commits.EndTransaction(ctx, kgo.TryCommit))
	s.must(aborts.EndTransaction(ctx, kgo.TryAbort))
	s.consumeAndCommit(ctx, "first", "events", written+3)
	for _, b := range s.Brokers {
		b.Kill()
	}
	s.Start()
	s.consumeAndCommit(ctx, "second", "events", written+3)
	s.kctl("group delete first --yes")
	s.kctl("topic delete spare --yes")

	advice := s.AwaitFinding("dir-full")
	s.requireText(s.MustShell(advice.Commands()[0]), "MiB per replica")
	s.must(<-acked)
	s.AwaitNoFinding("dir-full")
	s.AwaitHealth()
	s.write("events", "again")
	s.consumeAndCommit(ctx, "third", "events", written/2)
	s.consumeAndCommit(ctx, "fourth", "table", 6)
}

func TestFixMovesReplicasToASecondDisk(t *testing.T) {
	testkit.SlowParallel(t)
	first := smallDisk(t)
	s := startCluster(t, 1, first)
	s.kctl("topic create t -p 4")
	s.fill()
	second := diskOf(t, "32m")
	s.restart(1, first+","+second)
	s.kctl("config set broker 1 cordoned.log.dirs=" + second)
	s.requireText(s.MustShell("kctl partition rebalance"), "nothing to move")
	s.kctl("config unset broker 1 cordoned.log.dirs")
	s.ApplyDoctorFixWith("disk-filling", func(f proc.Finding) {
		s.requireText(s.MustShell(f.Commands()[0]+" --wait --timeout 2m"), "2 replicas (")
	})
	s.requireText(s.MustShell("kctl partition rebalance"), "nothing to move")
	if n := strings.Count(s.kctl("consume t -s start --exit"), "\n"); n != 4*720 {
		t.Errorf("t has %d records", n)
	}
}
