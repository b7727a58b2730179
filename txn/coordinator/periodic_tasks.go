package coordinator

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/txn"
)

const (
	// sweepInterval is how often sweep looks for prepared transactions that are not being completed.
	sweepInterval = 200 * time.Millisecond
	// maxCommandsPerProposal is the most commands in one proposal of background work. Clients' commands can
	// run between two proposals.
	maxCommandsPerProposal = 256
)

// sweep periodically starts the completion of prepared transactions that are parked or that no
// goroutine is completing, and aborts timed-out transactions.
func (c *Coordinator) sweep(ctx context.Context) {
	sweepTimer, abort := time.NewTimer(timeutil.UntilTick(time.Now(), sweepInterval)), time.NewTicker(c.o.AbortInterval)
	defer sweepTimer.Stop()
	defer abort.Stop()
	var clock txn.TimeoutTracker
	for {
		select {
		case <-sweepTimer.C:
			sweepTimer.Reset(timeutil.UntilTick(time.Now(), sweepInterval))
			c.pruneParked()
			if !c.o.Quorum.IsLeader() {
				clock = txn.TimeoutTracker{} // timeouts restart in the next term
				continue
			}
			c.enqueuePrepared()
			c.proposeAll(ctx, txn.AbortsForAdoptedTopics(c.o.Quorum.Image(), c.wallMillis()))
			clock.Observe(c.o.Quorum.Image(), c.monotonicNow())
		case <-abort.C:
			if c.checkIsCoordinator(ctx) == nil {
				c.proposeAll(ctx, clock.AbortCommands(c.o.Quorum.Image(), c.monotonicNow(), c.wallMillis(), c.o.Rules))
			}
		case <-ctx.Done():
			return
		}
	}
}

func (c *Coordinator) enqueuePrepared() {
	for t := range c.o.Quorum.Image().ActiveTxns() {
		if t.State.Prepared() {
			c.enqueueCompletion(t.ID)
		}
	}
}

// pruneParked removes the parked transactions that are complete, or that another coordinator has
// taken over.
func (c *Coordinator) pruneParked() {
	im, leads := c.o.Quorum.Image(), c.o.Quorum.IsLeader()
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.mu.parked, func(id string, w completion) bool {
		t, ok := im.Txn(id)
		return !leads || !ok || t.Revision > w.revision
	})
	c.metrics.parked.Set(float64(len(c.mu.parked)))
}

// expireTxnIDs periodically removes all unused transactional ids. It runs in a goroutine of its
// own, because removing a million ids takes a while.
func (c *Coordinator) expireTxnIDs(ctx context.Context) {
	for timeutil.Sleep(ctx.Done(), c.o.ExpireInterval) {
		if c.checkIsCoordinator(ctx) == nil {
			rules := c.o.Rules
			if c.o.Expiry != nil {
				rules.Expiry = c.o.Expiry()
			}
			expired := c.proposeAll(ctx, rules.ExpireIDCommands(c.o.Quorum.Image(), c.o.Cutoff, metadata.MaxTxns))
			c.metrics.expired.Add(float64(expired))
		}
	}
}

// proposeAll proposes commands in batches, without retrying. A command that fails is decided again
// at the caller's next interval.
func (c *Coordinator) proposeAll(ctx context.Context, all []metadata.Command) (applied int) {
	for cs := range slices.Chunk(all, maxCommandsPerProposal) {
		if ctx.Err() != nil {
			break
		}
		for i, err := range c.o.Quorum.ProposeEach(ctx, cs) {
			c.reportProposal(err)
			if err == nil {
				c.afterCommandApplied(cs[i])
				applied++
			}
		}
	}
	return applied
}

// afterCommandApplied follows up on a command of proposeAll that was applied.
func (c *Coordinator) afterCommandApplied(cmd metadata.Command) {
	if cmd, ok := cmd.(metadata.PrepareTxn); ok {
		c.o.Logger.Info("aborting a transaction because it timed out or one of its topics became a mirror topic", "txn", cmd.ID)
		c.metrics.timedOut.Inc()
		c.enqueueCompletion(cmd.ID)
	}
}
