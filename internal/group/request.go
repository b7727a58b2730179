package group

import (
	"time"

	"github.com/karstlog/karst/internal/util/uuid"
)

// Request is a request that a group handles, such as *JoinRequest, *SyncRequest, *HeartbeatRequest,
// *LeaveRequest, *CommitRequest, *DeleteOffsetsRequest or *DeleteRequest. The Group keeps the byte
// slices of JoinRequest and SyncRequest, so the caller must not modify them afterwards.
//
// An empty instance id means a dynamic member.
type Request interface{ isRequest() }

// JoinRequest is a JoinGroup request (key 11).
type JoinRequest struct {
	MemberID             string // empty for a new member
	InstanceID           string // KIP-345
	ClientID             string
	ClientHost           string
	ProtocolType         string
	Protocols            []Protocol // in the order of the member's preference
	SessionTimeout       time.Duration
	RebalanceTimeout     time.Duration // the time allowed to rejoin; zero or less: SessionTimeout (version 0)
	MemberIDSuffix       string        // the random part of a new member's id, a UUID as text
	RequireKnownMemberID bool          // version 4 and up: a new dynamic member must rejoin with its id (KIP-394)
	SkipAssignment       bool          // version 9 and up: a returning static leader can keep the assignment (KIP-814)
	Reason               string        // KIP-800; for display only
}

// Protocol is an assignor that a member supports, with its metadata for the leader.
type Protocol struct {
	Name     string
	Metadata []byte
}

// SyncRequest is SyncGroup (14). Assignments come from the leader only. Protocol type and name are
// checked when not empty (version 5 and up).
type SyncRequest struct {
	MemberID     string
	InstanceID   string
	Generation   int32
	ProtocolType string
	Protocol     string
	Assignments  []Assignment
}

// Assignment is what the leader gives one member.
type Assignment struct {
	MemberID string
	Data     []byte
}

// HeartbeatRequest is a Heartbeat request (key 12).
type HeartbeatRequest struct {
	MemberID   string
	InstanceID string
	Generation int32
}

// LeaveRequest is LeaveGroup (13): one member up to version 2, several from version 3 on.
type LeaveRequest struct {
	Members []LeavingMember
}

// LeavingMember identifies a leaving member: by member id, by instance id alone (an administrator removes a static member), or by
// both.
type LeavingMember struct {
	MemberID   string
	InstanceID string
	Reason     string // KIP-800
}

// CommitRequest is an OffsetCommit request (key 8). The caller has already rejected and removed the
// topics and partitions that do not exist.
type CommitRequest struct {
	MemberID            string // empty, with Generation -1, for manual assignment or a tool
	InstanceID          string
	ClientID            string // empty in a transaction
	Generation          int32
	SupportsMemberEpoch bool // version 9 and up: Generation may be a member epoch
	ResetIf             ResetCondition
	Retention           time.Duration // versions 2 to 4; negative: the broker's
	Offsets             []OffsetToCommit
	Reset               bool   // the commit is known to come from a tool, not from a consumer
	Committer           uint32 // see Offset

	origin OffsetOrigin
}

// ResetCondition determines when a commit counts as an offset reset. The response to a reset lists
// the offsets that it replaces.
type ResetCondition int8

// The conditions of a reset.
const (
	ResetNever ResetCondition = iota
	ResetIfHadMembers
	ResetAlways
)

// OffsetToCommit is the offset to commit for one partition.
type OffsetToCommit struct {
	Topic       string
	TopicID     uuid.UUID // zero: not known
	Partition   int32
	Offset      int64
	LeaderEpoch int32 // -1: not known
	UnseenEpoch int32 // see Offset
	Mirrored    bool  // see Offset
	CommitTime  int64 // 0: now; set by a mirror that corrects an offset
	Metadata    string
	// The coordinator sets these fields if the commit may skip deleted records; see
	// kctlmsg.LagResult.
	LogStart, OutOfRangeBelow, Skipped int64
}

// TopicPartition identifies a partition.
type TopicPartition struct {
	Topic     string
	Partition int32
}

// DeleteOffsetsRequest is OffsetDelete (47). It also removes the offsets of deleted topics.
type DeleteOffsetsRequest struct {
	Partitions []TopicPartition
}

// DeleteRequest is a DeleteGroups request (key 42) for this group.
type DeleteRequest struct{}

func (*JoinRequest) isRequest()          {}
func (*SyncRequest) isRequest()          {}
func (*HeartbeatRequest) isRequest()     {}
func (*LeaveRequest) isRequest()         {}
func (*CommitRequest) isRequest()        {}
func (*DeleteOffsetsRequest) isRequest() {}
func (*DeleteRequest) isRequest()        {}

// Response is the response to a request that is not rejected as a whole: *JoinResponse,
// *SyncResponse, *HeartbeatResponse, *LeaveResponse, *CommitResponse, *DeleteOffsetsResponse,
// *DeleteResponse, or a type that a Membership defines. Responses share byte slices with the group,
// so they must not be modified.
type Response any

// JoinResponse is the response to JoinRequest. Members is empty for all members but the leader.
type JoinResponse struct {
	MemberID       string
	Generation     int32
	ProtocolType   string
	Protocol       string
	Leader         string
	SkipAssignment bool // the leader must keep the current assignments
	Members        []JoinMember
}

// JoinMember is a member as the leader sees it.
type JoinMember struct {
	MemberID   string
	InstanceID string
	Metadata   []byte // of the protocol that was chosen
}

// SyncResponse is the response to SyncRequest.
type SyncResponse struct {
	ProtocolType string
	Protocol     string
	Assignment   []byte
}

// HeartbeatResponse is the response to HeartbeatRequest.
type HeartbeatResponse struct{}

// LeaveResponse is the response to LeaveRequest. Its results are in the order of the request.
type LeaveResponse struct {
	Results []LeaveResult
}

// LeaveResult is the result for one LeavingMember.
type LeaveResult struct {
	MemberID   string
	InstanceID string
	Err        error
}

// CommitResponse is the response to CommitRequest. It has an error, or nil, for each offset.
type CommitResponse struct {
	Errs     []error
	Replaced []int64 // only for a reset; -1: the partition had no offset
}

// DeleteOffsetsResponse is the response to DeleteOffsetsRequest. It has an error, or nil, for each
// partition.
type DeleteOffsetsResponse struct {
	Errs []error
}

// DeleteResponse is the response to DeleteRequest.
type DeleteResponse struct{}
