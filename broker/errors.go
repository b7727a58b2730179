package broker

import (
	"context"
	"errors"
	"io/fs"
	"syscall"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/coordinator"
	"github.com/karstlog/karst/group/share"
	"github.com/karstlog/karst/group/share/delivery"
	"github.com/karstlog/karst/group/share/store"
	"github.com/karstlog/karst/group/streams"
	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/mirror"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/private"
	"github.com/karstlog/karst/readmodel/telemetry"
	"github.com/karstlog/karst/security/acl"
	"github.com/karstlog/karst/security/delegation"
	"github.com/karstlog/karst/security/quota"
	"github.com/karstlog/karst/security/scram"
	"github.com/karstlog/karst/storage"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// Kafka's error codes that this broker uses (org.apache.kafka.common.protocol.Errors).
const (
	codeUnknown              int16 = -1
	codeNone                 int16 = 0
	codeOffsetOutOfRange     int16 = 1
	codeCorruptMessage       int16 = 2
	codeUnknownTopic         int16 = 3
	codeLeaderNotAvailable   int16 = 5
	codeNotLeader            int16 = 6
	codeRequestTimedOut      int16 = 7
	codeReplicaNotHere       int16 = 9
	codeMessageTooLarge      int16 = 10
	codeOffsetMetadata       int16 = 12
	codeLoading              int16 = 14
	codeNoCoordinator        int16 = 15
	codeNotCoordinator       int16 = 16
	codeInvalidTopic         int16 = 17
	codeRecordListTooLarge   int16 = 18
	codeNotEnoughReplicas    int16 = 19
	codeShrunkAfterAppend    int16 = 20
	codeInvalidAcks          int16 = 21
	codeIllegalGeneration    int16 = 22
	codeInconsistentProtocol int16 = 23
	codeInvalidGroupID       int16 = 24
	codeUnknownMember        int16 = 25
	codeInvalidSession       int16 = 26
	codeRebalance            int16 = 27
	codeTopicNotAuthorized   int16 = 29
	codeGroupNotAuthorized   int16 = 30
	codeClusterNotAuthorized int16 = 31
	codeInvalidTimestamp     int16 = 32
	codeUnsupportedMechanism int16 = 33
	codeIllegalSASLState     int16 = 34
	codeUnsupportedVersion   int16 = 35
	codeTopicExists          int16 = 36
	codeInvalidPartitions    int16 = 37
	codeInvalidReplication   int16 = 38
	codeInvalidAssignment    int16 = 39
	codeInvalidConfig        int16 = 40
	codeNotController        int16 = 41
	codeInvalidRequest       int16 = 42
	codePolicyViolation      int16 = 44
	codeOutOfOrderSequence   int16 = 45
	codeInvalidProducerEpoch int16 = 47
	codeInvalidTxnState      int16 = 48
	codeProducerIDMapping    int16 = 49
	codeTxnTimeout           int16 = 50
	codeConcurrentTxns       int16 = 51
	codeTxnCoordinatorFenced int16 = 52
	codeTxnIDNotAuthorized   int16 = 53
	codeSecurityDisabled     int16 = 54
	codeStorage              int16 = 56
	codeLogDirNotFound       int16 = 57
	codeUnknownProducerID    int16 = 59
	codeTokensDisabled       int16 = 61
	codeTokenNotFound        int16 = 62
	codeTokenOwnerMismatch   int16 = 63
	codeTokenNotAllowed      int16 = 64
	codeTokenNotAuthorized   int16 = 65
	codeTokenExpired         int16 = 66
	codeInvalidPrincipalType int16 = 67
	codeNonEmptyGroup        int16 = 68
	codeGroupNotFound        int16 = 69
	codeSessionNotFound      int16 = 70
	codeSessionEpoch         int16 = 71
	codeNotAttempted         int16 = 55
	codeDeletionDisabled     int16 = 73
	codeFencedLeaderEpoch    int16 = 74
	codeUnknownLeaderEpoch   int16 = 75
	codeUnsupportedCodec     int16 = 76
	codeStaleBrokerEpoch     int16 = 77
	codeOffsetNotAvailable   int16 = 78
	codeMemberIDRequired     int16 = 79
	codePreferredLeader      int16 = 80
	codeGroupMaxSize         int16 = 81
	codeFencedInstance       int16 = 82
	codeNoEligibleLeader     int16 = 83
	codeElectionNotNeeded    int16 = 84
	codeNoReassignment       int16 = 85
	codeGroupSubscribed      int16 = 86
	codeInvalidRecord        int16 = 87
	codeUnstableOffset       int16 = 88
	codeThrottled            int16 = 89
	codeProducerFenced       int16 = 90
	codeResourceNotFound     int16 = 91
	codeDuplicateResource    int16 = 92
	codeBadCredential        int16 = 93
	codeInvalidUpdateVersion int16 = 95
	codeUnknownTopicID       int16 = 100
	codeDuplicateBroker      int16 = 101
	codeUnknownBroker        int16 = 102
	codeInconsistentTopicID  int16 = 103
	codeTxnIDNotFound        int16 = 105
	codeSessionTopicIDs      int16 = 106
	codeIneligibleReplica    int16 = 107
	codeFencedMemberEpoch    int16 = 110
	codeUnreleasedInstance   int16 = 111
	codeUnsupportedAssignor  int16 = 112
	codeStaleMemberEpoch     int16 = 113
	codeEndpointType         int16 = 114
	codeUnknownSubscription  int16 = 117
	codeTelemetryTooLarge    int16 = 118
	codeTransactionAbortable int16 = 120
	codeInvalidRegex         int16 = 128
	codeInvalidTopology      int16 = 130
)

// Errors that the handlers detect themselves.
var (
	errInvalidAcks        = errors.New("acks must be -1, 0 or 1")
	errDuplicatePartition = errors.New("duplicate partition in the request")
	errNullRecords        = errors.New("records are null")
	errVersionTooOld      = errors.New("the operation is not supported in this request version")
	errSessionNotFound    = errors.New("fetch session unknown")
	errSessionEpoch       = errors.New("fetch session epoch is not the expected one")
	errSessionTopicIDs    = errors.New("fetch session mixes topic names and ids")
	errInvalidRequest     = errors.New("invalid request")
	errTimedOut           = errors.New("timed out before all in-sync replicas had the records")
	errNoProducerIDs      = errors.New("producer ids are temporarily unavailable")
	errInternalTopic      = errors.New("the topic is internal: clients cannot write to it, empty it or delete it")
	errInternalInTxn      = errors.New("an internal topic cannot be added to a transaction")
	errCompacted          = errors.New("records cannot be deleted from a topic with cleanup.policy=compact")
	errTopicRecreated     = errors.New("the topic was deleted and created again")
	errTxnTimeout         = errors.New("transaction timeout is not between 1 ms and transaction.max.timeout.ms")
	errCutOff             = errors.New("this broker cannot tell which broker is the leader; ask another broker")
	errEmptyProduce       = errors.New("the Produce request contains no records to append")
	errNotInTransaction   = errors.New("partition was not added to the transaction")
	errNotInTxnAbortable  = errors.New("partition was not added to the transaction, which must be aborted")
	errTransactionalBatch = errors.New("transactional batch in a request without transactional id")
)

// errorRow maps an error to its code.
type errorRow struct {
	is        func(error) bool
	code, old int16
}

// typed matches an error type anywhere in the chain.
func typed[E error](code int16) errorRow {
	return errorRow{code: code, old: code, is: func(err error) bool {
		var e E
		return errors.As(err, &e)
	}}
}

// value matches an error variable anywhere in the chain.
func value(target error, code int16) errorRow {
	return errorRow{code: code, old: code, is: func(err error) bool { return errors.Is(err, target) }}
}

// orOld sets the code to use for request versions that predate the row's code.
func (r errorRow) orOld(code int16) errorRow {
	r.old = code
	return r
}

// errorTable is the only place that knows which code stands for which error. The first row that matches wins.
var errorTable = []errorRow{
	value(errTopicDenied, codeTopicNotAuthorized),
	value(errGroupDenied, codeGroupNotAuthorized),
	value(errClusterDenied, codeClusterNotAuthorized),
	value(errTxnIDDenied, codeTxnIDNotAuthorized),
	value(errTokenDenied, codeTokenNotAuthorized),
	value(acl.ErrInvalid, codeInvalidRequest),

	value(telemetry.ErrInstance, codeInvalidRequest),
	value(telemetry.ErrSubscription, codeUnknownSubscription),
	value(telemetry.ErrTooEarly, codeThrottled),
	value(telemetry.ErrTooLarge, codeTelemetryTooLarge),
	value(telemetry.ErrCodec, codeUnsupportedCodec),
	value(telemetry.ErrMalformed, codeInvalidRecord),

	// These rows come before the storage errors. They wrap the reason why a group's partition could
	// not be written, and the group's members must not get the code of that reason.
	value(coordinator.ErrNotCoordinator, codeNotCoordinator),
	value(coordinator.ErrLoading, codeLoading),
	value(coordinator.ErrNotAvailable, codeNoCoordinator),

	value(txncoordinator.ErrNotCoordinator, codeNotCoordinator),
	value(txncoordinator.ErrNotAvailable, codeNoCoordinator),
	value(txncoordinator.ErrNotCommitted, codeRequestTimedOut),
	value(txncoordinator.ErrTermTooLarge, codeUnknown),
	value(txn.ErrUnknownProducer, codeProducerIDMapping),
	value(txn.ErrFenced, codeProducerFenced).orOld(codeInvalidProducerEpoch),
	value(txn.ErrState, codeInvalidTxnState),
	value(txn.ErrNotInTxn, codeTransactionAbortable).orOld(codeInvalidTxnState),
	value(txn.ErrRecordsLost, codeTransactionAbortable).orOld(codeUnknownProducerID),
	value(txn.ErrBusy, codeConcurrentTxns),
	value(txn.ErrNotFound, codeTxnIDNotFound),

	value(group.ErrInvalidGroupID, codeInvalidGroupID),
	value(group.ErrTooLong, codeInvalidRequest),
	value(group.ErrUnknownMember, codeUnknownMember),
	value(group.ErrIllegalGeneration, codeIllegalGeneration),
	value(group.ErrGenerationOfNoGroup, codeGroupNotFound).orOld(codeIllegalGeneration),
	value(group.ErrInvalidSession, codeInvalidSession),
	value(group.ErrRebalanceInProgress, codeRebalance),
	value(group.ErrInconsistentProtocol, codeInconsistentProtocol),
	value(group.ErrMetadataTooLarge, codeOffsetMetadata),
	value(group.ErrNonEmpty, codeNonEmptyGroup),
	value(group.ErrNotFound, codeGroupNotFound),
	value(group.ErrMaxSize, codeGroupMaxSize),
	value(group.ErrFencedInstance, codeFencedInstance),
	value(group.ErrSubscribed, codeGroupSubscribed),
	value(group.ErrInvalidRequest, codeInvalidRequest),
	value(group.ErrFencedEpoch, codeFencedMemberEpoch),
	value(group.ErrStaleEpoch, codeStaleMemberEpoch).orOld(codeIllegalGeneration),
	value(group.ErrUnreleasedInstance, codeUnreleasedInstance),
	value(group.ErrUnsupportedAssignor, codeUnsupportedAssignor),
	value(group.ErrInvalidRegex, codeInvalidRegex),
	value(group.ErrCommitVersion, codeUnsupportedVersion),
	typed[group.NotFoundError](codeGroupNotFound),
	value(streams.ErrInvalidTopology, codeInvalidTopology),
	typed[*group.MemberIDRequiredError](codeMemberIDRequired),
	typed[*group.CorruptError](codeUnknown), // met by the loader only
	typed[*group.UnknownTypeError](codeUnknown),

	value(store.ErrNotCoordinator, codeNotCoordinator),
	value(store.ErrNotAvailable, codeNoCoordinator),
	value(share.ErrNoState, codeInvalidRequest),
	value(share.ErrInvalidState, codeInvalidRequest),
	value(share.ErrStateEpoch, codeFencedStateEpoch),
	value(share.ErrLeaderEpoch, codeFencedLeaderEpoch),
	value(share.ErrInvalidAck, codeInvalidRequest),
	value(share.ErrNotAcquired, codeInvalidRecordState),
	value(share.ErrNoRenewal, codeInvalidRecordState),
	value(delivery.ErrNoSession, codeNoShareSession),
	value(delivery.ErrSessionEpoch, codeShareSessionEpoch),
	value(delivery.ErrSessionLimit, codeShareSessionLimit),
	value(delivery.ErrSessionSize, codeInvalidRequest),
	value(errNoShareOffsets, codeUnknownTopic),

	typed[*replica.RemoteError](codeStorage).orOld(codeNotLeader),
	typed[*replica.NotLeaderError](codeNotLeader),
	typed[*replica.UnknownPartitionError](codeUnknownTopic),
	typed[*replica.FencedEpochError](codeFencedLeaderEpoch).orOld(codeNotLeader),
	typed[*replica.HighWatermarkBehindError](codeOffsetNotAvailable).orOld(codeLeaderNotAvailable),
	typed[*replica.NotReplicaError](codeNotLeader),
	typed[*replica.StaleBrokerError](codeStaleBrokerEpoch).orOld(codeNotLeader),
	typed[*replica.RemovedError](codeNotLeader),
	typed[*replica.DeleteRecordsTimeoutError](codeRequestTimedOut),
	typed[*replica.UnknownEpochError](codeUnknownLeaderEpoch).orOld(codeNotLeader),
	typed[*replica.NotEnoughReplicasError](codeNotEnoughReplicas),
	typed[*replica.ShrunkAfterAppendError](codeShrunkAfterAppend),
	typed[*replica.CopyEndsError](codeNotEnoughReplicas), // every client retries it
	// Only a mirror or a restore that appends copied batches gets these three errors.
	typed[*replica.CopyBacklogError](codeUnknown),
	typed[*replica.NotCopyingError](codeUnknown),
	typed[*commitlog.CopyEpochError](codeUnknown),

	typed[*commitlog.OffsetRangeError](codeOffsetOutOfRange),
	typed[*commitlog.StaleEpochError](codeNotLeader),
	typed[*commitlog.NotLocalError](codeStorage).orOld(codeNotLeader),
	typed[*replica.AwaitsArchiveError](codeNotLeader),
	typed[*producer.OutOfOrderSequenceError](codeOutOfOrderSequence),
	typed[*producer.EpochError](codeInvalidProducerEpoch),
	typed[*producer.TxnStateError](codeInvalidTxnState),
	// The producer's transaction changed between verification and append. The client retries.
	typed[*producer.TxnChangedError](codeConcurrentTxns).orOld(codeNotEnoughReplicas),
	typed[*producer.OpenTxnError](codeNotEnoughReplicas),
	typed[*metadata.TxnConflictError](codeConcurrentTxns),
	typed[*producer.CoordinatorEpochError](codeTxnCoordinatorFenced),
	typed[*files.CorruptError](codeStorage).orOld(codeNotLeader),
	typed[*files.OfflineError](codeStorage).orOld(codeNotLeader),
	typed[*files.FullError](codeStorage).orOld(codeNotLeader),
	typed[*commitlog.SegmentTooSmallError](codeRecordListTooLarge),
	typed[*commitlog.ContinuityError](codeUnknown), // a follower's, never a client's

	value(commitlog.ErrReplaced, codeUnknown), // only background work gets it
	value(commitlog.ErrClosed, codeStorage).orOld(codeNotLeader),
	value(storage.ErrClosed, codeStorage).orOld(codeNotLeader),
	typed[*storage.NoSuchDirError](codeLogDirNotFound),
	typed[*storage.NoSuchLogError](codeReplicaNotHere),
	typed[*files.StallError](codeStorage).orOld(codeNotLeader),
	typed[*storage.ForeignDirError](codeStorage).orOld(codeNotLeader),
	typed[*storage.EmptyDirError](codeStorage).orOld(codeNotLeader),
	// I/O errors: a failed read, or a failed write whose bytes were truncated.
	typed[*fs.PathError](codeStorage).orOld(codeNotLeader),
	typed[syscall.Errno](codeStorage).orOld(codeNotLeader),
	typed[*vfs.FaultError](codeStorage).orOld(codeNotLeader),

	typed[*batch.CorruptError](codeCorruptMessage),
	typed[*batch.InvalidError](codeInvalidRecord),
	typed[*batch.TimestampError](codeInvalidTimestamp),
	typed[*batch.TooLargeError](codeMessageTooLarge),
	typed[*batch.UnsupportedCodecError](codeUnsupportedCodec),

	value(batch.ErrProducerEpoch, codeInvalidProducerEpoch),
	value(batch.ErrShort, codeCorruptMessage),
	value(batch.ErrUndecided, codeNotEnoughReplicas), // every client retries it

	typed[*metadata.UnknownTopicError](codeUnknownTopic),
	typed[*metadata.UnknownTopicIDError](codeUnknownTopicID),
	typed[*metadata.TopicExistsError](codeTopicExists),
	typed[*metadata.TopicCollisionError](codeInvalidTopic),
	typed[*metadata.TopicNameError](codeInvalidTopic),
	typed[*metadata.StaleIncarnationError](codeStaleBrokerEpoch),
	typed[*metadata.UnknownBrokerError](codeUnknownBroker),
	typed[*metadata.BrokerInUseError](codeDuplicateBroker),
	typed[*metadata.StalePartitionError](codeInvalidUpdateVersion),
	typed[*metadata.IneligibleReplicaError](codeIneligibleReplica),
	typed[*metadata.CopyingError](codePolicyViolation),
	typed[*controller.OwnedError](codePolicyViolation),
	typed[*metadata.PreconditionError](codeInvalidRequest),
	typed[*metadata.ConfigVersionError](codeRequestTimedOut),
	typed[*metadata.CorruptError](codeUnknown),

	typed[*config.ValueError](codeInvalidConfig),
	typed[*config.UnknownError](codeInvalidConfig),
	typed[*config.ConflictError](codeInvalidConfig),
	typed[config.Outdated](codeInvalidConfig),
	typed[*config.ReadOnlyError](codeInvalidRequest),

	typed[*quorum.NotLeaderError](codeNotController),
	typed[*quorum.UnknownOutcomeError](codeRequestTimedOut),
	typed[*quorum.StoppedError](codeNotController),
	typed[*quorum.BusyError](codeRequestTimedOut),
	typed[*cluster.NotEmptyError](codeInvalidRequest),
	typed[*cluster.ExpelError](codeRequestTimedOut),
	value(private.ErrBusy, codeThrottled),
	// These abort startup or stop the process. They never reach a client.
	typed[*cluster.ReplacedError](codeUnknown),
	typed[*cluster.MetadataDivergedError](codeUnknown),
	typed[*cluster.ForeignClusterError](codeUnknown),
	typed[*quorum.MembershipError](codeInvalidRequest),
	typed[*quorum.NotSentError](codeRequestTimedOut),
	typed[*quorum.RemovedError](codeUnknown),
	typed[*quorum.FencedError](codeUnknown),
	typed[*quorum.DamageError](codeUnknown),
	typed[*quorum.IdentityError](codeUnknown),
	typed[*quorum.LockedError](codeUnknown),
	typed[*quorum.StallError](codeUnknown),
	typed[*quorum.StuckError](codeUnknown),

	typed[*controller.PartitionCountError](codeInvalidPartitions),
	typed[*controller.TooManyPartitionsError](codePolicyViolation),
	typed[*controller.ReplicationFactorError](codeInvalidReplication),
	typed[*controller.AssignmentError](codeInvalidAssignment),
	typed[*controller.ConfigError](codeInvalidConfig),
	typed[*controller.RequestError](codeInvalidRequest),
	typed[*mirror.UnknownError](codeResourceNotFound),
	typed[*mirror.ExistsError](codeDuplicateResource),
	typed[*mirror.RefusedError](codePolicyViolation),
	typed[*archive.UnknownError](codeResourceNotFound),
	typed[*archive.RefusedError](codePolicyViolation),
	typed[*archive.LateError](codeRequestTimedOut),
	typed[*archive.DamageError](codeStorage),
	typed[*metadata.LevelError](codeInvalidRequest),
	typed[*controller.NoReassignmentError](codeNoReassignment),
	typed[*controller.PreferredLeaderError](codePreferredLeader),
	typed[*controller.NoEligibleLeaderError](codeNoEligibleLeader),
	typed[*controller.ElectionNotNeededError](codeElectionNotNeeded),
	typed[*controller.ConfigOperationError](codeUnknown),

	value(errDeletionDisabled, codeDeletionDisabled).orOld(codeInvalidRequest),
	value(errNoTxnCoordinator, codeNoCoordinator),
	value(errNoShareCoordinator, codeNoCoordinator),
	value(errShareKey, codeInvalidRequest),
	value(errInternalPartitions, codeInvalidPartitions),
	value(errNameTooLong, codeInvalidRequest),
	value(errEndpointType, codeEndpointType),
	value(errElectionType, codeInvalidRequest),
	value(errFeatureLevel, codeInvalidUpdateVersion),
	value(errDuplicateTopic, codeInvalidRequest),
	value(errOtherBroker, codeInvalidRequest),

	value(errInvalidAcks, codeInvalidAcks),
	value(errDuplicatePartition, codeInvalidRequest),
	value(errNullRecords, codeInvalidRecord),
	value(errVersionTooOld, codeUnsupportedVersion),
	value(errSessionNotFound, codeSessionNotFound),
	value(errSessionEpoch, codeSessionEpoch),
	value(errSessionTopicIDs, codeSessionTopicIDs),
	value(errInvalidRequest, codeInvalidRequest),
	value(errTimedOut, codeRequestTimedOut),
	value(errNoProducerIDs, codeLoading),
	value(errInternalTopic, codeInvalidTopic),
	value(errInternalInTxn, codeTopicNotAuthorized),
	value(errCompacted, codePolicyViolation),
	value(errTopicRecreated, codeInconsistentTopicID),
	value(errNoAuthorizer, codeSecurityDisabled),
	value(errNoTokens, codeTokensDisabled),
	value(errTokenNeedsLogin, codeTokenNotAllowed),
	value(delegation.ErrNotFound, codeTokenNotFound),
	value(delegation.ErrNotRenewer, codeTokenOwnerMismatch),
	value(delegation.ErrExpired, codeTokenExpired),
	value(delegation.ErrPrincipalType, codeInvalidPrincipalType),
	value(delegation.ErrLimit, codePolicyViolation),
	value(quota.ErrInvalid, codeInvalidRequest),
	value(quota.ErrFilterType, codeUnsupportedVersion),
	value(errMutationQuota, codeThrottled),
	value(scram.ErrMechanism, codeUnsupportedMechanism),
	value(scram.ErrUnacceptable, codeBadCredential),
	value(errDuplicateUser, codeDuplicateResource),
	value(errNoSuchUser, codeResourceNotFound),
	value(errTxnTimeout, codeTxnTimeout),
	value(errCutOff, codeLeaderNotAvailable),
	value(errEmptyProduce, codeInvalidRequest),
	value(errNotInTransaction, codeInvalidTxnState),
	value(errNotInTxnAbortable, codeTransactionAbortable).orOld(codeInvalidTxnState),
	value(errNotAttempted, codeNotAttempted),
	value(errFencedProducer, codeInvalidProducerEpoch),
	value(errNotVerified, codeNotEnoughReplicas),
	value(errTransactionalBatch, codeTxnIDNotAuthorized),
	value(context.DeadlineExceeded, codeRequestTimedOut),
	value(context.Canceled, codeRequestTimedOut),
}

// codeOf returns the code for current clients: 0 for nil, UNKNOWN_SERVER_ERROR for an error without a row.
func codeOf(err error) int16 {
	if err == nil {
		return codeNone
	}
	for i := range errorTable {
		if errorTable[i].is(err) {
			return errorTable[i].code
		}
	}
	return codeUnknown
}

// oldCodeOf returns the code for request versions that predate the newer codes.
func oldCodeOf(err error) int16 {
	if err == nil {
		return codeNone
	}
	for i := range errorTable {
		if errorTable[i].is(err) {
			return errorTable[i].old
		}
	}
	return codeUnknown
}

// maxRecordErrors bounds the per-record errors in a response.
const maxRecordErrors = 1000

// produceErrorDetails returns the error message and the per-record errors of a Produce response (KIP-467).
func produceErrorDetails(err error) (message string, records []protocol.RecordError) {
	var invalid *batch.InvalidError
	var late *batch.TimestampError
	switch {
	case errors.As(err, &invalid):
		records = recordErrors(invalid.Records)
	case errors.As(err, &late):
		records = recordErrors(late.Records)
	}
	return err.Error(), records
}

func recordErrors(list []batch.RecordError) []protocol.RecordError {
	var out []protocol.RecordError
	for _, r := range list[:min(len(list), maxRecordErrors)] {
		out = append(out, protocol.RecordError{Index: int32(r.Index), Message: r.Message})
	}
	return out
}
