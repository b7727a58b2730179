package kctlmsg

// Requests about consumer groups.
var (
	// DescribeGroups is served by the coordinator of each group.
	DescribeGroups = Method[DescribeGroupsRequest, DescribeGroupsResponse]{10020}
	// MeasureLag asks a leader how far offsets are from the ends of their logs. Brokers send it to
	// each other on the cluster port only. Its body stays JSON because the previous release uses
	// it; new calls between brokers go in cluster/wire.
	MeasureLag = Method[MeasureLagRequest, MeasureLagResponse]{10021}
	// DismissGroupLosses is served by the group's coordinator.
	DismissGroupLosses = Method[DismissGroupLossesRequest, ChangeResponse]{10085}
	// ResetGroup is served by the group's coordinator.
	ResetGroup = Method[ResetGroupRequest, ResetGroupResponse]{10086}
)

// ResetGroupRequest removes a group's members and commits offsets, in one step. It must be repeated
// while it fails with UNSTABLE_OFFSET_COMMIT.
type ResetGroupRequest struct {
	Group   string        `json:"group"`
	Offsets []ResetOffset `json:"offsets"`
	DryRun  bool          `json:"dry_run"`
}

// ResetOffset is the new offset of one partition.
type ResetOffset struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Expected  *int64 `json:"expected,omitempty"` // nothing changes if another offset is committed
}

// ResetGroupResponse has the previous offsets, in the order of the request; -1 means none.
type ResetGroupResponse struct {
	Previous []int64 `json:"replaced"`
	Failure
}

// DismissGroupLossesRequest dismisses the losses of a group that were noticed up to a time.
type DismissGroupLossesRequest struct {
	Group     string `json:"group"`
	ThroughMs int64  `json:"through_ms"`
}

// DescribeGroupsRequest names groups.
type DescribeGroupsRequest struct {
	Groups []string `json:"groups"`
}

// DescribeGroupsResponse is the response to DescribeGroups, in the order of the request.
type DescribeGroupsResponse struct {
	Groups []Group `json:"groups"`
}

// Group holds the details of a group that Kafka's APIs do not report.
type Group struct {
	Group      string           `json:"group"`
	State      string           `json:"state"`
	Partitions []GroupLag       `json:"partitions"`
	Rebalances []GroupRebalance `json:"rebalances"` // the last ones that this coordinator saw, oldest first
	Failure
}

// GroupLag is the group's lag in one partition for which it has committed an offset.
type GroupLag struct {
	Topic       string `json:"topic"`
	Partition   int32  `json:"partition"`
	Committed   int64  `json:"committed"`
	CommittedMs int64  `json:"committed_ms"` // when, since 1970
	End         int64  `json:"end"`          // -1: not known
	Lag         int64  `json:"lag"`          // records; -1: not known
	TimeLagMs   int64  `json:"time_lag_ms"`  // -1: not known
	// Mirrored indicates that a mirror, and not a client, committed the offset. It is false for
	// share groups.
	Mirrored *bool `json:"copied,omitempty"`
	// Unread indicates that no consumer of a share group has read the partition since its start
	// offset was set.
	Unread bool `json:"unread,omitempty"`
	// NoLongerConsumed indicates that the group has stopped consuming the topic, which is excluded
	// from its lag.
	NoLongerConsumed bool `json:"former,omitempty"`
	// Next, RewindTo and Deferred are as in LagResult.
	Next      *int64           `json:"next,omitempty"`
	RewindTo  *int64           `json:"back,omitempty"`
	Deferred  *DeferredRecords `json:"waits,omitempty"`
	Discarded DiscardedRecords `json:"given_up,omitzero"`
}

// GroupRebalance is a finished rebalance.
type GroupRebalance struct {
	Generation int32  `json:"generation"`
	Cause      string `json:"cause"`
	Member     string `json:"member_id"`
	Reason     string `json:"reason"` // as the client gave it (KIP-800)
	StartedMs  int64  `json:"started_ms"`
	TookMs     int64  `json:"took_ms"`
	Members    int    `json:"members"`                  // the number of members after the rebalance
	Removed    int    `json:"removed"`                  // members removed for not rejoining in time
	Late       string `json:"late_member_id,omitempty"` // one of the removed members
}

// MeasureLagRequest asks the leader of partitions how far some offsets are from the ends of their
// logs.
type MeasureLagRequest struct {
	Queries []LagQuery `json:"places"`
}

// LagQuery is a group's offset in a partition, whose lag is to be measured.
type LagQuery struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	// UnseenEpoch is a leader epoch from which on the group has read no record, or 0.
	UnseenEpoch int32 `json:"unseen_epoch,omitempty"`
	// ShareGroup is set if Offset is a share group's start offset. ResetMs is when the share
	// partition's state was created or reset.
	ShareGroup string `json:"share_group,omitempty"`
	ResetMs    int64  `json:"reset_ms,omitempty"`
	// DismissedMs is set if that state still has a loss that a user has dismissed; see Activity.
	DismissedMs int64 `json:"dismissed_ms,omitempty"`
	// NewGroup names a share group that begins to read the partition.
	NewGroup string `json:"new_group,omitempty"`
	// AwaitingDLQ counts the records in that state that are waiting to be written to the
	// dead-letter topic.
	AwaitingDLQ int64 `json:"kept,omitempty"`
	// A commit moves the group from the offset PassedFrom to PassedTo.
	PassedFrom int64 `json:"passed_from,omitempty"`
	PassedTo   int64 `json:"passed_to,omitempty"`
}

// MeasureLagResponse holds the results in request order.
type MeasureLagResponse struct {
	Results []LagResult `json:"distances"`
}

// LagResult holds a partition's end offset, and describes the next record that the group of a
// LagQuery would receive. -1 means unknown.
type LagResult struct {
	Known     bool   `json:"known"`
	End       int64  `json:"end"`
	Timestamp int64  `json:"timestamp"`
	Start     *int64 `json:"start"`
	// Producer is null if no record was found.
	Producer *int64 `json:"producer_id,omitempty"`
	// Next is the offset below which the group has nothing left to receive.
	Next *int64 `json:"next,omitempty"`
	// RewindTo is the offset at which the group continues if records of an unseen epoch lie below
	// the query's offset. Those records have reused the offsets of lost ones.
	RewindTo *int64 `json:"back,omitempty"`
	// Deferred is set for a share group. Next then excludes its Retries.
	Deferred *DeferredRecords `json:"waits,omitempty"`
	// OutOfRangeBelow is one past the highest deleted offset that a consumer has tried to fetch, or
	// 0.
	OutOfRangeBelow int64 `json:"refused_below,omitempty"`
	// Skipped counts the offsets from PassedFrom to PassedTo that a consumer had to skip because
	// they were out of range.
	Skipped int64 `json:"refused,omitempty"`
	// First is where the NewGroup begins.
	First *int64 `json:"first,omitempty"`
}
