package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/txn"
)

// txnDriver runs package txn on one broker, like txn/coordinator in the product. It sends messages,
// waits and retries, and leaves the decisions to package txn.
type txnDriver struct{ *node }

func (n *node) txns() txnDriver { return txnDriver{n} }

// txnTransition is a state transition of txn.StateMachine, bound to a request.
type txnTransition func(t *metadata.Txn, freshID, nowMillis int64) (txn.Decision, error)

var errNotCoordinator = errors.New("not the coordinator")

// coordinate serves a client's request about a transactional id.
func (n txnDriver) coordinate(id string, rule txnTransition, done func(txn.Producer, error)) {
	if !n.leads {
		done(noProducer, errNotCoordinator)
		return
	}
	n.decideAndApply(id, rule, done)
}

// decideAndApply decides until the command is applied. A result without a command is confirmed on
// a current image first.
func (n txnDriver) decideAndApply(id string, rule txnTransition, done func(txn.Producer, error)) {
	fresh, certain, until := int64(-1), len(n.w.nodes) == 1, n.w.now+time.Second
	var decide func()
	decide = func() {
		t, _ := n.image.Txn(id)
		d, err := rule(t, fresh, n.wall().UnixMilli())
		switch {
		case n.w.now > until:
			done(noProducer, txn.ErrConcurrentTransactions)
		case certain && (err != nil || d.NeedsNoAction()):
			done(d.Response, err)
		case err != nil || d.NeedsNoAction():
			n.catchUp(func() {
				certain = true
				decide()
			})
		case d.NeedID:
			n.w.producerIDs++
			fresh = n.w.producerIDs
			decide()
		case d.Wait:
			n.schedule(10*time.Millisecond, decide)
		default:
			n.proposeOne(d.Command, func(err error) {
				n.completeAll()
				if errors.As(err, new(*metadata.TxnConflictError)) || err == nil && d.DecideAgain {
					decide()
				} else {
					done(d.Response, err)
				}
			})
		}
	}
	decide()
}

// catchUp calls then once the image is at least as new as the call. It never does if the quorum
// does not respond.
func (n txnDriver) catchUp(then func()) {
	n.proposeOne(metadata.SyncTxns{}, func(err error) {
		if err == nil {
			then()
		}
	})
}

// proposeOne proposes a command. done runs as an event of its own, when the partitions have the image.
func (n *node) proposeOne(c metadata.Command, done func(error)) {
	n.propose([]metadata.Command{c}, func(errs []error, err error) {
		n.schedule(0, func() { done(errors.Join(append(errs, err)...)) })
	})
}

// maintainTxns aborts the transactions that have timed out, expires transactional ids, and
// completes the decided transactions.
func (b *activeController) maintainTxns() {
	n, rules := b.n.txns(), b.n.w.o.TxnRules
	now := n.wall().UnixMilli()
	cutoff := func(term time.Duration) time.Time { return time.UnixMilli(now).Add(-term) }
	for _, c := range append(b.clock.AbortCommands(n.image, n.w.now, now, rules), rules.ExpireIDCommands(n.image, cutoff, 10)...) {
		n.proposeOne(c, func(error) {})
	}
	n.completeAll()
}

func (n txnDriver) completeAll() {
	b := n.controller
	if b == nil {
		return
	}
	for t := range n.image.ActiveTxns() {
		if t.State.Prepared() && n.w.now >= b.completing[t] {
			b.completing[t] = n.w.now + 150*time.Millisecond
			b.complete(t)
		}
	}
}

// complete requests the markers of a decided transaction, and completes it if all are committed.
// Otherwise maintainTxns requests them again later, so duplicate and late requests are common.
func (b *activeController) complete(t *metadata.Txn) {
	n, term, missing := b.n.txns(), b.n.leadTerm, slices.Clone(t.Partitions)
	marked := func(at metadata.TxnPartition) {
		missing = slices.DeleteFunc(missing, func(p metadata.TxnPartition) bool { return p == at })
		if len(missing) == 0 {
			b.proposeCompletion(t)
		}
	}
	for _, at := range t.Partitions {
		topic, ok := n.image.TopicByID(at.Topic)
		if !ok {
			marked(at)
			continue
		}
		leader := n.w.nodeByID(topic.Partitions[at.Partition].Leader)
		if leader == nil {
			continue
		}
		n.call(leader, func(reply func(func())) {
			leader.txns().mark(t, int32(term), at, func() { reply(func() { marked(at) }) })
		})
	}
}

// proposeCompletion also begins the producer's next transaction, if that waits. The entry gets
// another index than the expected one if others are in flight.
func (b *activeController) proposeCompletion(t *metadata.Txn) {
	n := b.n
	complete := metadata.CompleteTxn{ID: t.ID, Revision: t.Revision, NowMillis: n.wall().UnixMilli()}
	commands := []metadata.Command{complete}
	if q, waits := b.following[t]; waits {
		q.NowMillis = complete.NowMillis
		if c := n.w.o.TxnRules.BeginNextTxn(n.image, uint64(n.applied)+1, complete, q); c != nil {
			commands = append(commands, c)
		}
	}
	n.propose(commands, func(errs []error, _ error) {
		if len(errs) > 1 && errs[1] == nil {
			n.w.pipelinedTxns++
		}
	})
}

// offerNext passes a request to add partitions, which has to wait for the previous transaction, to
// the coordinator. The coordinator proposes it together with that transaction's completion.
func (n txnDriver) offerNext(id string, q txn.AddPartitionsRequest) {
	to := n.raftLeader
	if to == nil {
		return
	}
	n.call(to, func(func(func())) {
		t, _ := to.image.Txn(id)
		if d, _ := n.w.o.TxnRules.AddPartitions(t, q); d.Wait && to.controller != nil {
			to.controller.following[t] = q
		}
	})
}

// call runs do on another broker, and passes it a function to respond with. Either message may be
// lost.
func (n txnDriver) call(to *node, do func(reply func(func()))) {
	runID := n.runID
	n.w.net.request(n.conn(to, toControl), func() {
		to.deliver(func() {
			do(func(respond func()) {
				n.w.net.send(to.conn(n.node, toControl), func() {
					if n.runID == runID {
						n.deliver(respond)
					}
				})
			})
		})
	})
}
