package kafkatools

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

// The settings that slow a reassignment down (KIP-73): brokers have rates, topics say which replicas they are for.
const (
	leaderThrottleRate       = "leader.replication.throttled.rate"
	followerThrottleRate     = "follower.replication.throttled.rate"
	leaderThrottleReplicas   = "leader.replication.throttled.replicas"
	followerThrottleReplicas = "follower.replication.throttled.replicas"
	dirsThrottleRate         = "replica.alter.log.dirs.io.max.bytes.per.second"
)

// copying holds the source and destination brokers of a partition move.
type copying struct{ from, to []int32 }

// setThrottles throttles new and running reassignments, and moves between log directories. A negative rate sets no limit.
func setThrottles(ctx context.Context, a *aliasCall, l *admin.Client, moving map[ops.TopicPartition]copying,
	dirs map[partitionops.ReplicaPlace]string,
) error {
	const between, within = "throttle", "replica-alter-log-dirs-throttle"
	for _, option := range []string{between, within} {
		rate, err := a.int(option, -1)
		if err != nil {
			return err
		}
		if a.has(option) && (option == between || !a.has(between)) {
			a.print("Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed.")
		}
		if rate < 0 {
			continue
		}
		changes, what := throttleSettings(moving, int64(rate)), "inter-broker"
		if option == within {
			changes, what = dirThrottleSettings(dirs, int64(rate)), "replica-alter-dir"
		}
		if _, err := ops.AlterConfigs(ctx, l.Ops(), changes, ops.AlterOptions{}); err != nil {
			return err
		}
		a.print("The %s throttle limit was set to %d B/s", what, rate)
	}
	return nil
}

// dirThrottleSettings returns the config changes that throttle moves between log directories.
func dirThrottleSettings(dirs map[partitionops.ReplicaPlace]string, rate int64) []ops.Alteration {
	brokers := map[int32]bool{}
	for r := range dirs {
		brokers[r.Broker] = true
	}
	value := fmt.Sprint(rate)
	var out []ops.Alteration
	for _, id := range slices.Sorted(maps.Keys(brokers)) {
		r := ops.Resource{Kind: kmsg.ConfigResourceTypeBroker, Name: fmt.Sprint(id)}
		out = append(out, ops.Alteration{Resource: r, Key: dirsThrottleRate, To: &value, Op: kmsg.IncrementalAlterConfigOpSet})
	}
	return out
}

// copies returns the sources and destinations of running and planned moves.
func copies(running map[ops.TopicPartition]kadm.ListPartitionReassignmentsResponse,
	moves []partitionops.ReplicaMove,
) map[ops.TopicPartition]copying {
	out := map[ops.TopicPartition]copying{}
	for tp, r := range running {
		out[tp] = copying{partitionops.Without(r.Replicas, r.AddingReplicas), r.AddingReplicas}
	}
	for _, m := range moves {
		c, moving := out[m.TopicPartition]
		if !moving {
			c.from = m.From
		}
		c.to = partitionops.Without(slices.Concat(c.to, m.To), c.from)
		out[m.TopicPartition] = c
	}
	return out
}

// throttleSettings returns the config changes that throttle replication to a rate.
func throttleSettings(all map[ops.TopicPartition]copying, rate int64) []ops.Alteration {
	brokers := map[int32]bool{}
	leaders, followers := map[string]map[string]bool{}, map[string]map[string]bool{}
	note := func(in map[string]map[string]bool, tp ops.TopicPartition, ids []int32) {
		if in[tp.Topic] == nil {
			in[tp.Topic] = map[string]bool{}
		}
		for _, id := range ids {
			in[tp.Topic][fmt.Sprintf("%d:%d", tp.Partition, id)] = true
			brokers[id] = true
		}
	}
	for tp, c := range all {
		note(leaders, tp, c.from)
		note(followers, tp, c.to)
	}
	var out []ops.Alteration
	set := func(kind kmsg.ConfigResourceType, name, key, value string) {
		out = append(out, ops.Alteration{
			Resource: ops.Resource{Kind: kind, Name: name}, Key: key, To: &value, Op: kmsg.IncrementalAlterConfigOpSet,
		})
	}
	for _, topic := range slices.Sorted(maps.Keys(leaders)) {
		set(kmsg.ConfigResourceTypeTopic, topic, leaderThrottleReplicas, strings.Join(slices.Sorted(maps.Keys(leaders[topic])), ","))
		set(kmsg.ConfigResourceTypeTopic, topic, followerThrottleReplicas, strings.Join(slices.Sorted(maps.Keys(followers[topic])), ","))
	}
	for _, id := range slices.Sorted(maps.Keys(brokers)) {
		set(kmsg.ConfigResourceTypeBroker, fmt.Sprint(id), leaderThrottleRate, fmt.Sprint(rate))
		set(kmsg.ConfigResourceTypeBroker, fmt.Sprint(id), followerThrottleRate, fmt.Sprint(rate))
	}
	return out
}

// clearThrottles removes the throttles from all live brokers and from the reassignment's topics.
func clearThrottles(ctx context.Context, a *aliasCall, l *admin.Client, wanted map[ops.TopicPartition][]int32) error {
	if a.has("preserve-throttles") {
		return nil
	}
	brokers, err := l.Brokers(ctx)
	if err != nil {
		return err
	}
	known, err := l.Topics(ctx, nil, true)
	if err != nil {
		return err
	}
	topics := map[string]bool{}
	for tp := range wanted {
		topics[tp.Topic] = true
	}
	var changes []ops.Alteration
	remove := func(kind kmsg.ConfigResourceType, name string, keys ...string) {
		for _, key := range keys {
			changes = append(changes, ops.Alteration{
				Resource: ops.Resource{Kind: kind, Name: name}, Key: key, Op: kmsg.IncrementalAlterConfigOpDelete,
			})
		}
	}
	a.print("Clearing broker-level throttles on broker%s %s", plural(len(brokers)), output.JoinInts(brokers))
	for _, id := range brokers {
		remove(kmsg.ConfigResourceTypeBroker, fmt.Sprint(id), leaderThrottleRate, followerThrottleRate, dirsThrottleRate)
	}
	a.print("Clearing topic-level throttles on topic%s %s", plural(len(topics)), strings.Join(slices.Sorted(maps.Keys(topics)), ","))
	for _, t := range known {
		if topics[*t.Topic] {
			remove(kmsg.ConfigResourceTypeTopic, *t.Topic, leaderThrottleReplicas, followerThrottleReplicas)
		}
	}
	_, err = ops.AlterConfigs(ctx, l.Ops(), changes, ops.AlterOptions{})
	return err
}
