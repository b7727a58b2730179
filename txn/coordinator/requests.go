package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/util/failpoint"
	"github.com/karstlog/karst/txn"
)

const (
	// completionWait is how long a call waits for the previous transaction to complete. After that the client must retry.
	completionWait = time.Second
	// maxDecisions bounds the retries after conflicts with concurrent changes.
	maxDecisions = 50
)

// InitProducerID assigns a producer id and epoch to a transactional id (InitProducerId).
//
// Errors: ErrNotCoordinator, ErrNotAvailable, and those of txn.StateMachine.InitProducerID;
// txn.ErrConcurrentTransactions, also while the metadata log's queue is full; txn.ErrTooManyIDs.
func (c *Coordinator) InitProducerID(ctx context.Context, q txn.InitProducerIDRequest) (txn.Producer, error) {
	if err := c.checkIsCoordinator(ctx); err != nil {
		return txn.Producer{}, err
	}
	until := time.Now().Add(completionWait)
	if err := c.admitID(ctx, q.ID, until); err != nil {
		return txn.Producer{}, err
	}
	q.FreshID = -1
	return c.decideAndApply(ctx, q.ID, until, func(t *metadata.Txn, fresh int64) (txn.Decision, error) {
		q.FreshID, q.NowMillis = fresh, c.wallMillis()
		if o, ok := c.rolledBackIDs[q.ID]; ok { // finishFencing may come too late for this producer
			if d := c.o.Rules.SkipUsedEpochs(t, o, q.NowMillis); !d.NeedsNoAction() {
				d.DecideAgain = true
				return d, nil
			}
		}
		return c.o.Rules.InitProducerID(t, q)
	})
}

// Abort aborts an open transaction as its timeout would, unless it has changed meanwhile.
func (c *Coordinator) Abort(ctx context.Context, t *metadata.Txn) error {
	_, err := c.propose(ctx, txn.AbortCommand(t, c.wallMillis()))
	return err
}

// AddPartitions adds partitions to a transaction (AddPartitionsToTxn, AddOffsetsToTxn).
//
// Errors: ErrNotCoordinator, ErrNotAvailable, and those of txn.StateMachine.AddPartitions;
// txn.ErrConcurrentTransactions.
func (c *Coordinator) AddPartitions(ctx context.Context, id string, p txn.Producer, partitions []metadata.TxnPartition) error {
	if err := c.checkIsCoordinator(ctx); err != nil {
		return err
	}
	return c.add(ctx, id, txn.AddPartitionsRequest{Producer: p, Partitions: partitions})
}

// AddPartitionsOnFirstWrite adds partitions that this broker leads to a transaction, on the first
// write to them (transaction version 2). It works on every broker, and returns once the local
// partitions know the transaction. Its errors are those of AddPartitions, except for
// ErrNotCoordinator.
func (c *Coordinator) AddPartitionsOnFirstWrite(ctx context.Context, id string, p txn.Producer, partitions []metadata.TxnPartition) error {
	q := txn.AddPartitionsRequest{Producer: p, Partitions: partitions, Version: 2}
	// A write that has waited for the previous transaction's marker is checked twice. As in
	// VerifyPartitions, a successful check on this broker's image is sufficient, because the caller
	// appends with a guard.
	if cmp.Or(c.verify(id, p, partitions)...) != nil && !c.beginAtCoordinator(ctx, id, q) {
		if err := c.add(ctx, id, q); err != nil {
			return err
		}
	}
	return c.awaitApplied(ctx, id, partitions)
}

func (c *Coordinator) add(ctx context.Context, id string, q txn.AddPartitionsRequest) error {
	until := time.Now().Add(completionWait)
	if c.addWithCompletion(ctx, id, q, until) {
		return nil
	}
	_, err := c.decideAndApply(ctx, id, until, func(t *metadata.Txn, _ int64) (txn.Decision, error) {
		q.NowMillis = c.wallMillis()
		return c.o.Rules.AddPartitions(t, q)
	})
	return err
}

// VerifyPartitions checks whether each partition is in the producer's open transaction. It works on
// every broker, and returns once the local partitions know the transaction. Each result is nil or
// an error of txn.StateMachine.VerifyPartition. If the check is impossible, it is ErrNotAvailable,
// or txn.ErrConcurrentTransactions while the metadata log's queue is full.
func (c *Coordinator) VerifyPartitions(ctx context.Context, id string, p txn.Producer, partitions []metadata.TxnPartition) []error {
	errs := c.verify(id, p, partitions)
	if slices.ContainsFunc(errs, func(err error) bool { return err != nil }) {
		if err := c.confirmImageIsCurrent(ctx); err != nil {
			return slices.Repeat([]error{err}, len(partitions))
		}
		errs = c.verify(id, p, partitions)
	}
	if err := c.awaitApplied(ctx, id, partitions); err != nil {
		return slices.Repeat([]error{err}, len(partitions))
	}
	return errs
}

// awaitApplied waits until the image that is in effect for some local partitions has caught up with
// the quorum's for one transactional id. Later writes are then made under an image that contains
// the transaction. So if a duplicate marker of the previous transaction finds the new one open in
// the log, the image also shows that the previous one is complete. That holds on this broker and on
// any later leader that has replicated the write.
func (c *Coordinator) awaitApplied(ctx context.Context, id string, partitions []metadata.TxnPartition) error {
	return c.awaitImage(ctx, partitions, func(im *metadata.Image) bool {
		want, known := c.o.Quorum.Image().Txn(id)
		have, here := im.Txn(id)
		return !known || here && (have.Revision > want.Revision ||
			have.Revision == want.Revision && len(have.Partitions) >= len(want.Partitions))
	})
}

// awaitImage waits until the image that is in effect for some local partitions meets a condition.
func (c *Coordinator) awaitImage(
	ctx context.Context, partitions []metadata.TxnPartition, ok func(*metadata.Image) bool,
) error {
	for {
		changed, applied := c.nextChange(), c.nextApplied()
		if ok(c.marker.imageFor(partitions)) {
			return nil
		}
		select {
		case <-changed:
		case <-applied:
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ErrNotAvailable, ctx.Err())
		}
	}
}

func (c *Coordinator) verify(id string, p txn.Producer, partitions []metadata.TxnPartition) []error {
	t, _ := c.o.Quorum.Image().Txn(id)
	errs := make([]error, len(partitions))
	for i, at := range partitions {
		errs[i] = c.o.Rules.VerifyPartition(t, p, at)
	}
	return errs
}

// EndTxn decides on the outcome of a transaction (EndTxn) and returns the producer's next id and
// epoch. The markers follow.
//
// Errors: ErrNotCoordinator, ErrNotAvailable, and those of txn.StateMachine.EndTxn;
// txn.ErrConcurrentTransactions, txn.ErrRecordsLost.
func (c *Coordinator) EndTxn(ctx context.Context, id string, q txn.EndTxnRequest) (txn.Producer, error) {
	if err := c.checkIsCoordinator(ctx); err != nil {
		return txn.Producer{}, err
	}
	until := time.Now().Add(completionWait)
	next, err := c.decideAndApply(ctx, id, until, func(t *metadata.Txn, fresh int64) (txn.Decision, error) {
		q.FreshID, q.NowMillis = fresh, c.wallMillis()
		d, err := c.o.Rules.EndTxn(t, q)
		if prepare, decides := d.Command.(metadata.PrepareTxn); decides && prepare.Commit {
			err = c.makeDurable(ctx, t)
		}
		return d, err
	})
	if err == nil {
		c.metrics.countEndedTxn(q.Commit)
	}
	return next, err
}

// decider is a rule of package txn, bound to a request.
type decider func(t *metadata.Txn, fresh int64) (txn.Decision, error)

// decideAndApply calls the function decide and proposes its command, again after each conflict,
// until a command is applied. A result that needs no command is first confirmed on current
// metadata: on stale metadata, a request about the next transaction may look like a retry. It waits for
// the completion of a transaction until the given time.
func (c *Coordinator) decideAndApply(ctx context.Context, id string, until time.Time, decide decider) (txn.Producer, error) {
	fresh, certain := int64(-1), c.isOnlyBroker()
	for range maxDecisions {
		changed := c.nextChange()
		t, _ := c.o.Quorum.Image().Txn(id)
		d, err := decide(t, fresh)
		switch {
		case err != nil && certain, errors.Is(err, txn.ErrConcurrentTransactions):
			return txn.Producer{}, err
		case !certain && (err != nil || d.NeedsNoAction()):
			if err := c.confirmImageIsCurrent(ctx); err != nil {
				return txn.Producer{}, err
			}
			certain = true
		case d.NeedID:
			if fresh, err = c.o.IDs.NextProducerID(ctx); err != nil {
				return txn.Producer{}, unavailable(err)
			}
		case d.Wait:
			if err := c.awaitNewRevision(ctx, id, t.Revision, changed, until); err != nil {
				return txn.Producer{}, err
			}
		case d.NeedsNoAction():
			return d.Response, nil
		default:
			applied, err := c.propose(ctx, d.Command)
			if err != nil {
				return txn.Producer{}, err
			}
			if applied && !d.DecideAgain {
				return d.Response, nil
			}
		}
	}
	return txn.Producer{}, txn.ErrConcurrentTransactions
}

// isOnlyBroker reports whether this is the only broker, whose image is therefore always current.
func (c *Coordinator) isOnlyBroker() bool { return len(c.o.Quorum.Image().Brokers()) <= 1 }

// confirmImageIsCurrent waits until this broker has applied all metadata that was committed before
// the call.
func (c *Coordinator) confirmImageIsCurrent(ctx context.Context) error {
	if err := c.o.Quorum.ProposeEach(ctx, []metadata.Command{metadata.SyncTxns{}})[0]; err != nil {
		return unavailable(err)
	}
	return nil
}

// propose appends a command to the log. It returns false and no error after a conflict with a concurrent change.
func (c *Coordinator) propose(ctx context.Context, cmd metadata.Command) (applied bool, err error) {
	prepare, decides := cmd.(metadata.PrepareTxn)
	if decides {
		failpoint.At(failpoint.BeforePrepare, prepare.ID)
	}
	applied, err = c.proposalResult(c.o.Quorum.ProposeEach(ctx, []metadata.Command{cmd})[0])
	if init, ok := cmd.(metadata.InitTxn); ok && init.Revision == 0 && errors.As(err, new(*metadata.PreconditionError)) {
		return false, fmt.Errorf("%w: %v", txn.ErrTooManyIDs, err) // another new id has taken the last free slot
	}
	if applied && decides {
		c.enqueueCompletion(prepare.ID)
		failpoint.At(failpoint.AfterPrepare, prepare.ID)
	}
	return applied, err
}

// proposalResult converts the metadata log's result for a command into the results of propose.
func (c *Coordinator) proposalResult(err error) (applied bool, _ error) {
	var rejected *metadata.PreconditionError
	switch {
	case errors.As(err, new(*metadata.TxnConflictError)):
		c.metrics.conflicts.Inc()
		return false, nil
	case errors.As(err, &rejected):
		return false, err
	case err != nil:
		return false, unavailable(err)
	}
	return true, nil
}

// unavailable wraps an error of the metadata log. A full queue is no reason to look for another coordinator, so it becomes
// txn.ErrConcurrentTransactions: the client backs off and retries.
func unavailable(err error) error {
	if errors.As(err, new(*quorum.BusyError)) {
		return fmt.Errorf("%w: %w", txn.ErrConcurrentTransactions, err)
	}
	return fmt.Errorf("%w: %w", ErrNotAvailable, err)
}

// awaitNewRevision waits until the transactional id has a revision other than the given one.
func (c *Coordinator) awaitNewRevision(ctx context.Context, id string, revision uint64, changed <-chan struct{}, until time.Time) error {
	c.enqueueCompletion(id)
	c.hurryCompletion(id)
	limit := time.NewTimer(time.Until(until))
	defer limit.Stop()
	for {
		select {
		case <-changed:
		case <-limit.C:
			return txn.ErrConcurrentTransactions
		case <-ctx.Done():
			return ctx.Err()
		}
		changed = c.nextChange()
		if t, ok := c.o.Quorum.Image().Txn(id); !ok || t.Revision != revision {
			return nil
		}
	}
}

// CurrentImage returns an image that is at least as new as the call, for describing and listing
// transactions. A coordinator that was suspended or partitioned from the others may have been
// replaced without knowing it, and tools abort the open transactions that the coordinator does not
// list.
//
// Errors: ErrNotCoordinator, ErrNotAvailable.
func (c *Coordinator) CurrentImage(ctx context.Context) (*metadata.Image, error) {
	if err := c.checkIsCoordinator(ctx); err != nil {
		return nil, err
	}
	if !c.isOnlyBroker() {
		if err := c.confirmImageIsCurrent(ctx); err != nil {
			return nil, ErrNotAvailable // also when the log is busy: admin clients retry this error
		}
	}
	return c.o.Quorum.Image(), nil
}

// Now returns the wall-clock time that is used for the timestamps of transactions.
func (c *Coordinator) Now() time.Time { return c.o.Wall() }
