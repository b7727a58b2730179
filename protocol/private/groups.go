package private

// Requests about consumer groups.
var (
	// DescribeGroups is answered by the coordinator of each group.
	DescribeGroups = Method[GroupsRequest, Groups]{10020}
	// Measure asks a leader how far offsets are from the ends of their logs. Brokers send it to
	// each other on the cluster port only. Its body stays JSON because the previous release uses
	// it; new calls between brokers go in cluster/wire.
	Measure = Method[MeasureRequest, Measured]{10021}
	// DismissGroupLosses is answered by the group's coordinator.
	DismissGroupLosses = Method[DismissGroupRequest, Done]{10085}
	// ResetGroup is answered by the group's coordinator.
	ResetGroup = Method[ResetGroupRequest, GroupReset]{10086}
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

// GroupReset has the offsets before, in the order of the request; -1 means none.
type GroupReset struct {
	Replaced []int64 `json:"replaced"`
	Failure
}

// DismissGroupRequest dismisses the losses of a group that were noticed up to a time.
type DismissGroupRequest struct {
	Group     string `json:"group"`
	ThroughMs int64  `json:"through_ms"`
}

// GroupsRequest names groups.
type GroupsRequest struct {
	Groups []string `json:"groups"`
}

// Groups are answered in the order of the request.
type Groups struct {
	Groups []Group `json:"groups"`
}

// Group holds the details of a group that Kafka's APIs do not report.
type Group struct {
	Group      string      `json:"group"`
	State      string      `json:"state"`
	Partitions []GroupLag  `json:"partitions"`
	Rebalances []Rebalance `json:"rebalances"` // the last ones that this coordinator saw, oldest first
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
	// Copied says that a mirror wrote the offset, and no client. It is false for share groups.
	Copied *bool `json:"copied,omitempty"`
	// Unread says that no consumer of a share group has read here since its start offset was set.
	Unread bool `json:"unread,omitempty"`
	// Former says that the group has stopped consuming the topic, which is excluded from its lag.
	Former bool `json:"former,omitempty"`
	// Next, Back and Waits are as in Distance.
	Next    *int64  `json:"next,omitempty"`
	Back    *int64  `json:"back,omitempty"`
	Waits   *Waits  `json:"waits,omitempty"`
	GivenUp GivenUp `json:"given_up,omitzero"`
}

// Rebalance is a finished rebalance.
type Rebalance struct {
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

// MeasureRequest asks the leader of partitions how far some offsets are from the ends of their
// logs.
type MeasureRequest struct {
	Places []Place `json:"places"`
}

// Place is an offset in a partition.
type Place struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	// Unseen is a leader epoch from which on the group has read no record, or 0.
	Unseen int32 `json:"unseen_epoch,omitempty"`
	// ShareGroup is set if Offset is a start offset. ResetMs is when its state was made or reset.
	ShareGroup string `json:"share_group,omitempty"`
	ResetMs    int64  `json:"reset_ms,omitempty"`
	// DismissedMs is set if that state still has a loss that a user has dismissed; see Activity.
	DismissedMs int64 `json:"dismissed_ms,omitempty"`
	// NewGroup names a share group that begins to read the partition.
	NewGroup string `json:"new_group,omitempty"`
	// Kept counts the records that wait for their dead letters in that state.
	Kept int64 `json:"kept,omitempty"`
	// A commit moves the group from the offset PassedFrom to PassedTo.
	PassedFrom int64 `json:"passed_from,omitempty"`
	PassedTo   int64 `json:"passed_to,omitempty"`
}

// Measured holds the results in request order.
type Measured struct {
	Distances []Distance `json:"distances"`
}

// Distance holds a partition's end offset, and describes the next record that a group at a Place
// would be given. -1 means unknown.
type Distance struct {
	Known     bool   `json:"known"`
	End       int64  `json:"end"`
	Timestamp int64  `json:"timestamp"`
	Start     *int64 `json:"start"`
	// Producer is null if no record was found.
	Producer *int64 `json:"producer_id,omitempty"`
	// Next is the offset below which the group gets nothing.
	Next *int64 `json:"next,omitempty"`
	// Back is where the group goes on, if records of an unseen epoch lie below the Place. They have
	// taken the offsets of lost ones.
	Back *int64 `json:"back,omitempty"`
	// Waits is set for a share group. Next then leaves out its Retries.
	Waits *Waits `json:"waits,omitempty"`
	// RefusedBelow is one past the highest deleted offset that a consumer has tried to fetch, or 0.
	RefusedBelow int64 `json:"refused_below,omitempty"`
	// Refused counts the passed offsets that a consumer has had to jump over.
	Refused int64 `json:"refused,omitempty"`
	// First is where the NewGroup begins.
	First *int64 `json:"first,omitempty"`
}
