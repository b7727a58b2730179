package kafkatools

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

// setThrottles throttles new and running reassignments, and moves between log directories. A negative rate sets no limit.
func setThrottles(ctx context.Context, a *toolCall, l *admin.Client, moving partitionops.ReplicaTransfers,
	dirs map[partitionops.PartitionReplica]string,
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
		if _, err := ops.AlterConfigs(ctx, l.OpsClient(), changes, ops.AlterOptions{}); err != nil {
			return err
		}
		a.print("The %s throttle limit was set to %d B/s", what, rate)
	}
	return nil
}

// throttleSettings limits replication on the brokers that take part, as Kafka's tool does.
func throttleSettings(moving partitionops.ReplicaTransfers, rate int64) (changes []ops.ConfigAlteration) {
	changes = moving.ThrottledReplicaConfigs()
	for _, id := range moving.Brokers() {
		changes = append(changes, partitionops.ThrottleRateConfigs(ops.BrokerResource(id), rate)...)
	}
	return changes
}

// dirThrottleSettings limits moves between log directories.
func dirThrottleSettings(dirs map[partitionops.PartitionReplica]string, rate int64) (changes []ops.ConfigAlteration) {
	brokers := map[int32]bool{}
	for r := range dirs {
		brokers[r.Broker] = true
	}
	for _, id := range slices.Sorted(maps.Keys(brokers)) {
		changes = append(changes, ops.BrokerResource(id).Set(fmt.Sprint(rate), partitionops.LogDirThrottledRateConfig)...)
	}
	return changes
}

// clearThrottles removes the throttles from all live brokers and from the reassignment's topics.
func clearThrottles(ctx context.Context, a *toolCall, l *admin.Client, wanted map[ops.TopicPartition][]int32) error {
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
	var changes []ops.ConfigAlteration
	a.print("Clearing broker-level throttles on broker%s %s", pluralSuffix(len(brokers)), output.JoinInts(brokers))
	for _, id := range brokers {
		changes = append(changes,
			ops.BrokerResource(id).Unset(partitionops.LeaderThrottledRateConfig,
				partitionops.FollowerThrottledRateConfig, partitionops.LogDirThrottledRateConfig)...)
	}
	a.print("Clearing topic-level throttles on topic%s %s", pluralSuffix(len(topics)), strings.Join(slices.Sorted(maps.Keys(topics)), ","))
	for _, t := range known {
		if topics[*t.Topic] {
			changes = append(changes,
				ops.TopicResource(*t.Topic).Unset(partitionops.LeaderThrottledReplicasConfig, partitionops.FollowerThrottledReplicasConfig)...)
		}
	}
	_, err = ops.AlterConfigs(ctx, l.OpsClient(), changes, ops.AlterOptions{})
	return err
}
