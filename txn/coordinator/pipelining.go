package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/failpoint"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/txn"
)

// nextTxnWait is how long a transaction that has all its markers waits for the producer's next one,
// so that they share an entry of the metadata log; see txn.StateMachine.BeginNextTxn. Consumers do
// not wait for that entry.
const nextTxnWait = 5 * time.Millisecond

// runningCompletion connects waiting requests with the goroutine that completes a transaction.
type runningCompletion struct {
	revision uint64
	awaited  chan struct{} // signalled when a request waits for the completion
	done     chan struct{} // closed when the goroutine has ended
	began    bool          // next was applied; set before done is closed

	// Guarded by Coordinator.mu.
	next     *txn.AddPartitionsRequest // the first partitions of the next transaction
	proposed bool                      // the completion has been proposed, so next can no longer change
}

// proposeCompletion completes a transaction that has all its markers, and begins the producer's next
// one if that is waiting.
func (c *Coordinator) proposeCompletion(ctx context.Context, t *metadata.Txn, run *runningCompletion) {
	if failpoint.Paused(failpoint.BeforeComplete, t.ID) {
		return
	}
	timeutil.SleepOrWake(ctx.Done(), run.awaited, nextTxnWait)
	c.mu.Lock()
	next := run.next
	run.proposed = true
	c.mu.Unlock()
	complete := metadata.CompleteTxn{ID: t.ID, Revision: t.Revision, NowMillis: c.wallMillis()}
	var err error
	if next == nil {
		_, err = c.propose(ctx, complete)
	} else {
		next.NowMillis = complete.NowMillis
		run.began, err = c.o.Quorum.ProposePair(ctx, complete, func(im *metadata.Image, index uint64) metadata.Command {
			return c.o.Rules.BeginNextTxn(im, index, complete, *next)
		})
		_, err = c.proposalResult(err)
	}
	c.reportProposal(err)
	if err != nil { // the next sweep retries
		c.o.Logger.Debug("transaction is marked but not completed", "txn", t.ID, "err", err)
		return
	}
	c.metrics.completed.Inc()
}

// addWithCompletion adds partitions in the same metadata entry that completes the previous
// transaction, if this broker is currently completing it. It returns false if the partitions still
// have to be added.
func (c *Coordinator) addWithCompletion(ctx context.Context, id string, q txn.AddPartitionsRequest, until time.Time) bool {
	t, _ := c.o.Quorum.Image().Txn(id)
	if d, _ := c.o.Rules.AddPartitions(t, q); !d.Wait {
		return false
	}
	run := c.joinCompletion(t, q)
	if run == nil {
		return false
	}
	timeutil.Wake(run.awaited)
	limit := time.NewTimer(time.Until(until))
	defer limit.Stop()
	select {
	case <-run.done:
		return run.began
	case <-limit.C:
	case <-ctx.Done():
	}
	return false
}

// joinCompletion attaches q to the running completion of t. It returns nil if there is none, or if
// the completion cannot include q.
func (c *Coordinator) joinCompletion(t *metadata.Txn, q txn.AddPartitionsRequest) *runningCompletion {
	c.mu.Lock()
	defer c.mu.Unlock()
	run := c.mu.working[t.ID]
	if run == nil || run.revision != t.Revision || run.proposed {
		return nil
	}
	if earlier := run.next; earlier != nil { // a producer writes to several leaders concurrently
		if earlier.Producer != q.Producer || earlier.Version != q.Version {
			return nil
		}
		q.Partitions = slices.Concat(earlier.Partitions, q.Partitions)
	} else {
		q.Partitions = slices.Clone(q.Partitions)
	}
	run.next = &q
	return run
}

// hurryCompletion ends the wait of a completion for the next transaction.
func (c *Coordinator) hurryCompletion(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if run := c.mu.working[id]; run != nil {
		timeutil.Wake(run.awaited)
	}
}

// FirstWriteRequest asks the coordinator to add partitions because of a first write to them; see
// AddPartitionsOnFirstWrite.
type FirstWriteRequest struct {
	ID         string // transactional id
	Producer   txn.Producer
	Partitions []metadata.TxnPartition
}

// HandleFirstWrite is the coordinator's part of a call of AddPartitionsOnFirstWrite on another
// broker. It returns an index of the metadata log at which the partitions had been added. Its
// errors are those of AddPartitions.
func (c *Coordinator) HandleFirstWrite(ctx context.Context, b FirstWriteRequest) (index uint64, err error) {
	if err = c.checkIsCoordinator(ctx); err == nil {
		err = c.add(ctx, b.ID, txn.AddPartitionsRequest{Producer: b.Producer, Partitions: b.Partitions, Version: 2})
	}
	return c.o.Quorum.Image().Index(), err
}

// beginAtCoordinator asks the coordinator to add the partitions, if this broker's image does not
// allow that yet. That is usual right after a commit, and only the coordinator learns immediately
// when the commit's markers are written. It returns false if this broker must make the decision
// locally.
func (c *Coordinator) beginAtCoordinator(ctx context.Context, id string, q txn.AddPartitionsRequest) bool {
	t, _ := c.o.Quorum.Image().Txn(id)
	coordinator, known := c.o.Quorum.Leader()
	if d, err := c.o.Rules.AddPartitions(t, q); err == nil && !d.Wait || !known || coordinator == c.o.BrokerID || c.o.Peers == nil {
		return false
	}
	asking, cancel := context.WithTimeout(ctx, completionWait)
	defer cancel()
	index, err := c.o.Peers.Begin(asking, coordinator, FirstWriteRequest{ID: id, Producer: q.Producer, Partitions: q.Partitions})
	return err == nil && c.awaitImage(ctx, q.Partitions, func(im *metadata.Image) bool { return im.Index() >= index }) == nil
}
