package producer

import (
	"cmp"
	"math"
	"slices"

	"github.com/karstlog/karst/protocol/batch"
)

// dedupeWindow is how many batches of a producer are remembered: as many as an idempotent producer keeps in flight
// (KIP-98, ProducerStateEntry.NUM_BATCHES_TO_RETAIN).
const dedupeWindow = 5

// BatchMetadata describes an appended batch, in enough detail to recognize a retry and respond to
// it.
type BatchMetadata struct {
	FirstSeq, LastSeq int32
	LastOffset        int64
	OffsetDelta       int32 // last offset minus first
	Timestamp         int64 // largest of the batch, ms
}

// FirstOffset returns the batch's base offset.
func (s BatchMetadata) FirstOffset() int64 { return s.LastOffset - int64(s.OffsetDelta) }

// entry is the state of one producer id.
type entry struct {
	id               int64
	epoch            int16
	n                int8 // number of batches in the field window
	former           bool // no write since a metadata recovery; see RecoveryEpochGap
	saved            bool // a snapshot has the time of the producer's last write
	window           [dedupeWindow]BatchMetadata
	coordinatorEpoch int32  // of the last transaction marker, -1 for none
	txnFirst         int64  // first offset of the open transaction, -1 for none
	marker           int64  // offset of the last transaction marker since the log was opened, -1 for none; see TxnGuard
	lastDecision     uint64 // see TxnGuard.LastDecision
	timestamp        int64  // of the last batch or marker, ms, as the snapshot stores it
	offset           int64  // of the last batch or marker; 0 if that is unknown
	lastWrite        int64  // wall clock of the last write, ms; expiry does not trust the client's timestamps
}

func newEntry(id int64, epoch int16) *entry {
	return &entry{id: id, epoch: epoch, coordinatorEpoch: -1, txnFirst: -1, marker: -1, lastDecision: UnknownTxnDecisionID, timestamp: -1}
}

func (p *entry) batches() []BatchMetadata { return p.window[:p.n] }

func (p *entry) last() (BatchMetadata, bool) {
	if p.n == 0 {
		return BatchMetadata{FirstSeq: -1, LastSeq: -1, LastOffset: -1}, false
	}
	return p.window[p.n-1], true
}

func (p *entry) remember(s BatchMetadata) {
	if p.n == dedupeWindow {
		copy(p.window[:], p.window[1:])
		p.n--
	}
	p.window[p.n] = s
	p.n++
}

// State is the producer state of one log. It is derived from the log's batches, so all replicas agree on it. The log's
// append lock guards it.
type State struct {
	byID map[int64]*entry
	Txns *UnstableTxns
	max  int // maximum number of producer ids
	// next is the offset after the last batch that was applied, or -1 if the state was just read
	// from a snapshot. skipped is set once a batch began above next, which means that retention or
	// compaction has removed batches before it.
	next    int64
	skipped bool
	// leaderEpoch is that of the last batch that was applied, or -1 if it is unknown; see IngestEpochGap.
	leaderEpoch int32
	dated       bool // the state was read from a snapshot with write times
}

// NewState returns an empty state that keeps at most maxIDs producers.
func NewState(maxIDs int) *State {
	return &State{Txns: NewUnstableTxns(-1), max: maxIDs, leaderEpoch: -1}
}

func (ps *State) put(p *entry) {
	if ps.byID == nil { // many logs never have a producer
		ps.byID = map[int64]*entry{}
	}
	ps.byID[p.id] = p
}

// CheckBatch decides whether the log accepts b. For a retry of one of the last five batches it
// returns that batch. It rejects b with *EpochError, *TxnStateError, *OpenTxnError or
// *OutOfOrderSequenceError.
//
// Fencing errors take precedence (KAFKA-19690). An unknown id may start at any sequence, because
// its state may have expired (KIP-360).
func (ps *State) CheckBatch(b batch.Batch) (dup BatchMetadata, isDup bool, err error) {
	if b.ProducerID() < 0 {
		return BatchMetadata{}, false, nil
	}
	p := ps.byID[b.ProducerID()]
	if p == nil {
		return BatchMetadata{}, false, nil
	}
	if s, ok := p.findDuplicate(b); ok {
		return s, true, nil
	}
	if p.former {
		return BatchMetadata{}, false, nil
	}
	epoch, first := b.ProducerEpoch(), b.BaseSequence()
	if epoch < p.epoch {
		return BatchMetadata{}, false, &EpochError{p.id, epoch, p.epoch}
	}
	if p.txnFirst >= 0 && !b.Transactional() {
		return BatchMetadata{}, false, &TxnStateError{p.id, "non-transactional batch received while a transaction is open in " +
			"this partition"}
	}
	if p.txnFirst >= 0 && epoch > p.epoch {
		return BatchMetadata{}, false, &OpenTxnError{ProducerID: p.id, Epoch: epoch, OpenEpoch: p.epoch, First: p.txnFirst}
	}
	if first < 0 { // written by a coordinator, whose batches have an epoch but no sequence
		return BatchMetadata{}, false, nil
	}
	last := int32(-1)
	if s, ok := p.last(); ok && epoch == p.epoch {
		last = s.LastSeq
	}
	if first != nextSequence(last) {
		return BatchMetadata{}, false, &OutOfOrderSequenceError{p.id, epoch, first, last}
	}
	return BatchMetadata{}, false, nil
}

// nextSequence returns the sequence number after s. The sequence after 2147483647 is 0.
func nextSequence(s int32) int32 {
	if s == math.MaxInt32 {
		return 0
	}
	return s + 1
}

// ApplyBatch records a data batch that is in the log, with its offsets stamped.
func (ps *State) ApplyBatch(b batch.Batch, nowMs int64) {
	ps.noteOffsets(b.BaseOffset(), b.LastOffset())
	ps.noteLeaderEpoch(b.LeaderEpoch())
	id := b.ProducerID()
	if id < 0 {
		return
	}
	ps.resume(b)
	p := ps.getOrCreate(id, b.ProducerEpoch(), nowMs)
	if !b.Transactional() { // snapshots drop this field for producers without transactions, so do the same here
		p.lastDecision = UnknownTxnDecisionID
	}
	if b.BaseSequence() >= 0 {
		// A gap in the sequences means that batches were deleted, and perhaps markers too. That matters
		// only if no marker of this producer has been applied. Retention deletes the oldest batches and
		// compaction keeps the last marker, so a marker that was applied is the right one.
		last, _ := p.last()
		if ps.skipped && p.lastDecision == 0 && p.txnFirst < 0 && b.BaseSequence() != nextSequence(last.LastSeq) {
			p.lastDecision = UnknownTxnDecisionID
		}
		p.remember(BatchMetadata{
			FirstSeq: b.BaseSequence(), LastSeq: b.LastSequence(),
			LastOffset: b.LastOffset(), OffsetDelta: b.LastOffsetDelta(), Timestamp: b.MaxTimestamp(),
		})
	}
	p.timestamp, p.lastWrite, p.offset = b.MaxTimestamp(), nowMs, b.LastOffset()
	if b.Transactional() && p.txnFirst < 0 {
		p.txnFirst = b.BaseOffset()
		ps.Txns.begin(openTxn{p.txnFirst, id})
	}
}

// noteOffsets records the offsets of an applied batch, and notices a gap before it.
func (ps *State) noteOffsets(first, last int64) {
	ps.skipped = ps.skipped || ps.next >= 0 && first > ps.next
	ps.next = last + 1
}

// getOrCreate returns or creates a producer's entry. A newer epoch clears its batches.
func (ps *State) getOrCreate(id int64, epoch int16, nowMs int64) *entry {
	p := ps.current(id)
	if p == nil {
		ps.evict()
		p = newEntry(id, epoch)
		p.lastWrite, p.lastDecision = nowMs, 0
		ps.put(p)
	}
	p.saved = false
	if epoch > p.epoch {
		p.epoch, p.n, p.lastDecision = epoch, 0, 0
	}
	return p
}

// evict removes the least recently used tenth of the producers when the limit of ids is reached.
func (ps *State) evict() {
	if len(ps.byID) < ps.max {
		return
	}
	idle := make([]*entry, 0, len(ps.byID))
	for _, p := range ps.byID {
		if p.txnFirst < 0 {
			idle = append(idle, p)
		}
	}
	slices.SortFunc(idle, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(a.lastWrite, b.lastWrite), cmp.Compare(a.id, b.id))
	})
	for _, p := range idle[:min(len(idle), 1+ps.max/10)] {
		delete(ps.byID, p.id)
	}
}

// sorted returns all producers ordered by id, which is the order in snapshots and in the result of
// DescribeProducers.
func (ps *State) sorted() []*entry {
	all := make([]*entry, 0, len(ps.byID))
	for _, p := range ps.byID {
		all = append(all, p)
	}
	slices.SortFunc(all, func(a, b *entry) int { return cmp.Compare(a.id, b.id) })
	return all
}

// restoreOpenTxns fills the list of open transactions from the producers, after they were read from a snapshot.
func (ps *State) restoreOpenTxns() {
	for _, p := range ps.sorted() {
		if p.txnFirst >= 0 {
			ps.Txns.begin(openTxn{p.txnFirst, p.id})
		}
	}
}

// Info describes a producer for DescribeProducers.
type Info struct {
	ID               int64
	Epoch            int16
	LastSequence     int32 // -1 when no batch is remembered
	LastTimestamp    int64 // ms
	CoordinatorEpoch int32 // -1 if the producer never ended a transaction in this log
	TxnFirst         int64 // first offset of the producer's open transaction, -1 for none
}

// Len is the number of producers.
func (ps *State) Len() int { return len(ps.byID) }

// DescribeProducers describes all producers, ordered by id.
func (ps *State) DescribeProducers() []Info {
	var infos []Info
	for _, p := range ps.sorted() {
		last, _ := p.last()
		infos = append(infos, Info{p.id, p.epoch, last.LastSeq, p.timestamp, p.coordinatorEpoch, p.txnFirst})
	}
	return infos
}

// RecentBatches returns the remembered batches of a producer, oldest first. The slice is valid until the state changes.
func (ps *State) RecentBatches(producerID int64) []BatchMetadata {
	if p := ps.byID[producerID]; p != nil {
		return p.batches()
	}
	return nil
}

// LastBatch identifies the batch that compaction must keep to preserve a producer's state (KAFKA-5490): the one that ends
// at Offset or, if that is -1, a marker of Epoch.
type LastBatch struct {
	Offset int64
	Epoch  int16
}

// LastBatches returns the last batch of each producer, by id.
func (ps *State) LastBatches() map[int64]LastBatch {
	all := make(map[int64]LastBatch, len(ps.byID))
	for id, p := range ps.byID {
		last, _ := p.last()
		all[id] = LastBatch{last.LastOffset, p.epoch}
	}
	return all
}
