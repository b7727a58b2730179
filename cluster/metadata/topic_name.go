package metadata

import "fmt"

// maxTopicName leaves room for "-" and a partition number in a file name of 255 bytes.
const maxTopicName = 249

// CheckTopicName validates a topic name: 1 to 249 of [a-zA-Z0-9._-], and neither "." nor "..". The name becomes part of a
// directory's name, so this is checked on the way in, when a command is applied and when a snapshot is read. The error is a
// *TopicNameError.
func CheckTopicName(name string) error {
	invalid := func(format string, args ...any) error {
		return &TopicNameError{Name: name, Reason: fmt.Sprintf(format, args...)}
	}
	switch {
	case name == "":
		return invalid("the empty string is not allowed")
	case name == "." || name == "..":
		return invalid("'.' and '..' are not allowed")
	case len(name) > maxTopicName:
		return invalid("the length of %.40q... is longer than the max allowed length %d", name, maxTopicName)
	}
	for i := range len(name) {
		if !isTopicNameByte(name[i]) {
			return invalid("%q contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'", name)
		}
	}
	return nil
}

func isTopicNameByte(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || c == '.' || c == '_' || c == '-'
}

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

// IsKafkaOnlyInternal reports whether the topic is internal to Apache Kafka and unused by Karst. It
// cannot be created, and its logs in directories that Kafka wrote are left as they are.
func IsKafkaOnlyInternal(name string) bool {
	return name == QuorumTopic || name == txnStateTopic
}
