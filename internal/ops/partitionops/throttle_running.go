package partitionops

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// unlimited is the rate that does not throttle, as in Kafka's settings. It is also used to lift the
// throttle of a running reassignment, because one that is repeated without a throttle keeps its
// current one.
const unlimited = math.MaxInt64

// FormatThrottle describes a throttle in bytes per second. 0 is none, and a negative one is
// unknown.
func FormatThrottle(throttle int64) string {
	switch {
	case throttle < 0:
		return "unknown"
	case throttle == 0:
		return "none"
	}
	return humanize.Size(throttle) + "/s"
}

// ThrottleChange returns the running reassignments that copy data, and the change that gives them
// another throttle. The throttle 0 removes theirs. The change warns if another rate is in effect
// afterwards.
func ThrottleChange(ctx context.Context, c ops.Client, throttle int64) ([]PartitionReassignment, ops.Change, error) {
	reassignments, err := RunningReassignments(ctx, c, nil)
	reassignments = slices.DeleteFunc(reassignments, func(m PartitionReassignment) bool { return len(m.AddedBrokers()) == 0 })
	if err == nil && len(reassignments) == 0 {
		err = &operr.Error{
			Kind: operr.KindPrecondition, Text: "no reassignment is copying data; a throttle applies only to " +
				"reassignments in progress, and ends with them",
			Advice: "to start a reassignment, also specify the partitions and their target",
		}
	}
	warnOfLower := func(ctx context.Context) error {
		var lowest int64 = unlimited
		for _, t := range readConditions(ctx, c, reassignments).throttles {
			if t > 0 {
				lowest = min(lowest, t)
			}
		}
		if lowest < cmp.Or(throttle, unlimited) {
			c.Warn("the rate is still limited to %s, by the settings %s and %s, or by the reassignment of a topic that "+
				"you may not describe", FormatThrottle(lowest), LeaderThrottledRateConfig, FollowerThrottledRateConfig)
		}
		return nil
	}
	return reassignments, ops.Change{Apply: ops.ChangeStep(func(ctx context.Context) error {
		return StartThrottledReassignments(ctx, c, reassignments, cmp.Or(throttle, unlimited))
	}).Then(c.WaitForMetadata).Then(warnOfLower)}, err
}

// DescribeThrottleChange describes a ThrottleChange that has succeeded.
func DescribeThrottleChange(reassignments []PartitionReassignment, throttle int64) string {
	whose := "the throttle of " + humanize.Count(len(reassignments), "reassignment")
	if throttle == 0 {
		return whose + " was removed"
	}
	return whose + " was set to " + FormatThrottle(throttle)
}

// throttlesInEffect returns the lowest throttle that applies to each reassignment, as for
// FormatThrottle. own are the throttles with which running reassignments were started.
func throttlesInEffect(ctx context.Context, c ops.Client, reassignments []PartitionReassignment, own []kctlmsg.ReassignmentThrottle,
	now conditions,
) map[ops.TopicPartition]int64 {
	var shared int64 = unlimited
	throttled := map[ops.TopicPartition]bool{}
	for _, t := range own {
		shared, throttled[ops.TopicPartition{Topic: t.Topic, Partition: t.Partition}] = min(shared, t.BytesPerSecond), true
	}
	var topics []string
	for _, m := range reassignments {
		topics = append(topics, m.Topic)
	}
	topics = slices.Compact(slices.Sorted(slices.Values(topics)))
	leaders, _ := c.TopicConfigValues(ctx, LeaderThrottledReplicasConfig, topics...) // a missing list is unknown
	followers, _ := c.TopicConfigValues(ctx, FollowerThrottledReplicasConfig, topics...)
	settings, all := map[int32]map[string]string{}, map[ops.TopicPartition]int64{}
	for _, m := range reassignments {
		rate, unknown := int64(unlimited), !now.ownThrottlesKnown
		if throttled[m.TopicPartition] {
			rate = shared
		}
		applySetting := func(lists map[string]string, broker int32, key string) {
			list, known := lists[m.Topic]
			unknown = unknown || !known
			if !listsReplica(list, m.Partition, broker) || !slices.Contains(now.live, broker) {
				return
			}
			if _, asked := settings[broker]; !asked {
				settings[broker] = c.BrokerConfigValues(ctx, broker, LeaderThrottledRateConfig, FollowerThrottledRateConfig)
			}
			unknown = unknown || settings[broker] == nil
			if n, err := strconv.ParseInt(settings[broker][key], 10, 64); err == nil {
				rate = min(rate, max(1, n))
			}
		}
		applySetting(leaders, now.rows[m.TopicPartition].Leader, LeaderThrottledRateConfig)
		for _, id := range m.AddedBrokers() {
			applySetting(followers, id, FollowerThrottledRateConfig)
		}
		if rate < unlimited {
			all[m.TopicPartition] = rate
		} else if unknown {
			all[m.TopicPartition] = -1
		}
	}
	return all
}

// listsReplica reports whether a list of throttled replicas covers a replica.
func listsReplica(list string, partition, broker int32) bool {
	entry := fmt.Sprintf("%d:%d", partition, broker)
	for item := range strings.SplitSeq(list, ",") {
		if item = strings.TrimSpace(item); item == entry || item == allReplicas {
			return true
		}
	}
	return false
}
