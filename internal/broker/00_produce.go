package broker

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/schema/registry/validation"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/errorstats"
	"github.com/karstlog/karst/storage/producer"
)

// Produce, key 0, versions 0-13. The handler appends before it returns, so the requests of a
// connection are appended in order. With acks=all, it responds when the high watermark has passed
// the records, or with REQUEST_TIMED_OUT and the base offset.
// v0-v2 message sets of magic 0 and 1, stored as batches
// v3 exactly one batch, transactional id (KIP-98)
// v5 log start offset
// v7 zstd (KIP-110)
// v8 record errors (KIP-467)
// v10 leader hints (KIP-951)
// v11 TRANSACTION_ABORTABLE (KIP-890)
// v12 the first write adds a partition to the transaction
// v13 topic ids (KIP-516)

// firstBatchVersion is the first version that carries record batches instead of message sets (KIP-98).
const firstBatchVersion = 3

// produceAPI handles Produce requests.
type produceAPI struct {
	set     *replica.Set
	wall    func() time.Time
	hint    leaderHint
	metrics *metrics
	txns    txnVerifier
	authz   *Authorizer
	schemas validation.Registry
	pool    *sync.Pool
	slow    atomic.Int32 // goroutines that work on slow requests
}

func (h *produceAPI) apis() []protocol.API {
	return []protocol.API{protocol.NewProduceAPI(0, 13, h.produce)}
}

func (h *produceAPI) produce(c *protocol.Call, r *protocol.ProduceRequest) {
	if len(r.Topics) == 0 && (r.Acks == 0 || c.Version() < firstBatchVersion) {
		c.CloseWithError(errEmptyProduce) // such a request is more likely garbage than a client's
		return
	}
	p := h.pool.Get().(*produce)
	p.call, p.api = c, h
	p.prepareResponse(r)
	p.resp.TxnID = r.TransactionalID
	if r.HasTransactionalID {
		p.denied = p.checkTxnID(r)
		p.verifyTxns(r)
	}
	p.appendAllPartitions(r)
	switch {
	case r.Acks == 0:
		p.endWithoutReply()
	case len(p.waits) == 0:
		p.reply()
	default:
		timeout := r.Timeout
		c.ReleaseRequest()
		c.ChargeMemory(resultBytes * cap(p.all))
		p.awaitReplication(timeout)
	}
}

// produce is a Produce request in flight. It returns to the pool once the response has been sent
// and its timer can no longer fire.
type produce struct {
	api  *produceAPI
	call *protocol.Call
	resp protocol.ProduceResponse
	all  []protocol.ProducePartitionResult // backing array of the partitions in resp

	access topicAccess
	denied error // the caller may not use the transactional id

	rules     batch.ValidationRules
	rebuilt   memory.Reservation // memory for a recompressed or converted batch until it is stored
	opts      replica.AppendOptions
	seen      map[*replica.Partition]struct{} // only in requests for several partitions
	wakes     replica.DeferredFollowerWakeups // followers to be woken when all partitions are appended
	firstErr  error                           // with acks=0, the reason to close the connection
	txnChecks []txnCheck                      // partitions whose transaction needed verification

	nextWait atomic.Int32   // index of the next entry of waits to append
	helpers  sync.WaitGroup // see produce_parallel.go

	waits   []produceWait // the writable partitions; after the appends, the uncommitted ones
	waiting atomic.Int32  // pending waits, plus one during their registration
	timer   *time.Timer
	expired atomic.Bool // the timer has fired
}

// produceWait tracks one partition of a request, from the append until its records are committed.
type produceWait struct {
	replica.CommitWait
	produce      *produce
	partition    *replica.Partition
	records      []byte // the request's records, held until the append
	result       *protocol.ProducePartitionResult
	count, bytes int32 // of the batch that was appended
	err          error // the result of the append or of the wait
}

func newProduce() any { return &produce{seen: map[*replica.Partition]struct{}{}} }

// maxPooledResults bounds the partition results that a pooled request retains.
const maxPooledResults = 4096

// resultBytes is about the memory that one partition takes while its request waits.
const resultBytes = 256

// prepareResponse resets p for a new request. It allocates the whole response up front, so that
// pointers into it stay valid.
func (p *produce) prepareResponse(r *protocol.ProduceRequest) {
	n := 0
	for i := range r.Topics {
		n += len(r.Topics[i].Partitions)
	}
	p.resp.Topics = p.resp.Topics[:0]
	p.resp.Endpoints = p.resp.Endpoints[:0]
	p.all = resize(p.all, n)
	p.firstErr, p.denied = nil, nil
	p.access = topicAccess{authz: p.api.authz, set: p.api.set, op: acl.Write}
	p.opts = replica.AppendOptions{
		Acks: r.Acks, Now: p.api.wall(), Deadline: p.call.ReceivedAt().Add(r.Timeout), Wakes: &p.wakes,
	}
}

// appendAllPartitions appends the records of all partitions. It leaves in p.waits the partitions
// that the response must wait for.
func (p *produce) appendAllPartitions(r *protocol.ProduceRequest) {
	p.findPartitions(r)
	p.appendInParallel(r)
	left, appended := p.waits[:0], 0
	for i := range p.waits {
		appended += int(p.waits[i].bytes)
		if w := &p.waits[i]; w.err != nil {
			p.setPartitionError(w.err, w.partition, w.result)
		} else if w.End > 0 {
			left = append(left, *w)
		} else {
			p.countWrite(w)
		}
	}
	p.call.CountProduced(appended)
	clear(p.waits[len(left):])
	p.waits = left
}

// findPartitions lays out the response, and lists in p.waits the partitions that may be written.
func (p *produce) findPartitions(r *protocol.ProduceRequest) {
	rest := p.all
	several := len(rest) > 1
	for i := range r.Topics {
		t := &r.Topics[i]
		results := rest[:len(t.Partitions):len(t.Partitions)]
		rest = rest[len(t.Partitions):]
		for j := range t.Partitions {
			in, out := &t.Partitions[j], &results[j]
			*out = protocol.ProducePartitionResult{Index: in.Index, BaseOffset: -1, LogAppendTime: -1, LogStart: -1}
			part, err := p.writablePartition(t, in.Index)
			if err == nil && several {
				err = p.checkDuplicate(part)
			}
			if err != nil {
				p.setPartitionError(err, part, out)
				continue
			}
			p.waits = append(p.waits, produceWait{produce: p, partition: part, records: in.Records, result: out})
		}
		p.resp.Topics = append(p.resp.Topics, protocol.ProduceTopicResult{Name: t.Name, ID: t.ID, Partitions: results})
	}
	if several {
		clear(p.seen)
	}
}

// appendPartition validates and stores the records of one partition. With acks=all it sets w.End
// unless they are already committed.
func (p *produce) appendPartition(r *protocol.ProduceRequest, w *produceWait) error {
	admitted, err := p.validateRecords(r, w.partition, w.records)
	w.records = nil
	if err != nil {
		return err
	}
	if admitted.Batch == nil { // an empty message set of an old client
		return nil
	}
	p.opts.Records = admitted.Records
	a, err := p.storeBatch(r, w.partition, admitted.Batch)
	p.rebuilt.Release()
	if err != nil {
		return err
	}
	w.result.BaseOffset, w.result.LogAppendTime, w.result.LogStart = a.First, a.AppendTime, a.LogStart
	w.count, w.bytes = int32(a.Last-a.First+1), int32(len(admitted.Batch))
	if r.Acks == -1 && !a.Committed {
		w.End, w.Epoch = a.Last+1, a.Epoch
	}
	return nil
}

// storeBatch appends a batch. If its transaction changed since the verification, it verifies again
// and retries.
func (p *produce) storeBatch(
	r *protocol.ProduceRequest, part *replica.Partition, b batch.Batch,
) (replica.AppendResult, error) {
	if !b.Transactional() {
		return part.Append(b, p.opts)
	}
	for tries := 1; ; tries++ {
		guard, err := p.txnGuardOf(part)
		if err != nil {
			return replica.AppendResult{}, err
		}
		o := p.opts
		o.Guard = guard
		a, err := part.Append(b, o)
		if !errors.As(err, new(*producer.TxnChangedError)) || tries == maxTxnChecks {
			return a, err
		}
		p.reverifyTxn(r, part, producerOf(b))
	}
}

// endWithoutReply completes a request with acks=0. On an error it closes the connection, which makes the client refresh its
// metadata.
func (p *produce) endWithoutReply() {
	if p.firstErr != nil {
		p.call.CloseWithProduceError(&p.resp, p.firstErr)
	} else {
		p.call.NoReply()
	}
	p.recycle()
}

// countWrite records a successful batch in the topic's producer statistics.
func (p *produce) countWrite(w *produceWait) {
	p.call.CountWrite(errorstats.ProducedBatch{
		At: p.opts.Now, Topic: w.partition.TopicID(), Partition: w.partition.Index(),
		Records: int64(w.count), Bytes: int64(w.bytes), Acks: p.opts.Acks,
	})
}

// reply adds the results of the waits to the response and sends it.
func (p *produce) reply() {
	for i := range p.waits {
		if w := &p.waits[i]; w.err != nil {
			base := w.result.BaseOffset
			p.setPartitionError(w.err, w.partition, w.result)
			if !appendedDespiteError(w.err) {
				base = -1
			}
			w.result.BaseOffset = base
		} else {
			p.countWrite(w)
		}
	}
	p.call.ReplyProduce(&p.resp)
	// A timer that has fired may still use p. In that case p is not reused, and is left to the
	// garbage collector.
	if p.timer == nil || len(p.waits) == 0 || p.timer.Stop() {
		p.recycle()
	}
}

// appendedDespiteError reports whether the records are in the log although acks=all failed.
func appendedDespiteError(err error) bool {
	return errors.Is(err, errTimedOut) || codeOf(err) == codeShrunkAfterAppend
}

func (p *produce) recycle() {
	if cap(p.all) > maxPooledResults {
		return
	}
	clear(p.all)
	clear(p.resp.Topics)
	clear(p.waits)
	p.waits = p.waits[:0]
	p.txnChecks = slices.Delete(p.txnChecks, 0, len(p.txnChecks))
	pool := p.api.pool
	p.call, p.api, p.firstErr = nil, nil, nil
	p.rules = batch.ValidationRules{}
	pool.Put(p)
}

// awaitReplication responds to a request with acks=all once all of its partitions are committed, or
// it times out.
func (p *produce) awaitReplication(timeout time.Duration) {
	p.waiting.Store(int32(len(p.waits)) + 1)
	p.expired.Store(false)
	if p.timer == nil {
		p.timer = time.AfterFunc(max(timeout, 0), p.onTimeout)
	} else {
		p.timer.Reset(max(timeout, 0))
	}
	for i := range p.waits {
		w := &p.waits[i]
		w.Done, w.FailOnExpiredLeadership = w, true
		w.partition.AwaitCommit(&w.CommitWait)
	}
	if p.expired.Load() { // the timeout passed while the waits were being registered
		p.cancelWaits()
	}
	p.countCompletedWait()
}

func (p *produce) onTimeout() {
	p.expired.Store(true)
	p.cancelWaits()
}

func (p *produce) cancelWaits() {
	waits := p.waits
	for i := range waits {
		if w := &waits[i]; w.partition.CancelCommitWait(&w.CommitWait) {
			w.err = errTimedOut
			p.countCompletedWait()
		}
	}
}

// Committed is called when the wait for one partition's records to be replicated has ended.
func (w *produceWait) Committed(_ *replica.CommitWait, err error) {
	w.err = err
	w.produce.countCompletedWait()
}

// countCompletedWait counts one partition whose wait for replication has ended. When no partition
// is waiting any more, it sends the response.
func (p *produce) countCompletedWait() {
	if p.waiting.Add(-1) == 0 {
		p.reply()
	}
}
