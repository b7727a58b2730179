package metadata

// The internal topics. Clients cannot write to them, empty them, delete them or add partitions.
const (
	// OffsetsTopic holds consumer groups and their offsets.
	OffsetsTopic = "__consumer_offsets"
	// ShareStateTopic holds the delivery state of share groups.
	ShareStateTopic = "__share_group_state"
	// QuorumTopic is the name under which Kafka's tools ask about the metadata log.
	QuorumTopic = "__cluster_metadata"

	txnStateTopic = "__transaction_state"
)

// IsInternal reports whether name is that of an internal topic.
func IsInternal(name string) bool { return IsKarstInternal(name) || IsKafkaOnlyInternal(name) }

// IsKarstInternal reports whether Karst keeps state in the topic. Such a topic is always compacted, and gains replicas as
// brokers join.
func IsKarstInternal(name string) bool { return name == OffsetsTopic || name == ShareStateTopic }

// IsKafkaOnlyInternal reports whether only Apache Kafka keeps state in the topic. It cannot be created, and its logs in
// directories that Kafka wrote are left as they are.
func IsKafkaOnlyInternal(name string) bool {
	return name == QuorumTopic || name == txnStateTopic
}
