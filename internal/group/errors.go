package group

import (
	"errors"
	"fmt"
)

// The errors with which a group rejects a request. The comments name Kafka's error codes.
var (
	ErrInvalidGroupID    = errors.New("group id is empty or too long")                               // INVALID_GROUP_ID
	ErrNameTooLong       = errors.New("a name in the request is too long to be stored")              // INVALID_REQUEST
	ErrUnknownMember     = errors.New("member is not in the group")                                  // UNKNOWN_MEMBER_ID
	ErrIllegalGeneration = errors.New("generation id does not match the group's current generation") // ILLEGAL_GENERATION
	// GROUP_ID_NOT_FOUND, formerly ILLEGAL_GENERATION
	ErrGenerationWithoutGroup = errors.New("a generation id is specified, but the group does not exist")
	ErrInvalidSessionTimeout  = errors.New("session timeout is outside the allowed range") // INVALID_SESSION_TIMEOUT
	ErrRebalanceInProgress    = errors.New("group is rebalancing; rejoin the group")       // REBALANCE_IN_PROGRESS
	// INCONSISTENT_GROUP_PROTOCOL
	ErrInconsistentProtocol = errors.New("protocol type or protocols are incompatible with those of the group")
	ErrMetadataTooLarge     = errors.New("offset commit metadata is too large")                              // OFFSET_METADATA_TOO_LARGE
	ErrNonEmpty             = errors.New("group is not empty")                                               // NON_EMPTY_GROUP
	ErrNotFound             = errors.New("group does not exist")                                             // GROUP_ID_NOT_FOUND
	ErrMaxSizeReached       = errors.New("group has reached its maximum size")                               // GROUP_MAX_SIZE_REACHED
	ErrFencedInstance       = errors.New("another member has taken over this group instance id")             // FENCED_INSTANCE_ID
	ErrSubscribedToTopic    = errors.New("group is subscribed to the topic whose offsets are to be deleted") // GROUP_SUBSCRIBED_TO_TOPIC
)

// The errors that are specific to consumer, share and streams groups.
var (
	ErrInvalidRequest      = errors.New("invalid request")                                               // INVALID_REQUEST
	ErrFencedEpoch         = errors.New("member epoch is fenced; release all partitions and rejoin")     // FENCED_MEMBER_EPOCH
	ErrStaleEpoch          = errors.New("member epoch is stale")                                         // STALE_MEMBER_EPOCH
	ErrUnreleasedInstance  = errors.New("another member still uses this group instance id")              // UNRELEASED_INSTANCE_ID
	ErrUnsupportedAssignor = errors.New("assignor is not supported")                                     // UNSUPPORTED_ASSIGNOR
	ErrInvalidRegex        = errors.New("invalid regular expression")                                    // INVALID_REGULAR_EXPRESSION
	ErrCommitVersionTooOld = errors.New("the group's protocol requires OffsetCommit version 9 or later") // UNSUPPORTED_VERSION
)

// NotFoundError is ErrNotFound with a reason, for a group that exists but has another type.
type NotFoundError string

func (e NotFoundError) Error() string { return string(e) }
func (e NotFoundError) Unwrap() error { return ErrNotFound }

// MemberIDRequiredError gives a new member the id with which it must rejoin (KIP-394,
// MEMBER_ID_REQUIRED).
type MemberIDRequiredError struct {
	MemberID string
}

func (e *MemberIDRequiredError) Error() string {
	return "rejoin with member id " + e.MemberID
}

// CorruptError is a record of __consumer_offsets that does not parse.
type CorruptError struct {
	Part   string // "key" or "value"
	Reason string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%s of a group record: %s", e.Part, e.Reason)
}

// UnknownTypeError is a record of a type, or of a version of a type, that this package does not read.
// A loader skips it; it stays in the log.
type UnknownTypeError struct {
	Type    int16 // the record's type, which is the version of its key
	Version int16 // of the value; -1 when the type itself is unknown
}

func (e *UnknownTypeError) Error() string {
	if e.Version < 0 {
		return fmt.Sprintf("unknown group record type %d", e.Type)
	}
	return fmt.Sprintf("unsupported version %d of group record type %d", e.Version, e.Type)
}
