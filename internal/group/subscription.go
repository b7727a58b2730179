package group

import (
	"errors"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/group/codec"
)

// consumerType is the protocol type of consumers: their metadata is a subscription.
const consumerType = "consumer"

// errSubscription indicates that a member's metadata cannot be parsed as a consumer's subscription.
var errSubscription = errors.New("metadata is not a consumer's subscription")

// SubscribedTopics reads the topics out of a subscription of the consumer protocol (ConsumerProtocolSubscription, any
// version: later ones only add fields at the end). What follows the topics is ignored.
func SubscribedTopics(metadata []byte) ([]string, error) {
	r := codec.Reader{Rest: metadata}
	if version := r.Int16(); version < 0 {
		return nil, errSubscription
	}
	n := r.ArrayLen(2)
	topics := make([]string, 0, n)
	for range n {
		topics = append(topics, r.String())
	}
	if r.Err != nil {
		return nil, errSubscription
	}
	return topics, nil
}

// ownedPartitions reads the owned partitions of a subscription, which it lists from version 1 on.
func ownedPartitions(metadata []byte) []TopicPartition {
	r := codec.Reader{Rest: metadata}
	if r.Int16() < 1 {
		return nil
	}
	r.Strings() // the topics
	r.Bytes()   // the assignor's data
	return readPartitions(&r)
}

// assignedPartitions reads the partitions of a ConsumerProtocolAssignment of any version.
func assignedPartitions(assignment []byte) []TopicPartition {
	r := codec.Reader{Rest: assignment}
	r.Int16() // the version
	return readPartitions(&r)
}

// readPartitions reads a list of topic names with their partitions.
func readPartitions(r *codec.Reader) (partitions []TopicPartition) {
	for range r.ArrayLen(6) {
		topic := r.String()
		for _, p := range r.Int32s() {
			partitions = append(partitions, TopicPartition{topic, p})
		}
	}
	return partitions
}

// Subscriptions lists the topics that the members are known to subscribe to, sorted.
func (g *Group) Subscriptions() []string {
	if m := g.runner.members; m != nil {
		return m.Subscriptions()
	}
	return slices.Sorted(maps.Keys(g.classic.topics.names))
}
