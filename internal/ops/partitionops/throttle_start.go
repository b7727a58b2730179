package partitionops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ErrThrottleUnsupported is returned for a throttled reassignment on Apache Kafka.
var ErrThrottleUnsupported error = &operr.Error{
	Kind: operr.KindPrecondition, Text: "nothing was moved: this throttle requires Karst brokers",
	Advice: "use `kctl kafka-reassign-partitions --execute --throttle` instead, which works on any cluster",
}

// ParseThrottle reads bytes per second, such as 50MiB/s or 50MiB. It returns 0, which is no throttle,
// for "none" and for the empty text.
func ParseThrottle(text string) (int64, error) {
	if text = strings.TrimSpace(text); text == "" || text == "none" {
		return 0, nil
	}
	rate, _, ok := humanize.ParseSize(strings.TrimSuffix(text, "/s"))
	if !ok || rate < kctlmsg.MinReassignmentThrottle {
		return 0, &operr.Error{
			Kind: operr.KindInvalid, Text: fmt.Sprintf("invalid throttle %q: expected a rate of at least 1KiB/s, such as "+
				"50MiB/s", text),
		}
	}
	return rate, nil
}

// EffectiveThrottle is the throttle that planned reassignments will get, in bytes per second.
// Brokers apply the lowest throttle of all running reassignments to every throttled reassignment.
type EffectiveThrottle struct {
	Requested int64 // 0: no throttle
	Lower     int64 // the lowest throttle of other reassignments, if below Requested
	Unknown   bool  // other reassignments may have a lower throttle
}

// EffectiveThrottle is EffectiveThrottleOf for the plan's reassignments.
func (p ReassignmentPlan) EffectiveThrottle(ctx context.Context, c ops.Client, throttle int64) EffectiveThrottle {
	planned := map[ops.TopicPartition]bool{}
	for _, m := range p.Reassignments {
		planned[m.TopicPartition] = true
	}
	return EffectiveThrottleOf(ctx, c, throttle, func(m PartitionReassignment) bool { return planned[m.TopicPartition] })
}

// EffectiveThrottleOf combines a requested throttle with those of the running reassignments. The
// function own selects the running reassignments whose throttle the requested one will replace.
func EffectiveThrottleOf(ctx context.Context, c ops.Client, throttle int64, own func(PartitionReassignment) bool) EffectiveThrottle {
	if throttle == 0 {
		return EffectiveThrottle{}
	}
	running, err := RunningReassignments(ctx, c, nil)
	if err != nil || len(running) == 0 {
		return EffectiveThrottle{Requested: throttle, Unknown: err != nil}
	}
	inputs, _ := ops.DescribeBalance(ctx, c, kctlmsg.DescribeBalanceRequest{Inputs: true}) // a failure leaves them unknown
	return effectiveThrottle(running, inputs.Throttles, throttle, own)
}

func effectiveThrottle(
	running []PartitionReassignment, throttles []kctlmsg.ReassignmentThrottle, asked int64,
	own func(PartitionReassignment) bool,
) EffectiveThrottle {
	rate, replaced := EffectiveThrottle{Requested: asked}, map[ops.TopicPartition]bool{}
	for _, m := range running {
		if own(m) {
			replaced[m.TopicPartition] = true
		}
	}
	rate.Unknown = throttles == nil && len(replaced) < len(running)
	for _, t := range throttles {
		tp := ops.TopicPartition{Topic: t.Topic, Partition: t.Partition}
		if !replaced[tp] && t.BytesPerSecond < cmp.Or(rate.Lower, asked) {
			rate.Lower = t.BytesPerSecond
		}
	}
	return rate
}

// StartThrottledReassignments is StartReassignments with a limit on the bytes per second that each
// broker sends and fetches; 0 means no limit. The controller removes the throttle when the
// reassignments end.
func StartThrottledReassignments(ctx context.Context, c ops.Client, reassignments []PartitionReassignment, throttle int64) error {
	if throttle == 0 {
		return StartReassignments(ctx, c, reassignments)
	}
	for i := range reassignments {
		reassignments[i].Status = "failed"
	}
	b, err := c.BrokerSupporting(ctx, kctlmsg.StartReassignmentsKey, ErrThrottleUnsupported)
	if err != nil {
		return err
	}
	const perRequest = 2000 // a broker must start this many reassignments within kctlmsg.WorkerTimeout
	var errs []error
	for part := range slices.Chunk(reassignments, perRequest) {
		q := kctlmsg.ReassignRequest{Throttle: throttle}
		for _, m := range part {
			q.Reassignments = append(q.Reassignments, kctlmsg.Reassignment{Topic: m.Topic, Partition: m.Partition, To: m.To})
		}
		a, err := kctlmsg.StartReassignments.Call(ctx, b, q)
		if err = cmp.Or(err, operr.FromCode(a.Code, &a.Reason)); err != nil {
			return operr.Join(append(errs, err)...)
		}
		for i, f := range a.Reassignments[:min(len(a.Reassignments), len(part))] {
			if f.Code == 0 {
				part[i].Status = "started"
			}
			errs = append(errs, operr.Wrap(part[i].String(), operr.FromCode(f.Code, &f.Reason)))
		}
	}
	return operr.Join(errs...)
}

// ElectPreferredLeaders elects the preferred leaders of reassigned partitions, and returns the
// number of partitions whose preferred leader cannot lead yet. The controller retries those if
// automatic leader balancing is enabled.
func ElectPreferredLeaders(ctx context.Context, c ops.Client, reassignments []PartitionReassignment) (unavailable int, err error) {
	set := kadm.TopicsSet{}
	for _, m := range reassignments {
		set.Add(m.Topic, m.Partition)
	}
	results, err := ElectLeaders(ctx, c, kadm.ElectPreferredReplica, set)
	for _, result := range results {
		if errors.Is(result, kerr.PreferredLeaderNotAvailable) {
			unavailable++
		}
	}
	return unavailable, err
}
