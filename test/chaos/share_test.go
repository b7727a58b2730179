package chaos

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/check"
)

const deliveryLimit = 5

// jobs is the history of a work queue. A job's value is unique.
type jobs struct {
	sync.Mutex
	written    []int64
	deliveries map[int64][]int32 // the delivery counts that workers saw
	dead       map[int64]bool
	worked     atomic.Int64
}

func poisoned(job int64) bool { return job%100 == 77 }

// jobOf returns 0 for a corrupt record. No producer has written that number.
func jobOf(r *kgo.Record) int64 {
	job, _ := check.DecodePayload(r.Value)
	return job
}

func (j *jobs) work(ctx context.Context, cl *kgo.Client) {
	for ctx.Err() == nil {
		records := cl.PollFetches(ctx).Records()
		j.Lock()
		for _, r := range records {
			j.deliveries[jobOf(r)] = append(j.deliveries[jobOf(r)], r.DeliveryCount())
		}
		j.Unlock()
		time.Sleep(20 * time.Millisecond) // the work, so that faults find records locked
		for _, r := range records {
			if poisoned(jobOf(r)) {
				r.Ack(kgo.AckRelease)
			} else {
				r.Ack(kgo.AckAccept)
			}
		}
		j.worked.Add(int64(len(records)))
	}
}

// missing lists the jobs that were neither done nor written to the dead-letter topic.
func (j *jobs) missing() []int64 {
	j.Lock()
	defer j.Unlock()
	return slices.DeleteFunc(slices.Clone(j.written), func(job int64) bool {
		return j.dead[job] || len(j.deliveries[job]) > 0 && !poisoned(job)
	})
}

// drained reports whether the group has no lag in any partition.
func drained(ctx context.Context, cl *kgo.Client) bool {
	req := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: "workers"}}}
	resp, err := req.RequestWith(ctx, cl)
	return err == nil && len(resp.Groups[0].Topics) == 1 && !slices.ContainsFunc(resp.Groups[0].Topics[0].Partitions,
		func(p kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition) bool { return p.Lag != 0 })
}

// TestShareGroupLosesNoRecordDuringFaults kills and pauses the group's coordinator, which also
// leads partitions of the topic and of the share state, and then restarts every broker. No job is
// lost or stuck, and none is delivered beyond the limit.
func TestShareGroupLosesNoRecordDuringFaults(t *testing.T) {
	testkit.Slow(t)
	c := newCluster(t, "offsets.topic.num.partitions=3", "share.coordinator.state.topic.num.partitions=3",
		"group.share.min.record.lock.duration.ms=1000", "group.share.record.lock.duration.ms=2000",
		"errors.deadletterqueue.auto.create.topics.enable=true")
	c.Start()
	c.AwaitHealth()
	c.MustKctl("config", "set", "group", "workers", "share.auto.offset.reset=earliest",
		"errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true")
	l := newLoad(t, c.BootstrapServers(), 3)
	l.createTopic(3)
	client := func(opts ...kgo.Opt) *kgo.Client {
		cl := l.Client(append(opts, kgo.FetchMaxWait(100*time.Millisecond), kgo.MetadataMaxAge(time.Second))...)
		t.Cleanup(cl.Close)
		return cl
	}
	j := &jobs{deliveries: map[int64][]int32{}, dead: map[int64]bool{}}
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	deadLetters := client(kgo.ConsumeTopics("dlq.jobs"))
	l.StartProducer(topic, l.partitions, 2*time.Millisecond, kgo.UnknownTopicRetries(-1), kgo.MetadataMaxAge(time.Second))
	for range 6 {
		worker := client(kgo.ShareGroup("workers"), kgo.ConsumeTopics(topic))
		readers.Go(func() { j.work(ctx, worker) })
	}
	readers.Go(func() {
		for ctx.Err() == nil {
			for _, r := range deadLetters.PollFetches(ctx).Records() {
				j.Lock()
				j.dead[jobOf(r)] = true
				j.Unlock()
			}
		}
	})
	defer func() {
		if missing := j.missing(); len(missing) > 0 {
			t.Logf("%d jobs are open: %v", len(missing), missing[:min(20, len(missing))])
		}
	}()
	progress := func() {
		t.Helper()
		goal := j.worked.Load() + 300
		testkit.Eventually(t, "progress", func() bool { return j.worked.Load() >= goal })
	}
	progress()
	for round := range max(*rounds, 2) {
		b := c.Broker(coordinatorOf(t, ctx, kadm.NewClient(client()), "workers"))
		if round%2 == 0 {
			b.Signal(syscall.SIGSTOP)
			time.Sleep(3 * time.Second) // the fault: long enough to be replaced
			progress()
			b.Signal(syscall.SIGCONT)
		} else {
			b.Kill()
			progress()
			b.Start()
		}
		c.AwaitHealth()
		progress()
	}
	for id := 1; id <= 3; id++ {
		c.Broker(id).Stop()
		c.Broker(id).Start()
		c.AwaitHealth()
		progress()
	}
	l.Verify(c.BootstrapServers()...)
	for _, w := range l.History().Writes {
		if w.Outcome == check.OutcomeOK {
			j.written = append(j.written, w.Value)
		}
	}
	testkit.Eventually(t, "a lag of 0", func() bool { return drained(ctx, deadLetters) })
	testkit.Eventually(t, "every job", func() bool { return len(j.missing()) == 0 })
	stop()
	readers.Wait()
	repeated := 0
	for job, counts := range j.deliveries {
		slices.Sort(counts)
		if slices.Max(counts) > deliveryLimit || len(slices.Compact(slices.Clone(counts))) < len(counts) {
			t.Errorf("job %d was delivered with the counts %v", job, counts)
		}
		if len(counts) > 1 && !poisoned(job) {
			repeated++
		}
	}
	t.Logf("%d jobs, %d dead letters, %d good jobs were delivered again", len(j.deliveries), len(j.dead), repeated)
}
