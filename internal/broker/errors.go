package broker

import (
	"context"
	"errors"
	"io/fs"
	"syscall"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/clusterview/telemetry"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/delivery"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/group/streams"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/security/delegation"
	"github.com/karstlog/karst/internal/security/quota"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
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
	errNoTopicName        = errors.New("a topic has neither a name nor an id")
	errNullRecords        = errors.New("records are null")
	errVersionTooOld      = errors.New("unsupported operation or request version")
	errSessionNotFound    = errors.New("fetch session not found")
	errSessionEpoch       = errors.New("invalid fetch session epoch")
	errSessionTopicIDs    = errors.New("fetch session mixes topic names and ids")
	errInvalidRequest     = errors.New("invalid request")
	errTimedOut           = errors.New("timed out waiting for all in-sync replicas to acknowledge the records")
	errNoProducerIDs      = errors.New("producer ids are temporarily unavailable")
	errInternalTopic      = errors.New("the topic is internal: clients cannot write to it, delete its records or " +
		"delete the topic")
	errInternalInTxn      = errors.New("an internal topic cannot be added to a transaction")
	errCompacted          = errors.New("records cannot be deleted from a topic with cleanup.policy=compact")
	errTopicRecreated     = errors.New("the topic was deleted and recreated")
	errTxnTimeout         = errors.New("the transaction timeout must be between 1 ms and transaction.max.timeout.ms")
	errLeaderUnknown      = errors.New("this broker cannot determine the current leader; retry with another broker")
	errEmptyProduce       = errors.New("the Produce request contains no records to append")
	errNotInTransaction   = errors.New("partition was not added to the transaction")
	errNotInTxnAbortable  = errors.New("partition was not added to the transaction; the transaction must be aborted")
	errTransactionalBatch = errors.New("the request contains a transactional batch but no transactional id")
)

// errorRow maps an error to its code.
type errorRow struct {
	is        func(error) bool
	code, old int16
}

// rowForErrorType matches an error type anywhere in the chain.
func rowForErrorType[E error](code int16) errorRow {
	return errorRow{code: code, old: code, is: func(err error) bool {
		_, ok := errors.AsType[E](err)
		return ok
	}}
}

// rowForErrorValue matches an error variable anywhere in the chain.
func rowForErrorValue(target error, code int16) errorRow {
	return errorRow{code: code, old: code, is: func(err error) bool { return errors.Is(err, target) }}
}

// withOldCode sets the code to use for request versions that predate the row's code.
func (r errorRow) withOldCode(code int16) errorRow {
	r.old = code
	return r
}

// errorTable is the only place that knows which code stands for which error. The first row that matches wins.
var errorTable = []errorRow{
	rowForErrorValue(errTopicDenied, codeTopicNotAuthorized),
	rowForErrorValue(errGroupDenied, codeGroupNotAuthorized),
	rowForErrorValue(errClusterDenied, codeClusterNotAuthorized),
	rowForErrorValue(errTxnIDDenied, codeTxnIDNotAuthorized),
	rowForErrorValue(errTokenDenied, codeTokenNotAuthorized),
	rowForErrorValue(acl.ErrInvalid, codeInvalidRequest),

	rowForErrorValue(telemetry.ErrInvalidInstance, codeInvalidRequest),
	rowForErrorValue(telemetry.ErrSubscriptionChanged, codeUnknownSubscription),
	rowForErrorValue(telemetry.ErrPushTooEarly, codeThrottled),
	rowForErrorValue(telemetry.ErrTooLarge, codeTelemetryTooLarge),
	rowForErrorValue(telemetry.ErrUnknownCodec, codeUnsupportedCodec),
	rowForErrorValue(telemetry.ErrMalformed, codeInvalidRecord),

	// The coordinator's errors come before the storage errors in this table. They may wrap the
	// storage error for which a write to __consumer_offsets failed, and a group's members must get
	// the coordinator's code, not the storage error's.
	rowForErrorValue(coordinator.ErrNotCoordinator, codeNotCoordinator),
	rowForErrorValue(coordinator.ErrLoading, codeLoading),
	rowForErrorValue(coordinator.ErrNotAvailable, codeNoCoordinator),
	rowForErrorValue(group.ErrDismissBlockedByCommit, codeNoCoordinator),

	rowForErrorValue(txncoordinator.ErrNotCoordinator, codeNotCoordinator),
	rowForErrorValue(txncoordinator.ErrNotAvailable, codeNoCoordinator),
	rowForErrorValue(txncoordinator.ErrMarkerNotReplicated, codeRequestTimedOut),
	rowForErrorValue(txncoordinator.ErrRaftTermTooLarge, codeUnknown),
	rowForErrorValue(txn.ErrUnknownProducer, codeProducerIDMapping),
	rowForErrorValue(txn.ErrFenced, codeProducerFenced).withOldCode(codeInvalidProducerEpoch),
	rowForErrorValue(txn.ErrInvalidState, codeInvalidTxnState),
	rowForErrorValue(txn.ErrNotInTxn, codeTransactionAbortable).withOldCode(codeInvalidTxnState),
	rowForErrorValue(txn.ErrRecordsLost, codeTransactionAbortable).withOldCode(codeUnknownProducerID),
	rowForErrorValue(txn.ErrConcurrentTransactions, codeConcurrentTxns),
	rowForErrorValue(txn.ErrTooManyIDs, codeNoCoordinator),
	rowForErrorValue(txn.ErrNotFound, codeTxnIDNotFound),

	rowForErrorValue(group.ErrInvalidGroupID, codeInvalidGroupID),
	rowForErrorValue(group.ErrNameTooLong, codeInvalidRequest),
	rowForErrorValue(group.ErrUnknownMember, codeUnknownMember),
	rowForErrorValue(group.ErrIllegalGeneration, codeIllegalGeneration),
	rowForErrorValue(group.ErrGenerationWithoutGroup, codeGroupNotFound).withOldCode(codeIllegalGeneration),
	rowForErrorValue(group.ErrInvalidSessionTimeout, codeInvalidSession),
	rowForErrorValue(group.ErrRebalanceInProgress, codeRebalance),
	rowForErrorValue(group.ErrInconsistentProtocol, codeInconsistentProtocol),
	rowForErrorValue(group.ErrMetadataTooLarge, codeOffsetMetadata),
	rowForErrorValue(group.ErrNonEmpty, codeNonEmptyGroup),
	rowForErrorValue(group.ErrLiveResetUnsupported, codeNonEmptyGroup),
	rowForErrorValue(group.ErrResetBlockedByTxn, codeUnstableOffset),
	rowForErrorValue(group.ErrResetInProgress, codeLoading),
	rowForErrorValue(group.ErrOffsetChanged, codeInvalidRequest),
	rowForErrorValue(group.ErrNotFound, codeGroupNotFound),
	rowForErrorValue(group.ErrMaxSizeReached, codeGroupMaxSize),
	rowForErrorValue(group.ErrFencedInstance, codeFencedInstance),
	rowForErrorValue(group.ErrSubscribedToTopic, codeGroupSubscribed),
	rowForErrorValue(group.ErrInvalidRequest, codeInvalidRequest),
	rowForErrorValue(group.ErrFencedEpoch, codeFencedMemberEpoch),
	rowForErrorValue(group.ErrStaleEpoch, codeStaleMemberEpoch).withOldCode(codeIllegalGeneration),
	rowForErrorValue(group.ErrUnreleasedInstance, codeUnreleasedInstance),
	rowForErrorValue(group.ErrUnsupportedAssignor, codeUnsupportedAssignor),
	rowForErrorValue(group.ErrInvalidRegex, codeInvalidRegex),
	rowForErrorValue(group.ErrCommitVersionTooOld, codeUnsupportedVersion),
	rowForErrorType[group.NotFoundError](codeGroupNotFound),
	rowForErrorValue(streams.ErrInvalidTopology, codeInvalidTopology),
	rowForErrorType[*group.MemberIDRequiredError](codeMemberIDRequired),
	rowForErrorType[*group.CorruptError](codeUnknown), // occurs only while groups are loaded
	rowForErrorType[*group.UnknownTypeError](codeUnknown),

	rowForErrorValue(store.ErrNotCoordinator, codeNotCoordinator),
	rowForErrorValue(store.ErrNotAvailable, codeNoCoordinator),
	rowForErrorValue(share.ErrNoState, codeInvalidRequest),
	rowForErrorValue(share.ErrInvalidState, codeInvalidRequest),
	rowForErrorValue(share.ErrFencedStateEpoch, codeFencedStateEpoch),
	rowForErrorValue(share.ErrFencedLeaderEpoch, codeFencedLeaderEpoch),
	rowForErrorValue(share.ErrInvalidAck, codeInvalidRequest),
	rowForErrorValue(share.ErrNotAcquired, codeInvalidRecordState),
	rowForErrorValue(share.ErrLockRenewalDisabled, codeInvalidRecordState),
	rowForErrorValue(delivery.ErrNoSession, codeNoShareSession),
	rowForErrorValue(delivery.ErrInvalidSessionEpoch, codeShareSessionEpoch),
	rowForErrorValue(delivery.ErrSessionLimit, codeShareSessionLimit),
	rowForErrorValue(delivery.ErrSessionTooLarge, codeInvalidRequest),
	rowForErrorValue(errNoShareOffsets, codeUnknownTopic),

	rowForErrorType[*replica.RemoteError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*replica.NotLeaderError](codeNotLeader),
	rowForErrorType[*replica.UnknownPartitionError](codeUnknownTopic),
	rowForErrorType[*replica.FencedEpochError](codeFencedLeaderEpoch).withOldCode(codeNotLeader),
	rowForErrorType[*replica.HighWatermarkBehindError](codeOffsetNotAvailable).withOldCode(codeLeaderNotAvailable),
	rowForErrorType[*replica.NotReplicaError](codeNotLeader),
	rowForErrorType[*replica.StaleBrokerError](codeStaleBrokerEpoch).withOldCode(codeNotLeader),
	rowForErrorType[*replica.RemovedError](codeNotLeader),
	rowForErrorType[*replica.DeleteRecordsTimeoutError](codeRequestTimedOut),
	rowForErrorType[*replica.UnknownEpochError](codeUnknownLeaderEpoch).withOldCode(codeNotLeader),
	rowForErrorType[*replica.NotEnoughReplicasError](codeNotEnoughReplicas),
	rowForErrorType[*replica.NotEnoughReplicasAfterAppendError](codeShrunkAfterAppend),
	rowForErrorType[*replica.IngestEndingError](codeNotEnoughReplicas), // every client retries it
	// Only a mirror or a restore that ingests batches gets these three errors.
	rowForErrorType[*replica.IngestBacklogError](codeUnknown),
	rowForErrorType[*replica.NotIngestingError](codeUnknown),
	rowForErrorType[*commitlog.IngestEpochError](codeUnknown),

	rowForErrorType[*commitlog.OffsetRangeError](codeOffsetOutOfRange),
	rowForErrorType[*commitlog.StaleEpochError](codeNotLeader),
	rowForErrorType[*commitlog.CorruptBatchError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*commitlog.NotLocalError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*replica.ArchiveCatchUpError](codeNotLeader),
	rowForErrorType[*replica.UndeletingError](codeNotLeader),
	rowForErrorValue(replica.ErrStoreUnclaimed, codeNotLeader),
	rowForErrorType[*producer.OutOfOrderSequenceError](codeOutOfOrderSequence),
	rowForErrorType[*producer.EpochError](codeInvalidProducerEpoch),
	rowForErrorType[*producer.TxnStateError](codeInvalidTxnState),
	// The producer's transaction changed between verification and append. The client retries.
	rowForErrorType[*producer.TxnChangedError](codeConcurrentTxns).withOldCode(codeNotEnoughReplicas),
	rowForErrorType[*producer.OpenTxnError](codeNotEnoughReplicas),
	rowForErrorType[*metadata.TxnConflictError](codeConcurrentTxns),
	rowForErrorType[*producer.CoordinatorEpochError](codeTxnCoordinatorFenced),
	rowForErrorType[*commitlog.EpochAheadError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*files.CorruptError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*files.OfflineError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*files.FullError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*commitlog.SegmentTooSmallError](codeRecordListTooLarge),
	rowForErrorType[*commitlog.ContinuityError](codeUnknown), // only followers get it

	rowForErrorValue(commitlog.ErrSegmentReplaced, codeUnknown), // only background work gets it
	rowForErrorValue(commitlog.ErrAppendsOnHold, codeNotLeader), // Partition.Append waits instead of returning it
	rowForErrorValue(commitlog.ErrClosed, codeStorage).withOldCode(codeNotLeader),
	rowForErrorValue(storage.ErrClosed, codeStorage).withOldCode(codeNotLeader),
	rowForErrorValue(storage.ErrCordoned, codeInvalidAssignment),
	rowForErrorValue(storage.ErrNotRetained, codeUnknownTopicID),
	rowForErrorType[*storage.NoSuchDirError](codeLogDirNotFound),
	rowForErrorType[*storage.NoSuchLogError](codeReplicaNotHere),
	rowForErrorType[*files.StallError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*storage.ForeignDirError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*storage.EmptyDirError](codeStorage).withOldCode(codeNotLeader),
	// I/O errors: a failed read, or a failed write whose bytes were truncated.
	rowForErrorType[*fs.PathError](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[syscall.Errno](codeStorage).withOldCode(codeNotLeader),
	rowForErrorType[*vfs.MappingFaultError](codeStorage).withOldCode(codeNotLeader),

	rowForErrorType[*batch.CorruptError](codeCorruptMessage),
	rowForErrorType[*batch.InvalidError](codeInvalidRecord),
	rowForErrorType[*batch.TimestampError](codeInvalidTimestamp),
	rowForErrorType[*batch.TooLargeError](codeMessageTooLarge),
	rowForErrorType[*batch.UnsupportedCodecError](codeUnsupportedCodec),

	rowForErrorValue(batch.ErrMissingProducerEpoch, codeInvalidProducerEpoch),
	rowForErrorValue(batch.ErrTruncated, codeCorruptMessage),
	rowForErrorValue(batch.ErrValidationUnavailable, codeNotEnoughReplicas), // every client retries it

	rowForErrorType[*metadata.UnknownTopicError](codeUnknownTopic),
	rowForErrorType[*metadata.UnknownTopicIDError](codeUnknownTopicID),
	rowForErrorType[*metadata.TopicExistsError](codeTopicExists),
	rowForErrorType[*metadata.TopicCollisionError](codeInvalidTopic),
	rowForErrorType[*metadata.TopicNameError](codeInvalidTopic),
	rowForErrorType[*metadata.StaleIncarnationError](codeStaleBrokerEpoch),
	rowForErrorType[*metadata.UnknownBrokerError](codeUnknownBroker),
	rowForErrorType[*metadata.BrokerInUseError](codeDuplicateBroker),
	rowForErrorType[*metadata.StalePartitionError](codeInvalidUpdateVersion),
	rowForErrorType[*metadata.IneligibleReplicaError](codeIneligibleReplica),
	rowForErrorType[*metadata.IngestingError](codePolicyViolation),
	rowForErrorType[*controller.RegistryOwnedError](codePolicyViolation),
	rowForErrorType[*controller.PolicyError](codePolicyViolation),
	rowForErrorType[*metadata.PreconditionError](codeInvalidRequest),
	rowForErrorType[*metadata.ConfigVersionError](codeRequestTimedOut),
	rowForErrorType[*metadata.CorruptError](codeUnknown),

	rowForErrorType[*config.ValueError](codeInvalidConfig),
	rowForErrorType[*config.UnknownError](codeInvalidConfig),
	rowForErrorType[*config.ConflictError](codeInvalidConfig),
	rowForErrorType[config.ProblematicSetting](codeInvalidConfig),
	rowForErrorType[*config.ReadOnlyError](codeInvalidRequest),

	rowForErrorType[*quorum.NotLeaderError](codeNotController),
	rowForErrorType[*quorum.UnknownOutcomeError](codeRequestTimedOut),
	rowForErrorType[*quorum.StoppedError](codeNotController),
	rowForErrorType[*quorum.BusyError](codeRequestTimedOut),
	rowForErrorType[*cluster.BrokerNotEmptyError](codeInvalidRequest),
	rowForErrorType[*cluster.QuorumRemovalError](codeRequestTimedOut),
	rowForErrorValue(kctlmsg.ErrBusy, codeThrottled),
	// These abort startup or stop the process. They never reach a client.
	rowForErrorType[*cluster.ReplacedError](codeUnknown),
	rowForErrorType[*cluster.MetadataDivergedError](codeUnknown),
	rowForErrorType[*cluster.ForeignClusterError](codeUnknown),
	rowForErrorType[*quorum.MembershipError](codeInvalidRequest),
	rowForErrorType[*quorum.NotSentError](codeRequestTimedOut),
	rowForErrorType[*quorum.RemovedError](codeUnknown),
	rowForErrorType[*quorum.StaleGenerationError](codeUnknown),
	rowForErrorType[*quorum.RollbackError](codeUnknown),
	rowForErrorValue(replica.ErrLogInfoUnavailable, codeUnknown), // only between brokers
	rowForErrorType[*quorum.CorruptionError](codeUnknown),
	rowForErrorType[*quorum.IdentityError](codeUnknown),
	rowForErrorType[*quorum.LockedError](codeUnknown),
	rowForErrorType[*quorum.StallError](codeUnknown),
	rowForErrorType[*quorum.ShutdownTimeoutError](codeUnknown),

	rowForErrorType[*controller.PartitionCountError](codeInvalidPartitions),
	rowForErrorType[*controller.TooManyPartitionsError](codePolicyViolation),
	rowForErrorType[*controller.ReplicationFactorError](codeInvalidReplication),
	rowForErrorType[*controller.AssignmentError](codeInvalidAssignment),
	rowForErrorType[*controller.ConfigError](codeInvalidConfig),
	rowForErrorType[*controller.RequestError](codeInvalidRequest),
	rowForErrorType[*mirror.NotFoundError](codeResourceNotFound),
	rowForErrorType[*mirror.ExistsError](codeDuplicateResource),
	rowForErrorType[*mirror.RejectedError](codePolicyViolation),
	rowForErrorType[*archive.NotFoundError](codeResourceNotFound),
	rowForErrorType[*archive.RejectedError](codePolicyViolation),
	rowForErrorType[*archive.TimeoutError](codeRequestTimedOut),
	rowForErrorType[*archive.CorruptionError](codeStorage),
	rowForErrorType[*metadata.LevelError](codeInvalidRequest),
	rowForErrorType[*controller.NoReassignmentError](codeNoReassignment),
	rowForErrorType[*controller.PreferredLeaderError](codePreferredLeader),
	rowForErrorType[*controller.HandoverError](codePreferredLeader),
	rowForErrorType[*controller.NoEligibleLeaderError](codeNoEligibleLeader),
	rowForErrorType[*controller.ElectionNotNeededError](codeElectionNotNeeded),
	rowForErrorType[*controller.ConfigOperationError](codeUnknown),

	rowForErrorValue(errDeletionDisabled, codeDeletionDisabled).withOldCode(codeInvalidRequest),
	rowForErrorValue(errNoTxnCoordinator, codeNoCoordinator),
	rowForErrorValue(errShareKey, codeInvalidRequest),
	rowForErrorValue(errInternalPartitions, codeInvalidPartitions),
	rowForErrorValue(errNameTooLong, codeInvalidRequest),
	rowForErrorValue(errEndpointType, codeEndpointType),
	rowForErrorValue(errElectionType, codeInvalidRequest),
	rowForErrorValue(errFeatureLevel, codeInvalidUpdateVersion),
	rowForErrorValue(errDuplicateTopic, codeInvalidRequest),
	rowForErrorValue(errOtherBroker, codeInvalidRequest),

	rowForErrorValue(errInvalidAcks, codeInvalidAcks),
	rowForErrorValue(errDuplicatePartition, codeInvalidRequest),
	rowForErrorValue(errNoTopicName, codeUnknown),
	rowForErrorValue(errNullRecords, codeInvalidRecord),
	rowForErrorValue(errVersionTooOld, codeUnsupportedVersion),
	rowForErrorValue(errSessionNotFound, codeSessionNotFound),
	rowForErrorValue(errSessionEpoch, codeSessionEpoch),
	rowForErrorValue(errSessionTopicIDs, codeSessionTopicIDs),
	rowForErrorValue(errInvalidRequest, codeInvalidRequest),
	rowForErrorValue(errTimedOut, codeRequestTimedOut),
	rowForErrorValue(errNoProducerIDs, codeLoading),
	rowForErrorValue(errInternalTopic, codeInvalidTopic),
	rowForErrorValue(errInternalInTxn, codeTopicNotAuthorized),
	rowForErrorValue(errCompacted, codePolicyViolation),
	rowForErrorValue(errTopicRecreated, codeInconsistentTopicID),
	rowForErrorValue(errNoAuthorizer, codeSecurityDisabled),
	rowForErrorValue(errNoTokens, codeTokensDisabled),
	rowForErrorValue(errTokenNeedsAuth, codeTokenNotAllowed),
	rowForErrorValue(errTokenWithGroups, codeTokenNotAllowed),
	rowForErrorValue(delegation.ErrNotFound, codeTokenNotFound),
	rowForErrorValue(delegation.ErrNotRenewer, codeTokenOwnerMismatch),
	rowForErrorValue(delegation.ErrExpired, codeTokenExpired),
	rowForErrorValue(delegation.ErrInvalidPrincipalType, codeInvalidPrincipalType),
	rowForErrorValue(delegation.ErrTooManyTokens, codePolicyViolation),
	rowForErrorValue(quota.ErrInvalid, codeInvalidRequest),
	rowForErrorValue(quota.ErrFilterType, codeUnsupportedVersion),
	rowForErrorValue(errMutationQuota, codeThrottled),
	rowForErrorValue(scram.ErrUnknownMechanism, codeUnsupportedMechanism),
	rowForErrorValue(scram.ErrUnacceptableCredential, codeBadCredential),
	rowForErrorValue(errDuplicateUser, codeDuplicateResource),
	rowForErrorValue(errNoSuchUser, codeResourceNotFound),
	rowForErrorValue(errTxnTimeout, codeTxnTimeout),
	rowForErrorValue(errLeaderUnknown, codeLeaderNotAvailable),
	rowForErrorValue(errEmptyProduce, codeInvalidRequest),
	rowForErrorValue(errNotInTransaction, codeInvalidTxnState),
	rowForErrorValue(errNotInTxnAbortable, codeTransactionAbortable).withOldCode(codeInvalidTxnState),
	rowForErrorValue(errNotAttempted, codeNotAttempted),
	rowForErrorValue(errFencedProducer, codeInvalidProducerEpoch),
	rowForErrorValue(errNotVerified, codeNotEnoughReplicas),
	rowForErrorValue(errTransactionalBatch, codeTxnIDNotAuthorized),
	rowForErrorValue(context.DeadlineExceeded, codeRequestTimedOut),
	rowForErrorValue(context.Canceled, codeRequestTimedOut),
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

// codeForOldClients returns the code for request versions that predate the newer codes.
func codeForOldClients(err error) int16 {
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

// ToKctlFailure converts an error into the failure of one of kctl's own requests, using the same
// error table as Kafka's requests.
func ToKctlFailure(err error) kctlmsg.Failure {
	switch {
	case err == nil:
		return kctlmsg.Failure{}
	case errors.As(err, new(*quorum.NotLeaderError)), errors.Is(err, context.DeadlineExceeded):
		return kctlmsg.Failure{
			Code: codeNotController,
			Reason: "the cluster's metadata log has no leader, so no changes can be made; a majority of the voters " +
				"must be running",
		}
	}
	return kctlmsg.Failure{Code: codeOf(err), Reason: err.Error()}
}
