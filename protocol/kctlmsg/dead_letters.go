package kctlmsg

// DeadLetterFault describes why a share group's dead-letter topic (DLQ) cannot work. It completes a
// sentence that begins with the topic. It is empty if there is no fault.
type DeadLetterFault string

// The faults of a dead-letter topic.
const (
	DLQInvalidName      DeadLetterFault = "has an invalid name"
	DLQMissingPrefix    DeadLetterFault = "does not begin with the brokers' errors.deadletterqueue.topic.name.prefix"
	DLQNotFound         DeadLetterFault = "does not exist"
	DLQDisabled         DeadLetterFault = "lacks errors.deadletterqueue.group.enable=true"
	DLQLoop             DeadLetterFault = "is read by the group itself"
	DLQCompacted        DeadLetterFault = "is compacted, so it refuses letters without a key, and deletes others"
	DLQMaxBytesTooSmall DeadLetterFault = "has a max.message.bytes that may be too small for a letter's headers"
)

// BlocksWrites reports whether the fault prevents all dead-letter records from being written. With
// the other faults, some of them still arrive.
func (f DeadLetterFault) BlocksWrites() bool {
	return f != "" && f != DLQCompacted && f != DLQMaxBytesTooSmall
}

// DeadLetterTopic describes a dead-letter topic that has a fault.
type DeadLetterTopic struct {
	Name   string          `json:"name"` // empty if the user may not describe it
	Prefix string          `json:"prefix,omitempty"`
	Fault  DeadLetterFault `json:"fault"`
}
