//go:build virtualclock

package stories

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The clients of the workday go on after errors, which the incidents cause. Only the chat is judged.

const (
	beat = 5 * time.Second // between two records of a partition, and between two commits
	// All failing groups are mended at one time, and most topics fall silent later to spare the CPU.
	mended, quiet minute = 26, 33
)

// writeTo returns work that writes a value to both partitions of a topic.
func writeTo(topic string, value []byte) func(context.Context, *kgo.Client) {
	return func(ctx context.Context, cl *kgo.Client) {
		for p := range int32(2) {
			cl.Produce(ctx, &kgo.Record{Topic: topic, Partition: p, Value: value}, nil)
		}
	}
}

func (d *workday) traffic() {
	d.create("orders", 2)
	d.create("clicks", 2)
	d.run(0, closingTime, beat, writeTo("orders", nil))
	d.run(0, quiet-1, beat, writeTo("clicks", nil))
}

func reads(ctx context.Context, cl *kgo.Client) { cl.PollFetches(ctx) }

func commits(ctx context.Context, cl *kgo.Client) {
	reads(ctx, cl)
	_ = cl.CommitUncommittedOffsets(ctx)
}

func member(group, topic string, more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

// consume runs a member of a group that reads clicks.
func (d *workday) consume(group string, from, to minute, work func(context.Context, *kgo.Client)) {
	d.run(from, to, time.Second, work, member(group, "clicks")...)
}

func (d *workday) ordinaryGroups() {
	for _, service := range [][]kgo.Opt{member("shop", "orders"), member("mail", "orders", kgo.ServerSideBalancer())} {
		for m := minute(0); m < 0.75; m += 0.25 { // three members, which are deployed twice
			d.run(0, 5+m, beat, commits, service...)
			d.run(5+m, 17+m, beat, commits, service...)
			d.run(17+m, closingTime, beat, commits, service...)
		}
	}
	d.run(0, closingTime, time.Millisecond, reads, kgo.ShareGroup("workers"), kgo.ConsumeTopics("orders"))
	file := d.opened
	d.run(0, closingTime, beat, func(ctx context.Context, cl *kgo.Client) {
		reads(ctx, cl)
		if time.Since(file) >= 5*time.Minute && cl.CommitUncommittedOffsets(ctx) == nil {
			file = time.Now()
		}
	}, member("sink", "orders")...)
	for m := minute(1); m < closingTime; m += 8 {
		d.run(m, m+0.5, beat, commits, member("report", "orders")...)
	}
	d.consume("display", 0, quiet, reads)
	d.consume("experiment", 1, 6, commits)

	d.consume("recreated", 0, 12, commits)
	d.consume("recreated", 14.5, quiet, commits)

	d.consume("batch", 0, 12, commits)
	d.at(19, func() {
		_, err := d.Admin.DeleteGroup(d.Ctx(), "batch")
		d.Must(err)
	})
	d.allow("a job's first long pause", 12, 19, ofGroup("batch"))
}

func (d *workday) failingGroups() {
	fails := func(group string, from minute) *incident {
		d.consume(group, mended, quiet, commits)
		return d.expect("the group "+group, from, mended, ofGroup(group))
	}
	for group, from := range map[string]minute{"dies": 12, "sticks": 4, "poisoned": 6, "misses-polls": 12} {
		d.consume(group, 0, from, commits)
		fails(group, from)
	}
	d.consume("sticks", 4, mended, reads)
	d.consume("poisoned", 6, mended, func(ctx context.Context, cl *kgo.Client) {
		cl.PauseFetchPartitions(map[string][]int32{"clicks": {1}})
		commits(ctx, cl)
	})
	for m := minute(12); m < mended; m += 0.42 {
		d.consume("misses-polls", m, m+0.33, reads)
	}

	for m := range 5 {
		d.consume("stops-for-good", minute(m), minute(m)+0.25, commits)
	}
	fails("stops-for-good", 4.25)

	static := kgo.InstanceID("a") // such a member does not leave, like one that is killed
	for group, opts := range map[string][]kgo.Opt{"killed": {static}, "killed-too": {static, kgo.ServerSideBalancer()}} {
		d.run(0, 4, time.Second, commits, member(group, "clicks", opts...)...)
		fails(group, 4)
	}

	d.consume("crashes-young", 0, 1, commits)
	for m := minute(1.5); m < mended; m += 0.7 {
		d.consume("crashes-young", m, m+0.1, reads)
	}
	fails("crashes-young", 1).within = 12 * time.Minute

	d.run(0, mended, 3*beat, func(ctx context.Context, cl *kgo.Client) {
		_ = cl.CommitRecords(ctx, cl.PollRecords(ctx, 2).Records()...)
	}, member("too-slow", "clicks")...)
	fails("too-slow", 0).within = 10 * time.Minute
}

func (d *workday) openTransaction() {
	d.create("payments", 2)
	d.run(0, quiet-1, beat, writeTo("payments", nil))
	d.run(0, quiet, beat, commits, member("auditor", "payments")...)
	cl := d.NewClient(kgo.TransactionalID("slow"), kgo.TransactionTimeout(15*time.Minute))
	d.at(4, func() {
		d.Must(cl.BeginTransaction())
		d.Must(cl.ProduceSync(d.Ctx(), &kgo.Record{Topic: "payments"}).FirstErr())
	})
	d.at(12, func() { d.Must(cl.EndTransaction(d.Ctx(), kgo.TryCommit)) })
	d.expect("a transaction holds a group", 4, 12, ofGroup("auditor"))
}
