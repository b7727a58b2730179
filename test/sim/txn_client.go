package sim

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/txn"
)

// txnProducer is one process with a transactional id. It writes a few batches, one at a time, and
// commits or aborts. Occasionally it exceeds its timeout, crashes, or is replaced while it is still
// running.
type txnProducer struct {
	*client
	id       string
	bumps    bool // bumps the producer epoch with each transaction (KIP-890); librdkafka does not
	interval time.Duration

	coordinator *node
	producer    txn.Producer
	sequences   map[part]int32
	open        *transaction // the newest
	replaced    bool         // another process has taken the id
}

// transaction is a transaction from its producer's point of view.
type transaction struct {
	by        *txnProducer
	number    int
	producer  txn.Producer
	parts     []part
	committed bool   // according to the metadata log
	decidedAt uint64 // the index of that entry
}

func (x *transaction) String() string {
	if x == nil {
		return "no transaction"
	}
	return fmt.Sprintf("transaction %d (%s, producer %v, bumps %v, committed %v)",
		x.number, x.by.id, x.producer, x.by.bumps, x.committed)
}

// superseded reports whether the producer has begun another transaction in the same epoch. As in
// Kafka, the old protocol would treat a late request as a part of that transaction, so the
// simulated network drops the request.
func (x *transaction) superseded() bool {
	return !x.by.bumps && x.by.open != x && x.by.open.producer == x.producer
}

const txnTimeout = 1500 * time.Millisecond

var noProducer = txn.Producer{ID: -1, Epoch: -1}

func (w *World) startTxnProducer(id string, bumps bool) {
	p := &txnProducer{
		client: newClient(w), id: id, bumps: bumps, producer: noProducer,
		interval: w.between(10*time.Millisecond, 100*time.Millisecond),
	}
	p.init()
}

// next runs a step after a random delay, until the world stops its producers.
func (p *txnProducer) next(step func()) {
	p.w.after(p.w.between(0, p.interval), func() {
		if !p.w.stopping {
			step()
		}
	})
}

// callCoordinator retries a request to the coordinator until the response is final.
func (p *txnProducer) callCoordinator(rule txnTransition, done func(txn.Producer, error)) {
	if p.coordinator == nil {
		p.coordinator = p.w.nodes[p.w.rng.IntN(len(p.w.nodes))]
	}
	n := p.coordinator
	again := func() {
		p.coordinator = nil
		p.next(func() { p.callCoordinator(rule, done) })
	}
	p.request(n, 500*time.Millisecond, func(reply func(func())) {
		n.txns().coordinate(p.id, rule, func(next txn.Producer, err error) {
			reply(func() {
				if retriable(err) {
					again()
				} else {
					done(next, err)
				}
			})
		})
	}, again)
}

func retriable(err error) bool {
	final := errors.Is(err, txn.ErrFenced) || errors.Is(err, txn.ErrUnknownProducer) ||
		errors.Is(err, txn.ErrInvalidState) || errors.Is(err, txn.ErrNotInTxn) ||
		errors.As(err, new(*producer.OutOfOrderSequenceError)) || errors.As(err, new(*producer.EpochError))
	return err != nil && !final
}

// init asks for a new epoch, which aborts what is open (KIP-360).
func (p *txnProducer) init() {
	q := txn.InitProducerIDRequest{ID: p.id, TimeoutMillis: int32(txnTimeout.Milliseconds()), Producer: p.producer}
	p.callCoordinator(func(t *metadata.Txn, fresh, now int64) (txn.Decision, error) {
		q.FreshID, q.NowMillis = fresh, now
		return p.w.o.TxnRules.InitProducerID(t, q)
	}, func(next txn.Producer, err error) {
		if err != nil {
			p.replace()
			return
		}
		p.use(next)
	})
}

// replace starts the next process with this id, once.
func (p *txnProducer) replace() {
	if !p.replaced {
		p.replaced = true
		p.next(func() { p.w.startTxnProducer(p.id, p.bumps) })
	}
}

func (p *txnProducer) use(next txn.Producer) {
	if next != p.producer {
		p.producer, p.sequences = next, map[part]int32{}
	}
	p.next(p.begin)
}

func (p *txnProducer) begin() {
	p.w.txnCount++
	p.open = &transaction{by: p, number: p.w.txnCount, producer: p.producer}
	p.write()
}

// step chooses what follows a batch.
func (p *txnProducer) step() {
	switch n := p.w.rng.IntN(100); {
	case n < 45:
		p.write()
	case n < 75:
		p.end(true)
	case n < 96:
		p.end(false)
	case n < 97:
		p.w.after(p.w.between(txnTimeout/2, txnTimeout*3/2), func() { p.next(p.step) })
	case n < 98:
		p.replace()
	default:
		p.replace()
		p.next(p.step)
	}
}

// write sends a batch to some partition, which the old protocol adds to the transaction first.
func (p *txnProducer) write() {
	x, to := p.open, p.w.parts[p.w.rng.IntN(len(p.w.parts))]
	if !p.w.exists(to) {
		p.next(p.write)
		return
	}
	if p.bumps || slices.Contains(x.parts, to) {
		p.send(to, p.newWrites(to), p.w.now)
		return
	}
	p.callCoordinator(x.adding(to), func(_ txn.Producer, err error) {
		if err != nil {
			p.init()
			return
		}
		x.parts = append(x.parts, to)
		if p.w.chance(0.05) { // a partition with a marker and no records
			p.next(p.step)
			return
		}
		p.send(to, p.newWrites(to), p.w.now)
	})
}

func (x *transaction) addition(to part) txn.AddPartitionsRequest {
	q := txn.AddPartitionsRequest{Producer: x.producer, Partitions: []metadata.TxnPartition{to.inTxn()}}
	if x.by.bumps {
		q.Version = 2
	}
	return q
}

// adding returns the state transition that adds a partition to the transaction.
func (x *transaction) adding(to part) txnTransition {
	q := x.addition(to)
	return func(t *metadata.Txn, _, now int64) (txn.Decision, error) {
		if x.superseded() {
			return txn.Decision{}, errTimeout
		}
		q.NowMillis = now
		return x.by.w.o.TxnRules.AddPartitions(t, q)
	}
}

func (p *txnProducer) newWrites(to part) []check.Write {
	writes := p.client.newWrites(to, 1+p.w.rng.IntN(2), -1, true)
	for _, x := range writes {
		p.w.transactions[x.Value] = p.open
	}
	return writes
}

// send retries a batch for a while. If it fails, the transaction is aborted.
func (p *txnProducer) send(to part, writes []check.Write, since time.Duration) {
	x := p.open
	onResponse := func(offset int64, err error) {
		switch {
		case err == nil:
			p.w.acked(to, writes, offset, -1)
			p.record(writes, check.OutcomeOK, offset)
			p.sequences[to] += int32(len(writes))
			p.next(p.step)
		case retriable(err) && p.w.now-since < 2*txnTimeout:
			p.refresh(to, func() { p.next(func() { p.send(to, writes, since) }) })
		case p.bumps:
			p.end(false)
		default:
			p.init()
		}
	}
	n, _ := p.leaderOf(to)
	if n == nil {
		onResponse(-1, errNotLeader)
		return
	}
	b := build(batch.BuilderOptions{
		HasProducer: true, Transactional: true,
		ProducerID: x.producer.ID, ProducerEpoch: x.producer.Epoch, BaseSequence: p.sequences[to],
	}, writes, p.w.topicOf(to).Compact)
	p.request(n, 500*time.Millisecond, func(reply func(func())) {
		n.txns().produceInTxn(x, to, b, func(offset int64, err error) { reply(func() { onResponse(offset, err) }) })
	}, func() { onResponse(-1, errTimeout) })
}

// end commits or aborts. The response must agree with the metadata log.
func (p *txnProducer) end(commit bool) {
	w, x := p.w, p.open
	q := txn.EndTxnRequest{Producer: x.producer, Commit: commit, BumpEpoch: p.bumps}
	onResponse := w.chaos.powerLossAfterTxn()
	p.callCoordinator(func(t *metadata.Txn, fresh, now int64) (txn.Decision, error) {
		if x.superseded() {
			return txn.Decision{}, errTimeout
		}
		q.FreshID, q.NowMillis = fresh, now
		d, err := w.o.TxnRules.EndTxn(t, q)
		if c, ok := d.Command.(metadata.PrepareTxn); ok && c.Commit {
			w.commits[c] = x
		}
		return d, err
	}, func(next txn.Producer, err error) {
		w.newestImage() // updates the transaction outcomes
		onResponse()
		w.logf("end of %s: %v", x, err)
		switch {
		case err != nil:
			p.init()
		case x.committed != commit:
			w.fail("the producer was told the opposite outcome of %s", x)
		default:
			if commit {
				w.commitCount++
			}
			p.use(next)
		}
	})
}

// noteDecision learns from an applied command that a transaction is committed.
func (w *World) noteDecision(c metadata.Command, index uint64) {
	if c, ok := c.(metadata.PrepareTxn); ok && w.commits[c] != nil {
		w.commits[c].committed, w.commits[c].decidedAt = true, index
	}
}

func (p part) inTxn() metadata.TxnPartition {
	return metadata.TxnPartition{Topic: p.topic, Partition: p.index}
}
