package metadata

import (
	"fmt"

	"github.com/karstlog/karst/internal/util/uuid"
)

// PreconditionError means that a command is stale or invalid for the current image. The proposer should read the image again.
type PreconditionError struct{ Reason string }

func (e *PreconditionError) Error() string { return e.Reason }

// TopicExistsError rejects the creation of a topic that already exists.
type TopicExistsError struct{ Name string }

func (e *TopicExistsError) Error() string { return fmt.Sprintf("Topic '%s' already exists.", e.Name) }

// TopicCollisionError rejects a topic whose name differs from an existing one only in '.' and '_'.
type TopicCollisionError struct{ Name, Existing string }

func (e *TopicCollisionError) Error() string {
	return fmt.Sprintf("Topic '%s' collides with existing topic: %s", e.Name, e.Existing)
}

// TopicNameError rejects an invalid topic name.
type TopicNameError struct{ Name, Reason string }

func (e *TopicNameError) Error() string { return fmt.Sprintf("Topic name is invalid: %s", e.Reason) }

// UnknownTopicError means that no topic has this name.
type UnknownTopicError struct{ Name string }

func (e *UnknownTopicError) Error() string {
	return fmt.Sprintf("The topic '%s' does not exist.", e.Name)
}

// UnknownTopicIDError means that no topic has this id.
type UnknownTopicIDError struct{ ID uuid.UUID }

func (e *UnknownTopicIDError) Error() string { return fmt.Sprintf("No topic has the id %s.", e.ID) }

// StaleIncarnationError rejects a command for a broker process that is not registered, or whose
// broker id a newer process has registered.
type StaleIncarnationError struct {
	Broker      BrokerID
	Incarnation uuid.UUID
}

func (e *StaleIncarnationError) Error() string {
	return fmt.Sprintf("broker %d has restarted or is no longer registered (the change was for incarnation %s)",
		e.Broker, e.Incarnation)
}

// UnknownBrokerError means that no broker of this id is registered.
type UnknownBrokerError struct{ Broker BrokerID }

func (e *UnknownBrokerError) Error() string {
	return fmt.Sprintf("broker %d is not registered", e.Broker)
}

// BrokerInUseError rejects a broker id that another live process is using.
type BrokerInUseError struct{ Broker BrokerID }

func (e *BrokerInUseError) Error() string {
	return fmt.Sprintf("broker id %d is in use by another process; stop that process, or start this one with a "+
		"different --id", e.Broker)
}

// StalePartitionError means that a partition changed since the change was decided. Decide again.
type StalePartitionError struct {
	Topic               string
	Partition           int32
	Want, Have          PartitionEpoch
	WantEpoch, HasEpoch LeaderEpoch
}

func (e *StalePartitionError) Error() string {
	return fmt.Sprintf("partition %s-%d has changed: it has partition epoch %d and leader epoch %d, but the request "+
		"expected %d and %d",
		e.Topic, e.Partition, e.Have, e.HasEpoch, e.Want, e.WantEpoch)
}

// IneligibleReplicaError rejects adding a broker to an ISR, because it is fenced, draining or has
// another incarnation (KIP-841, KIP-903).
type IneligibleReplicaError struct {
	Broker BrokerID
	Reason string
}

func (e *IneligibleReplicaError) Error() string {
	return fmt.Sprintf("broker %d is %s", e.Broker, e.Reason)
}

// ConfigVersionError means that the settings of a resource changed after the proposer read them.
type ConfigVersionError struct {
	Resource   Resource
	Want, Have uint64
}

func (e *ConfigVersionError) Error() string {
	return fmt.Sprintf("the settings of %q were changed concurrently: they are at version %d, expected %d",
		e.Resource.Name, e.Have, e.Want)
}

// CorruptError means that a log entry or a snapshot is corrupt, or was written by a newer release.
type CorruptError struct{ Reason string }

func (e *CorruptError) Error() string { return "corrupt metadata: " + e.Reason }
