package replica

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// changeTimeout bounds one batch of ISR changes. After it the outcome is unknown, and the leaders propose again.
const changeTimeout = 5 * time.Second

const (
	maxISRBatch = 512 // changes that are proposed together
	isrWorkers  = 2   // batches in flight at a time
)

// isrQueue carries the ISR changes of this broker's leaders to the metadata log. A leader's state
// machine proposes a change under the partition's lock, where it must not wait. Workers send the
// proposals in batches, because one slow broker changes the ISRs of thousands of partitions.
//
// Each partition has at most one proposal in flight. A proposed member holds the high watermark
// back from the moment of the proposal, because the controller may elect it as soon as the change
// commits. For the same reason a timeout is not treated as a rejection: the change may still be
// applied, so the leader continues to count those members and proposes again.
type isrQueue struct {
	awaitsFormerMember func(*Partition, metadata.BrokerID) bool

	change func(context.Context, []controller.ISRChange) []error
	log    *rateLimitedLog
	mu     struct {
		sync.Mutex
		waiting []pendingChange
	}
	more    chan struct{}
	ended   [3]atomic.Int64 // counts finished proposals by replication.ProposalOutcome
	changed [replication.NumISRChangeReasons]atomic.Int64
}

type pendingChange struct {
	p *Partition
	c *replication.ISRProposal
}

// add queues a proposal. Each partition has at most one.
func (q *isrQueue) add(p *Partition, c *replication.ISRProposal) {
	q.mu.Lock()
	q.mu.waiting = append(q.mu.waiting, pendingChange{p, c})
	q.mu.Unlock()
	timeutil.Wake(q.more)
}

// run proposes queued changes in batches until ctx ends. Several goroutines may run it
// concurrently.
func (q *isrQueue) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-q.more:
		}
		for batch := q.take(); len(batch) > 0 && ctx.Err() == nil; batch = q.take() {
			q.propose(ctx, batch)
		}
	}
}

func (q *isrQueue) take() []pendingChange {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := min(len(q.mu.waiting), maxISRBatch)
	batch := q.mu.waiting[:n:n]
	q.mu.waiting = q.mu.waiting[n:]
	if len(q.mu.waiting) == 0 {
		q.mu.waiting = nil
	} else {
		timeutil.Wake(q.more)
	}
	return batch
}

func (q *isrQueue) propose(ctx context.Context, batch []pendingChange) {
	all := make([]controller.ISRChange, len(batch))
	for i, b := range batch {
		all[i] = controller.ISRChange{
			TopicID: b.p.TopicID(), Partition: b.p.Index(),
			LeaderEpoch: b.c.LeaderEpoch, PartitionEpoch: b.c.PartitionEpoch, ISR: b.c.ISR, Successor: b.c.Successor,
			LossReported: b.c.LossReported || b.c.Successor != nil && q.awaitsFormerMember(b.p, b.c.Successor.Broker),
		}
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	errs := q.change(ctx, all)
	for i, b := range batch {
		o := proposalOutcome(errs[i])
		q.ended[o].Add(1)
		if o == replication.ProposalApplied {
			q.logISRChange(b.p, b.c)
		}
		b.p.proposalDone(b.c, o)
	}
}

// logISRChange logs and counts a proposal that was applied.
func (q *isrQueue) logISRChange(p *Partition, c *replication.ISRProposal) {
	if to := c.Successor; to != nil {
		q.log.logger.Info("leadership handed to a replica with a longer log",
			"topic", p.Topic(), "partition", p.Index(), "broker", to.Broker)
	}
	for _, ch := range c.Changes {
		q.changed[ch.Reason].Add(1)
		args := []any{"topic", p.Topic(), "partition", p.Index(), "broker", ch.Broker}
		switch ingest := p.role.Load().meta.Ingest; {
		case ch.Reason == replication.ISRReasonCaughtUp:
			q.log.info("follower joined the ISR", ch.Reason.String(), args...)
		case ch.Reason == replication.ISRReasonLostRecords && ingest != nil && ingest.HoldRetention && p.pointer.Load() != nil:
			q.log.info("follower left the ISR until it has the restored records", ch.Reason.String(), args...)
		default:
			q.log.warn("follower left the ISR", ch.Reason.String(), args...)
		}
	}
}

// proposalOutcome classifies a proposal's error. Anything but a definite rejection is an uncertain
// outcome (KIP-497).
func proposalOutcome(err error) replication.ProposalOutcome {
	var gone *metadata.UnknownTopicIDError
	var stale *metadata.StaleIncarnationError
	switch {
	case err == nil:
		return replication.ProposalApplied
	case controller.IsConflict(err), errors.As(err, &gone), errors.As(err, &stale):
		return replication.ProposalRejected
	}
	return replication.ProposalUncertain
}
