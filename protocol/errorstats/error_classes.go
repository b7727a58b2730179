package errorstats

import (
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
)

// Class attributes an error to the cluster, the client or the protocol, and so determines when it
// is reported.
type Class uint8

// The error classes. An error that ClassOf does not list is a ClassClusterFault.
const (
	// ClassClusterFault is a failure of the cluster.
	ClassClusterFault Class = iota
	// ClassTransient is a failure of the cluster that every failover causes briefly. Clients retry
	// it immediately, so it is reported only while it repeats without a gap.
	ClassTransient
	// ClassClientFault is a client's own error, or a limit that an operator has set.
	ClassClientFault
	// ClassExpectedOnce is a step of the protocol that a client normally takes once, such as
	// finding a new leader. It is the client's fault if one client keeps getting it for one
	// resource without a gap.
	ClassExpectedOnce
	// ClassExpected is a normal step of the protocol, or a valid result of an admin query.
	ClassExpected
	// ClassDeniedListing is an administrative listing that the user may not see. UIs and exporters
	// ask for all that they could show, and work without it, so it is counted but never reported.
	ClassDeniedListing
)

// IsClusterFault reports whether the cluster, and not the client, causes errors of this class.
func (c Class) IsClusterFault() bool { return c == ClassClusterFault || c == ClassTransient }

// String is the class as a label of the metric.
func (c Class) String() string {
	return [...]string{"cluster", "cluster", "client", "step", "step", "client"}[c]
}

// The names of errors for which Kafka's protocol has no error code.
const (
	NameAuthFailed        = "LOGIN_FAILED"
	NameConnectionLimit   = "CONNECTION_LIMIT" // one that an operator has set
	NameNoFileDescriptors = "NO_FILE_DESCRIPTORS"
	NamePreauthEvicted    = "TOO_MANY_LOGINS"
	NameBadRequest        = "CONNECTION_CLOSED" // the request cannot get a response, not even an error
)

// KafkaErrorName returns the name of one of Kafka's error codes.
func KafkaErrorName(code int16) string {
	switch e := kerr.TypedErrorForCode(code); {
	case e == kerr.NotLeaderForPartition:
		return "NOT_LEADER_OR_FOLLOWER"
	case e != nil && e.Code == code:
		return e.Message
	}
	return "ERROR_" + strconv.Itoa(int(code))
}

// HTTPErrorName returns the error name for an HTTP status.
func HTTPErrorName(status int) string { return "HTTP_" + strconv.Itoa(status) }

// ClassOf classifies an error, given the name of the request and the name of the error.
func ClassOf(request, name string) Class {
	switch name {
	case "MEMBER_ID_REQUIRED", "REBALANCE_IN_PROGRESS", "ILLEGAL_GENERATION", "FENCED_MEMBER_EPOCH", "STALE_MEMBER_EPOCH",
		"CONCURRENT_TRANSACTIONS", "UNSTABLE_OFFSET_COMMIT", "OPERATION_NOT_ATTEMPTED", "THROTTLING_QUOTA_EXCEEDED",
		"FETCH_SESSION_ID_NOT_FOUND", "INVALID_FETCH_SESSION_EPOCH", "FETCH_SESSION_TOPIC_ID_ERROR",
		"SHARE_SESSION_NOT_FOUND", "INVALID_SHARE_SESSION_EPOCH", "UNKNOWN_SUBSCRIPTION_ID",
		"TOPIC_ALREADY_EXISTS", "ELECTION_NOT_NEEDED", "NO_REASSIGNMENT_IN_PROGRESS", "REPLICA_NOT_AVAILABLE",
		"RESOURCE_NOT_FOUND", "TRANSACTIONAL_ID_NOT_FOUND",
		"SASL_AUTHENTICATION_FAILED": // counted as NameAuthFailed, with the cause that is withheld from the client
		return ClassExpected

	case "UNSUPPORTED_VERSION":
		return expectedIf(request == "ApiVersions", ClassClientFault)
	case "UNSUPPORTED_SASL_MECHANISM": // also counted as NameAuthFailed
		return expectedIf(request == "SaslHandshake", ClassClientFault)
	case "GROUP_ID_NOT_FOUND", "SECURITY_DISABLED", "DELEGATION_TOKEN_AUTH_DISABLED":
		return expectedIf(IsAdminQuery(request) || request == "OffsetFetch" || request == "DeleteGroups", ClassClientFault)
	case "UNKNOWN_MEMBER_ID":
		return expectedIf(request != "OffsetCommit" && request != "TxnOffsetCommit", ClassExpectedOnce)
	case unknownTopic, "UNKNOWN_TOPIC_ID":
		return expectedIf(IsAdminQuery(request) || request == "DeleteTopics", ClassClientFault)

	case "NOT_LEADER_OR_FOLLOWER", "NOT_COORDINATOR", "FENCED_LEADER_EPOCH", "UNKNOWN_LEADER_EPOCH",
		"REBOOTSTRAP_REQUIRED", "OFFSET_OUT_OF_RANGE", "INCONSISTENT_TOPIC_ID", "FENCED_STATE_EPOCH",
		"OUT_OF_ORDER_SEQUENCE_NUMBER", "UNKNOWN_PRODUCER_ID", "INVALID_PRODUCER_ID_MAPPING", "INVALID_PRODUCER_EPOCH",
		"PRODUCER_FENCED", "TRANSACTION_ABORTABLE", "INVALID_TXN_STATE", "FENCED_INSTANCE_ID", "UNRELEASED_INSTANCE_ID",
		"INVALID_RECORD_STATE", "PREFERRED_LEADER_NOT_AVAILABLE", "HTTP_404":
		return ClassExpectedOnce

	case "TOPIC_AUTHORIZATION_FAILED", "GROUP_AUTHORIZATION_FAILED", "CLUSTER_AUTHORIZATION_FAILED",
		"TRANSACTIONAL_ID_AUTHORIZATION_FAILED", "DELEGATION_TOKEN_AUTHORIZATION_FAILED":
		if IsAdminQuery(request) && request != "DescribeTopicPartitions" { // applications use that one like Metadata
			return ClassDeniedListing
		}
		return ClassClientFault

	case "CORRUPT_MESSAGE":
		if request == "Fetch" || request == "ShareFetch" {
			return ClassClusterFault
		}
		return ClassClientFault

	case "MESSAGE_TOO_LARGE", "RECORD_LIST_TOO_LARGE", "INVALID_RECORD", "INVALID_TIMESTAMP",
		"INVALID_REQUIRED_ACKS", "UNSUPPORTED_COMPRESSION_TYPE", "INVALID_TOPIC_EXCEPTION", "INVALID_REQUEST",
		"POLICY_VIOLATION", "OFFSET_METADATA_TOO_LARGE", "INCONSISTENT_GROUP_PROTOCOL", "INVALID_GROUP_ID",
		"INVALID_SESSION_TIMEOUT", "GROUP_MAX_SIZE_REACHED", "NON_EMPTY_GROUP", "GROUP_SUBSCRIBED_TO_TOPIC",
		"UNSUPPORTED_ASSIGNOR", "INVALID_REGULAR_EXPRESSION", "STREAMS_INVALID_TOPOLOGY", "SHARE_SESSION_LIMIT_REACHED",
		"INVALID_TRANSACTION_TIMEOUT", "TRANSACTION_COORDINATOR_FENCED", "INVALID_PARTITIONS",
		"INVALID_REPLICATION_FACTOR", "INVALID_REPLICA_ASSIGNMENT", "INVALID_CONFIG", "TOPIC_DELETION_DISABLED",
		"LOG_DIR_NOT_FOUND", "ELIGIBLE_LEADERS_NOT_AVAILABLE", "INELIGIBLE_REPLICA", "INVALID_UPDATE_VERSION",
		"STALE_BROKER_EPOCH", "DUPLICATE_BROKER_REGISTRATION", "BROKER_ID_NOT_REGISTERED", "MISMATCHED_ENDPOINT_TYPE",
		"DELEGATION_TOKEN_NOT_FOUND", "DELEGATION_TOKEN_OWNER_MISMATCH", "DELEGATION_TOKEN_REQUEST_NOT_ALLOWED",
		"DELEGATION_TOKEN_EXPIRED", "INVALID_PRINCIPAL_TYPE", "DUPLICATE_RESOURCE", "UNACCEPTABLE_CREDENTIAL",
		"TELEMETRY_TOO_LARGE", "ILLEGAL_SASL_STATE", NameAuthFailed, NameConnectionLimit, NamePreauthEvicted, NameBadRequest, "HTTP_501":
		return ClassClientFault

	case "LEADER_NOT_AVAILABLE", "OFFSET_NOT_AVAILABLE", "NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS_AFTER_APPEND",
		"COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE", "NOT_CONTROLLER", "REQUEST_TIMED_OUT",
		"HTTP_500", "HTTP_503", "HTTP_504": // the registry returns 500 while its topic has no leader
		return ClassTransient
	}
	if strings.HasPrefix(name, "HTTP_4") {
		return ClassClientFault
	}
	return ClassClusterFault
}

const unknownTopic = "UNKNOWN_TOPIC_OR_PARTITION"

func expectedIf(ordinary bool, otherwise Class) Class {
	if ordinary {
		return ClassExpected
	}
	return otherwise
}

// IsAdminQuery reports whether a request only describes or lists resources, as admin tools do.
func IsAdminQuery(request string) bool {
	return strings.Contains(request, "Describe") || strings.Contains(request, "List") && request != "ListOffsets"
}
