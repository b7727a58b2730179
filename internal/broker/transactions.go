package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/txn"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// txnAPI holds the handlers of transactions. A call that waits for the metadata log delays the
// later requests of its connection. That is harmless: they come from the same producer, and depend
// on the call's result.
type txnAPI struct {
	txns               *txncoordinator.Coordinator
	ids                ProducerIDAllocator
	authz              *Authorizer
	set                *replica.Set
	groups             *coordinator.Coordinator
	conf               config.Transactions
	verify             *atomic.Bool // shared with txnVerifier.verify
	ensureOffsetsTopic func()       // starts creating __consumer_offsets

	logger   *slog.Logger
	loggedAt atomic.Int64 // Unix second in which a rejected timeout was last logged
}

func newTxnAPI(o Options, verify *atomic.Bool) *txnAPI {
	return &txnAPI{
		txns: o.Txns, ids: o.IDs, set: o.Set, groups: o.Groups, conf: o.Transactions, verify: verify,
		ensureOffsetsTopic: func() { EnsureOffsetsTopic(o.Admin, o.GroupConfig) }, logger: o.Logger, authz: o.Authorizer,
	}
}

// mayCommitOffsets checks the permissions to commit a group's offsets in a transaction.
func (h *txnAPI) mayCommitOffsets(c *protocol.Call, txnID, group string) error {
	if err := h.authz.check(c, acl.Write, acl.TransactionalID, txnID); err != nil {
		return err
	}
	return h.authz.check(c, acl.Read, acl.Group, group)
}

// groupPartition returns the partition that stores a group's offsets. A producer may be the first client to need that topic.
func (h *txnAPI) groupPartition(group string) (metadata.TxnPartition, error) {
	at, err := h.groups.TxnPartition(group)
	if errors.Is(err, coordinator.ErrNotAvailable) {
		h.ensureOffsetsTopic()
	}
	return at, err
}

func (h *txnAPI) apis() []protocol.API {
	return []protocol.API{
		protocol.NewAPI(0, 5, h.initProducerID),
		protocol.NewAPI(0, 5, h.addPartitionsToTxn),
		protocol.NewAPI(0, 5, h.endTxn),
		protocol.NewAPI(0, 2, h.writeTxnMarkers),
		protocol.NewAPI(0, 0, h.describeTransactions),
		protocol.NewAPI(0, 2, h.listTransactions),
		protocol.NewAPI(0, 4, h.addOffsetsToTxn),
		protocol.NewAPI(0, 6, h.txnOffsetCommit),
	}
}

// txnWait bounds how long a call about a transaction waits for the metadata log.
const txnWait = 10 * time.Second

func txnContext(c *protocol.Call) (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.Ctx(), txnWait)
}

// partitionsOf identifies partitions by topic id, as transactions store them. Errors: *metadata.UnknownTopicError,
// *replica.UnknownPartitionError, for each partition.
func partitionsOf(im *metadata.Image, topic string, partitions []int32) ([]metadata.TxnPartition, []error) {
	out, errs := make([]metadata.TxnPartition, len(partitions)), make([]error, len(partitions))
	for i, p := range partitions {
		var id uuid.UUID
		id, errs[i] = topicIDOfPartition(im, topic, p)
		out[i] = metadata.TxnPartition{Topic: id, Partition: p}
	}
	return out, errs
}

// txnVerifier verifies the transaction of a batch on the partition's leader, before the append.
type txnVerifier struct {
	txns   *txncoordinator.Coordinator
	verify *atomic.Bool // transaction.partition.verification.enable
}

// addOrVerify makes sure that partitions are in a producer's open transaction. If begin is set, it
// adds them to the transaction (transaction version 2); otherwise it only verifies that they were
// added. It then ends the producer's earlier transactions in those partitions, if a power loss has
// destroyed their markers. Each result is nil or an error of package txn or its coordinator.
func (g txnVerifier) addOrVerify(ctx context.Context, id string, p txn.Producer, at []metadata.TxnPartition, begin bool) []error {
	errs := make([]error, len(at))
	switch {
	case begin:
		errs = slices.Repeat([]error{g.txns.AddPartitionsOnFirstWrite(ctx, id, p, at)}, len(at))
	case g.verify.Load():
		errs = g.txns.VerifyPartitions(ctx, id, p, at)
	}
	for i := range errs {
		if errs[i] == nil {
			errs[i] = g.txns.WriteMarkersBeforeBatch(ctx, id, p, at[i])
		}
	}
	return errs
}

// isOpen reports whether the log already has the producer's current transaction open, so that no
// verification is needed. The caller must get guard from the partition before this call.
func (g txnVerifier) isOpen(id string, p txn.Producer, at metadata.TxnPartition, guard producer.TxnGuard) bool {
	return guard.First >= 0 && guard.Epoch == p.Epoch && g.txns.ContinuesOpenTxn(id, p, at, guard)
}

// txnVerifyError translates a failed verification into the error for the producer. Versions that
// predate an error get one that makes the client retry or abort (KIP-890,
// ReplicaManager.maybeSendPartitionsToTransactionCoordinator).
func txnVerifyError(err error, version int16) error {
	switch {
	case errors.Is(err, txn.ErrFenced):
		return errFencedProducer
	case errors.Is(err, txn.ErrNotInTxn) && version < 11:
		return errNotInTransaction
	case errors.Is(err, txn.ErrNotInTxn):
		return errNotInTxnAbortable
	case errors.Is(err, txn.ErrUnknownProducer):
		return err
	case errors.Is(err, txn.ErrConcurrentTransactions) && version >= 12:
		return err
	case errors.Is(err, txn.ErrConcurrentTransactions):
		return errVerifyLater
	}
	return errNotVerified
}

var (
	errFencedProducer = errors.New("the producer's epoch is older than the current epoch of the transactional id")
	errNotVerified    = errors.New("the transaction coordinator is temporarily unavailable")
	errVerifyLater    = fmt.Errorf("%w: the producer's previous transaction is still being completed", errNotVerified)
)
