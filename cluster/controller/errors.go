package controller

import (
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
)

// PartitionCountError rejects a partition count that is not positive or not an increase.
type PartitionCountError struct{ Reason string }

func (e *PartitionCountError) Error() string { return e.Reason }

// TooManyPartitionsError rejects a request that creates more partitions than one request may.
type TooManyPartitionsError struct{ Requested, Max int64 }

func (e *TooManyPartitionsError) Error() string {
	return fmt.Sprintf("Cannot create %d partitions: the limit is %d per request.", e.Requested, e.Max)
}

// ReplicationFactorError rejects a replication factor, such as zero or more than the number of
// brokers.
type ReplicationFactorError struct{ Reason string }

func (e *ReplicationFactorError) Error() string { return e.Reason }

// AssignmentError rejects a replica assignment.
type AssignmentError struct{ Reason string }

func (e *AssignmentError) Error() string { return e.Reason }

// ConfigError rejects a setting.
type ConfigError struct {
	Name   string
	Reason string
	Err    error // the underlying error from package config, or nil
}

func (e *ConfigError) Error() string { return e.Reason }

func (e *ConfigError) Unwrap() error { return e.Err }

// RequestError means that a request contradicts itself, or asks for a change that this kind of
// request cannot make.
type RequestError struct{ Reason string }

func (e *RequestError) Error() string { return e.Reason }

// ConfigOperationError rejects an operation that IncrementalAlterConfigs does not define.
type ConfigOperationError struct{ Op ConfigOpType }

func (e *ConfigOperationError) Error() string {
	return fmt.Sprintf("Unknown config operation type %d", e.Op)
}

func badRequest(format string, args ...any) error {
	return &RequestError{fmt.Sprintf(format, args...)}
}

func badAssignment(format string, args ...any) error {
	return &AssignmentError{fmt.Sprintf(format, args...)}
}

// NoReassignmentError rejects a request to cancel the reassignment of a partition that is not being
// reassigned.
type NoReassignmentError struct{}

func (e *NoReassignmentError) Error() string { return "No partition reassignment is in progress." }

// PreferredLeaderError means that the preferred leader cannot lead: it is fenced or not in sync.
type PreferredLeaderError struct{ Broker metadata.BrokerID }

func (e *PreferredLeaderError) Error() string {
	return fmt.Sprintf("The preferred leader %d is not available.", e.Broker)
}

// NoEligibleLeaderError means that no replica could be made leader.
type NoEligibleLeaderError struct{}

func (e *NoEligibleLeaderError) Error() string {
	return "No replica is available to lead the partition."
}

// ElectionNotNeededError means that the election would not change the leader.
type ElectionNotNeededError struct{}

func (e *ElectionNotNeededError) Error() string {
	return "Leader election not needed for the partition."
}
