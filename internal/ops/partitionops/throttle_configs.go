package partitionops

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
)

// A throttle has two parts (KIP-73): brokers have rates, and each topic lists the replicas that
// they apply to, as partition:broker. Set both before a reassignment starts, or it begins at full
// speed.
const (
	LeaderThrottledRateConfig       = "leader.replication.throttled.rate"
	FollowerThrottledRateConfig     = "follower.replication.throttled.rate"
	LogDirThrottledRateConfig       = "replica.alter.log.dirs.io.max.bytes.per.second"
	LeaderThrottledReplicasConfig   = "leader.replication.throttled.replicas"
	FollowerThrottledReplicasConfig = "follower.replication.throttled.replicas"
)

// ReplicaTransfer holds the source and destination brokers of a partition that is being reassigned.
type ReplicaTransfer struct{ From, To []int32 }

// ReplicaTransfers holds a ReplicaTransfer for each partition that is being reassigned.
type ReplicaTransfers map[ops.TopicPartition]ReplicaTransfer

// Add records the source and destination brokers of reassignments. Add the running ones first,
// because a reassignment that replaces a running one keeps its sources.
func (all ReplicaTransfers) Add(reassignments ...PartitionReassignment) {
	for _, m := range reassignments {
		c, moving := all[m.TopicPartition]
		if !moving {
			c.From = m.From
		}
		c.To = slices.Concat(c.To, ExcludeBrokers(m.To, slices.Concat(c.From, c.To)))
		all[m.TopicPartition] = c
	}
}

// Brokers returns all sources and destinations, sorted.
func (all ReplicaTransfers) Brokers() (ids []int32) {
	for _, c := range all {
		ids = append(append(ids, c.From...), c.To...)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// ThrottledReplicaConfigs returns the config changes that put the source and destination replicas
// on their topics' lists of throttled replicas. They replace the lists, as Kafka's tool does. A
// list that would exceed the size limit of a config value becomes allReplicas, which still delays
// only the replicas outside the ISR.
func (all ReplicaTransfers) ThrottledReplicaConfigs() (changes []ops.ConfigAlteration) {
	leaders, followers := map[string][]string{}, map[string][]string{}
	pairs := func(to map[string][]string, tp ops.TopicPartition, ids []int32) {
		for _, id := range ids {
			to[tp.Topic] = append(to[tp.Topic], fmt.Sprintf("%d:%d", tp.Partition, id))
		}
	}
	for tp, c := range all {
		pairs(leaders, tp, c.From)
		pairs(followers, tp, c.To)
	}
	for _, topic := range slices.Sorted(maps.Keys(leaders)) {
		list := func(key string, pairs []string) ops.ConfigAlteration {
			slices.Sort(pairs)
			value := strings.Join(pairs, ",")
			if len(value) > config.MaxValueBytes {
				value = allReplicas
			}
			return ops.TopicResource(topic).Set(value, key)[0]
		}
		changes = append(changes, list(LeaderThrottledReplicasConfig, leaders[topic]), list(FollowerThrottledReplicasConfig, followers[topic]))
	}
	return changes
}

// allReplicas is the list of throttled replicas that covers a whole topic.
const allReplicas = "*"

// ThrottleRateConfigs returns the changes that limit a broker's throttled replication in both directions.
func ThrottleRateConfigs(broker ops.ConfigResource, bytesPerSecond int64) []ops.ConfigAlteration {
	return broker.Set(fmt.Sprint(bytesPerSecond), LeaderThrottledRateConfig, FollowerThrottledRateConfig)
}
