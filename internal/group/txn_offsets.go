package group

import (
	"maps"
	"slices"
)

// Transactional offsets are ordinary offset records in a batch with the producer's id. A COMMIT
// marker in the group's partition applies them, and an ABORT marker discards them (KIP-98). Until
// then they are pending, and clients that require stable offsets must retry (KIP-447).
//
// If two records are for the same partition, the later one in the log wins, regardless of when its
// marker arrives. That is also the record that compaction keeps.

// TxnCommitRequest is a TxnOffsetCommit request (key 28).
type TxnCommitRequest struct {
	Producer   Producer
	MemberID   string
	InstanceID string
	Generation int32 // -1, with neither id, from a client before KIP-447
	Offsets    []OffsetToCommit
	Committer  uint32 // see Offset
}

func (*TxnCommitRequest) isRequest() {}

// Producer is a transactional producer: its id and epoch.
type Producer struct {
	ID    int64
	Epoch int16
}

// pendingTxnOffsets holds the offsets of open transactions.
type pendingTxnOffsets struct {
	byProducer   map[int64][]pendingRecord
	unstable     map[TopicPartition]int    // number of pending or in-flight records
	seq          uint64                    // numbers offset records in the order of the log
	effectiveSeq map[TopicPartition]uint64 // per unstable partition, the seq of the effective record
}

type pendingRecord struct {
	*OffsetRecord
	seq uint64
}

// initMaps allocates the maps on first use. Most groups never need them.
func (p *pendingTxnOffsets) initMaps() {
	if p.unstable == nil {
		p.byProducer = map[int64][]pendingRecord{}
		p.unstable, p.effectiveSeq = map[TopicPartition]int{}, map[TopicPartition]uint64{}
	}
}

// supersede notes a non-transactional commit, which overrides the earlier commits of open
// transactions for the same partition.
func (p *pendingTxnOffsets) supersede(tp TopicPartition) {
	if p.unstable[tp] > 0 {
		p.seq++
		p.effectiveSeq[tp] = p.seq
	}
}

// countUnstable adds n, which is 1 or -1, to each partition's count of offsets in open
// transactions.
func (p *pendingTxnOffsets) countUnstable(tps []TopicPartition, n int) {
	p.initMaps()
	for _, tp := range tps {
		if p.unstable[tp] += n; p.unstable[tp] <= 0 {
			delete(p.unstable, tp)
			delete(p.effectiveSeq, tp)
		}
	}
}

// txnCommit handles a TxnOffsetCommit request.
func (g *Group) txnCommit(s *step, r *TxnCommitRequest) error {
	if len(g.id) > maxString {
		return ErrInvalidGroupID
	}
	commit := &CommitRequest{
		MemberID: r.MemberID, Generation: r.Generation, Offsets: r.Offsets, Retention: -1, Committer: r.Committer,
	}
	if err := g.rejectPreResetCommit(s.now, commit, g.mayCommitInTxn(s, r)); err != nil {
		return err
	}
	if s.now.Mono < g.reset.holdUntil && g.txnOffsets.byProducer[r.Producer.ID] == nil {
		return ErrResetInProgress
	}
	if r.Generation < 0 && g.MemberCount() > 0 {
		commit.origin = OriginAnonymousTxn
	}
	f, rs := g.commitRecords(s, commit)
	if len(rs) == 0 {
		s.out.Replies = append(s.out.Replies, f.held...)
		return nil
	}
	f.txn = true
	g.txnOffsets.countUnstable(f.offsets, 1)
	g.write(s, f, rs...)
	s.out.Producer = &r.Producer
	return nil
}

// mayCommitInTxn fences members of old generations, if the client identifies itself. Their partitions may belong to another
// member, which resumes from the last committed offset (KIP-447).
func (g *Group) mayCommitInTxn(s *step, r *TxnCommitRequest) error {
	if g.runner.members != nil {
		return g.runner.mayCommitInTxn(r)
	}
	if r.Generation < 0 && (g.classic.state == Empty || r.MemberID == "" && r.InstanceID == "") {
		return nil
	}
	if !g.exists() && len(g.txnOffsets.byProducer) == 0 {
		return ErrGenerationWithoutGroup
	}
	m, err := g.classic.checkGeneration(r.MemberID, r.InstanceID, r.Generation)
	if err != nil {
		return err
	}
	g.classic.renewSession(m, s.now)
	return nil
}

// ApplyTxn applies a replicated record of an open transaction. The offset stays pending until EndTxn.
func (g *Group) ApplyTxn(producer int64, r Record) {
	if o, ok := r.(*OffsetRecord); ok {
		g.loggedActivity.replay(r)
		g.txnOffsets.initMaps()
		g.txnOffsets.seq++
		g.txnOffsets.byProducer[producer] = append(g.txnOffsets.byProducer[producer], pendingRecord{o, g.txnOffsets.seq})
		g.txnOffsets.countUnstable([]TopicPartition{{o.Topic, o.Partition}}, 1)
	}
}

// EndTxn handles a replicated marker: it applies or discards the producer's pending offsets.
func (g *Group) EndTxn(producer int64, commit bool) {
	for _, r := range g.txnOffsets.byProducer[producer] {
		tp := TopicPartition{r.Topic, r.Partition}
		if commit && r.seq > g.txnOffsets.effectiveSeq[tp] {
			g.committed.set(tp, r.Offset)
			g.txnOffsets.effectiveSeq[tp] = r.seq
		}
		g.txnOffsets.countUnstable([]TopicPartition{tp}, -1)
	}
	delete(g.txnOffsets.byProducer, producer)
	g.tracked.stale = g.tracked.stale || !commit
}

// ProducersWithPendingOffsets lists the producers whose open transaction has pending offsets in the
// group.
func (g *Group) ProducersWithPendingOffsets() []int64 {
	return slices.Sorted(maps.Keys(g.txnOffsets.byProducer))
}

// PendingTxnOffsets lists the offsets that open transactions have written.
func (g *Group) PendingTxnOffsets() (all []CommittedOffset) {
	for _, producer := range g.ProducersWithPendingOffsets() {
		for _, r := range g.txnOffsets.byProducer[producer] {
			if r.Offset != nil {
				all = append(all, CommittedOffset{TopicPartition{r.Topic, r.Partition}, *r.Offset})
			}
		}
	}
	return all
}

// HasPendingTxnOffset reports whether an open transaction has a pending offset for the partition.
func (g *Group) HasPendingTxnOffset(topic string, partition int32) bool {
	return g.txnOffsets.unstable[TopicPartition{topic, partition}] > 0
}
