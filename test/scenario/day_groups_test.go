//go:build virtualclock

package scenario

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The clients of the workday ignore errors, which the incidents cause. Only the webhook's messages
// are checked.

const (
	tickInterval = 5 * time.Second // between two records of a partition, and between two commits
	// All failing groups are fixed at the same time. Traffic on most topics stops later, to save
	// CPU time.
	groupsFixedAt, quietFrom minute = 26, 33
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
	d.run(0, endOfDay, tickInterval, writeTo("orders", nil))
	d.run(0, quietFrom-1, tickInterval, writeTo("clicks", nil))
}

func pollOnly(ctx context.Context, cl *kgo.Client) { cl.PollFetches(ctx) }

func pollAndCommit(ctx context.Context, cl *kgo.Client) {
	pollOnly(ctx, cl)
	_ = cl.CommitUncommittedOffsets(ctx)
}

func memberOptions(group, topic string, more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()))
}

// consume runs a member of a group that reads clicks.
func (d *workday) consume(group string, from, to minute, work func(context.Context, *kgo.Client)) {
	d.run(from, to, time.Second, work, memberOptions(group, "clicks")...)
}

func (d *workday) ordinaryGroups() {
	for _, service := range [][]kgo.Opt{memberOptions("shop", "orders"), memberOptions("mail", "orders", kgo.ServerSideBalancer())} {
		for m := minute(0); m < 0.75; m += 0.25 { // three members, which are deployed twice
			d.run(0, 5+m, tickInterval, pollAndCommit, service...)
			d.run(5+m, 17+m, tickInterval, pollAndCommit, service...)
			d.run(17+m, endOfDay, tickInterval, pollAndCommit, service...)
		}
	}
	d.run(0, endOfDay, time.Millisecond, pollOnly, kgo.ShareGroup("workers"), kgo.ConsumeTopics("orders"))
	file := d.startedAt
	d.run(0, endOfDay, tickInterval, func(ctx context.Context, cl *kgo.Client) {
		pollOnly(ctx, cl)
		if time.Since(file) >= 5*time.Minute && cl.CommitUncommittedOffsets(ctx) == nil {
			file = time.Now()
		}
	}, memberOptions("sink", "orders")...)
	for m := minute(1); m < endOfDay; m += 8 {
		d.run(m, m+0.5, tickInterval, pollAndCommit, memberOptions("report", "orders")...)
	}
	d.consume("display", 0, quietFrom, pollOnly)
	d.consume("experiment", 1, 6, pollAndCommit)

	d.consume("recreated", 0, 12, pollAndCommit)
	d.consume("recreated", 14.5, quietFrom, pollAndCommit)

	d.consume("batch", 0, 12, pollAndCommit)
	d.at(19, func() {
		_, err := d.Admin.DeleteGroup(d.Ctx(), "batch")
		d.Must(err)
	})
	d.allow("a job's first long pause", 12, 19, ofGroup("batch"))
}

func (d *workday) failingGroups() {
	fails := func(group string, from minute) *incident {
		d.consume(group, groupsFixedAt, quietFrom, pollAndCommit)
		return d.expect("the group "+group, from, groupsFixedAt, ofGroup(group))
	}
	for group, from := range map[string]minute{"dies": 12, "sticks": 4, "poisoned": 6, "misses-polls": 12} {
		d.consume(group, 0, from, pollAndCommit)
		fails(group, from)
	}
	d.consume("sticks", 4, groupsFixedAt, pollOnly)
	d.consume("poisoned", 6, groupsFixedAt, func(ctx context.Context, cl *kgo.Client) {
		cl.PauseFetchPartitions(map[string][]int32{"clicks": {1}})
		pollAndCommit(ctx, cl)
	})
	for m := minute(12); m < groupsFixedAt; m += 0.42 {
		d.consume("misses-polls", m, m+0.33, pollOnly)
	}

	for m := range 5 {
		d.consume("stops-for-good", minute(m), minute(m)+0.25, pollAndCommit)
	}
	fails("stops-for-good", 4.25)

	static := kgo.InstanceID("a") // a static member does not leave the group, like a killed one
	for group, opts := range map[string][]kgo.Opt{"killed": {static}, "killed-too": {static, kgo.ServerSideBalancer()}} {
		d.run(0, 4, time.Second, pollAndCommit, memberOptions(group, "clicks", opts...)...)
		fails(group, 4)
	}

	d.consume("crashes-young", 0, 1, pollAndCommit)
	for m := minute(1.5); m < groupsFixedAt; m += 0.7 {
		d.consume("crashes-young", m, m+0.1, pollOnly)
	}
	fails("crashes-young", 1).firesWithin = 12 * time.Minute

	d.run(0, groupsFixedAt, 3*tickInterval, func(ctx context.Context, cl *kgo.Client) {
		_ = cl.CommitRecords(ctx, cl.PollRecords(ctx, 2).Records()...)
	}, memberOptions("too-slow", "clicks")...)
	fails("too-slow", 0).firesWithin = 10 * time.Minute
}

func (d *workday) openTransaction() {
	d.create("payments", 2)
	d.run(0, quietFrom-1, tickInterval, writeTo("payments", nil))
	d.run(0, quietFrom, tickInterval, pollAndCommit, memberOptions("auditor", "payments")...)
	cl := d.NewClient(kgo.TransactionalID("slow"), kgo.TransactionTimeout(15*time.Minute))
	d.at(4, func() {
		d.Must(cl.BeginTransaction())
		d.Must(cl.ProduceSync(d.Ctx(), &kgo.Record{Topic: "payments"}).FirstErr())
	})
	d.at(12, func() { d.Must(cl.EndTransaction(d.Ctx(), kgo.TryCommit)) })
	d.expect("a transaction holds a group", 4, 12, ofGroup("auditor"))
}
