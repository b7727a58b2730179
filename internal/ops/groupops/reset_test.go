package groupops_test

import (
	"cmp"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// cluster has a topic t with two partitions of 10 records. Group g has offset 4 in the first.
func cluster(t *testing.T) ops.Client {
	testkit.Slow(t)
	b := karsttest.Start(t, karsttest.Topic("t", 2), karsttest.Setting("offsets.topic.num.partitions", "1"),
		karsttest.Setting("group.initial.rebalance.delay.ms", "0"))
	derive := func(opts ...kgo.Opt) (*kgo.Client, error) {
		return kgo.NewClient(append(opts, kgo.SeedBrokers(b.Bootstrap()...))...)
	}
	cl, err := derive(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	var records []*kgo.Record
	for i := range int32(20) {
		records = append(records, &kgo.Record{Topic: "t", Partition: i % 2})
	}
	c := ops.Client{Kafka: cl, Admin: kadm.NewClient(cl), Derive: derive, Timeout: time.Minute}
	c.Now, c.Warn = time.Now, t.Logf
	if err := cmp.Or(cl.ProduceSync(t.Context(), records...).FirstErr(), commit(t, c, 4)); err != nil {
		t.Fatal(err)
	}
	return c
}

func commit(t *testing.T, c ops.Client, offset int64) error {
	change := groupops.NewOffsetChange("g", ops.TopicPartition{Topic: "t"}, offset)
	return groupops.CommitOffsets(t.Context(), c, []groupops.OffsetChange{change})
}

func TestResetClampsOffsetsToTheLog(t *testing.T) {
	c, whole := cluster(t), map[string][]int32{"t": nil}
	for _, x := range []struct {
		reset groupops.ResetRequest
		want  string
	}{
		{groupops.ResetRequest{Target: "end"}, "t-0@10 <nil>"},
		{groupops.ResetRequest{Target: "-3"}, "t-0@1 <nil>"},
		{groupops.ResetRequest{Target: "-5"}, "t-0@0 <nil>"},
		{groupops.ResetRequest{Target: "+9223372036854775807"}, "t-0@10 <nil>"},
		{groupops.ResetRequest{Target: "@2200-01-01"}, "t-0@10 <nil>"},
		{groupops.ResetRequest{Target: "7", AllowNew: true}, "t-0@7 t-1@7 <nil>"},
		{groupops.ResetRequest{Target: "1:2", AllowNew: true}, "t-1@2 <nil>"},
		{groupops.ResetRequest{Target: "start", Only: whole}, "the group has no committed offset for t-1"},
		{
			groupops.ResetRequest{Target: "+1", AllowNew: true},
			"the group has no committed offset for t-1, so a relative offset cannot be applied",
		},
		{groupops.ResetRequest{Target: ""}, groupops.ErrInvalidResetTarget.Error()},
	} {
		x.reset.Group = "g"
		changes, err := groupops.PlanReset(t.Context(), c, x.reset)
		var got string
		for _, m := range changes {
			got += fmt.Sprintf("%s@%d ", m, m.To)
		}
		if got += fmt.Sprint(err); got != x.want {
			t.Errorf("%+v: %s, want %s", x.reset, got, x.want)
		}
	}
}

func TestResetIsRejectedForAGroupWithMembers(t *testing.T) {
	c := cluster(t)
	member, err := c.Derive(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
	if err != nil {
		t.Fatal(err)
	}
	defer member.Close()
	member.PollRecords(t.Context(), 1) // returns when it has joined
	if f, ok := errors.AsType[*operr.Error](commit(t, c, 0)); !ok || f.Kind != operr.KindPrecondition {
		t.Errorf("%v", f)
	}
	have, err := groupops.CommittedOffsets(t.Context(), c, "g")
	if err != nil || have[ops.TopicPartition{Topic: "t"}] != 4 {
		t.Error(have, err)
	}
}
