package kctlmsg

// The requests about partition reassignments.
var (
	// StartReassignments begins throttled reassignments. The throttle ends with them.
	StartReassignments = Method[ReassignRequest, ReassignResponse]{StartReassignmentsKey}
	// DescribeBalance asks the controller how evenly replicas are spread over the brokers, and
	// which reassignments it is running or planning.
	DescribeBalance = Method[DescribeBalanceRequest, BalanceStatus]{DescribeBalanceKey}
)

// The API keys of those requests. A client looks for them in the ApiVersions response.
const (
	StartReassignmentsKey = 10010
	DescribeBalanceKey    = 10011
)

// MinReassignmentThrottle is the lowest throttle of a reassignment, in bytes per second.
const MinReassignmentThrottle = 1024

// ReassignRequest assigns partitions to new sets of replicas.
type ReassignRequest struct {
	Throttle      int64          `json:"throttle"` // bytes per second that a broker sends, and fetches
	Reassignments []Reassignment `json:"moves"`
}

// Reassignment is the target replica list of a partition, with the preferred leader first.
type Reassignment struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	To        []int32 `json:"to"`
}

// ReassignResponse has a result for each reassignment, unless the whole request is rejected.
type ReassignResponse struct {
	Reassignments []Failure `json:"moves"`
	Failure
}

// DescribeBalanceRequest asks for the state of balancing. With Inputs, the response has the data
// that kctl needs to make its own plan, instead of the controller's plan.
type DescribeBalanceRequest struct {
	Inputs bool `json:"inputs"`
}

// BalanceStatus is the state of balancing.
type BalanceStatus struct {
	Auto    bool   `json:"auto"`
	Cause   string `json:"cause,omitempty"`  // why automatic balancing wants to reassign replicas
	Paused  string `json:"paused,omitempty"` // why automatic balancing starts no reassignment
	Running int    `json:"running_moves"`
	Waiting int    `json:"waiting_moves"`
	// Plan is what a rebalance would do. It is nil while a broker is unavailable or reassignments
	// are running.
	Plan *RebalancePlan `json:"plan,omitempty"`

	// These fields are the planner's inputs. Traffic is the bytes per second that are written into
	// one partition of each topic.
	Traffic     map[string]int64 `json:"traffic,omitempty"`
	Unavailable []BrokerRack     `json:"away,omitempty"` // the brokers that are fenced or draining
	// Throttles lists the running reassignments that have a throttle.
	Throttles []ReassignmentThrottle `json:"throttles,omitzero"`
	Failure
}

// ReassignmentThrottle is the throttle of a running reassignment.
type ReassignmentThrottle struct {
	Topic          string `json:"topic"` // empty if the caller may not see the topic
	Partition      int32  `json:"partition"`
	BytesPerSecond int64  `json:"bytes_per_second"`
}

// BrokerRack is a broker with its rack.
type BrokerRack struct {
	ID   int32  `json:"id"`
	Rack string `json:"rack"`
}

// RebalancePlan summarizes the reassignments of a rebalance. It names no topic.
type RebalancePlan struct {
	Brokers    []BrokerRebalancePlan `json:"brokers"`       // by id
	Partitions int                   `json:"partitions"`    // that change
	Replicas   int                   `json:"replicas"`      // that are copied
	Bytes      int64                 `json:"bytes"`         // that are copied
	Estimated  int                   `json:"unknown_sizes"` // partitions whose size is estimated from others
}

// BrokerRebalancePlan is one broker's part in a rebalance plan.
type BrokerRebalancePlan struct {
	Broker int32      `json:"broker"`
	Before BrokerLoad `json:"before"`
	After  BrokerLoad `json:"after"`
	// In and Out are the bytes that the broker fetches and sends. Traffic is what producers write
	// each second into the replicas that it fetches.
	In      int64 `json:"in_bytes"`
	Out     int64 `json:"out_bytes"`
	Traffic int64 `json:"traffic"`
}

// BrokerLoad is what a broker holds. Bytes includes estimates for unknown sizes.
type BrokerLoad struct {
	Replicas int   `json:"replicas"`
	Leaders  int   `json:"leaders"`
	Bytes    int64 `json:"bytes"`
}

// StrandedReplica is a replica whose broker is down, and that cannot be reassigned to another
// broker.
type StrandedReplica struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	// Lost indicates that no other replica is known to have all committed records. The fields below
	// it are zero if the partition has a leader.
	Lost bool `json:"lost,omitempty"`
	// LiveEnd is the highest log end offset among the replicas on live brokers, or -1 if one of
	// them did not report it. ArchiveEnd is the end offset in the object store. Each is 0 if there
	// are no such records.
	LiveEnd    int64 `json:"live_end,omitempty"`
	ArchiveEnd int64 `json:"archive_end,omitempty"`
	// AlsoDown are the other brokers that have a replica and are down.
	AlsoDown []int32 `json:"also_down,omitempty"`
}
