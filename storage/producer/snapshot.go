package producer

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// A .snapshot file is the producer state at the offset in its name (Kafka:
// ProducerStateManager.writeSnapshot):
//
//	version int16 = 1, crc uint32 (CRC-32C of all that follows), count int32, then per producer 46 bytes:
//	producerId int64, epoch int16, lastSequence int32, lastOffset int64, offsetDelta int32, timestamp int64,
//	coordinatorEpoch int32, currentTxnFirstOffset int64
//
// That is one batch per producer, so a retry of an older batch would be rejected after a restart.
// Karst therefore appends a block that Kafka does not read: "KARST", version int8 = 1, then for
// each producer in the same order: count int8 (0 to 4) and that many earlier batches, oldest first:
// lastSequence int32, lastOffset int64, offsetDelta int32, timestamp int64.
//
// If any producer's TxnGuard.LastDecision may be needed, a second block follows: "ENDED", then that
// value for each producer, as a uint64.
//
// The next block is "EPOCH", then the leader epoch of the last batch as an int32, if that is known.
//
// A log's own snapshots continue with "WROTE", then UnstableTxns.ProducersDroppedBelow, and the
// time and the offset of each producer's last write, all as int64.
//
// If there are former producers, the last block is "FORMER", then the id of each as an int64.
const (
	snapshotVersion   = 1
	snapshotHeader    = 2 + 4 + 4
	snapshotEntrySize = 46
	earlierMagic      = "KARST"
	earlierVersion    = 1
	earlierEntrySize  = 24
	endedMagic        = "ENDED"
	leaderEpochMagic  = "EPOCH"
	wroteMagic        = "WROTE"
	formerMagic       = "FORMER"
)

// EncodeSnapshot returns the content of a .snapshot file without the producers' write times, which
// differ between replicas.
func EncodeSnapshot(ps *State) []byte { return encodeSnapshot(ps, false) }

// EncodeSnapshotWithTimes returns the content of a .snapshot file with the producers' write times,
// which then count as saved.
func EncodeSnapshotWithTimes(ps *State) []byte { return encodeSnapshot(ps, true) }

func encodeSnapshot(ps *State, dated bool) []byte {
	all := ps.sorted()
	be := binary.BigEndian
	p := make([]byte, 6, snapshotHeader+len(all)*(snapshotEntrySize+1+2*earlierEntrySize)+8)
	be.PutUint16(p, snapshotVersion)
	p = be.AppendUint32(p, uint32(len(all)))
	for _, e := range all {
		last, _ := e.last()
		p = be.AppendUint64(p, uint64(e.id))
		p = be.AppendUint16(p, uint16(e.epoch))
		p = appendBatchEntry(p, last, e.timestamp)
		p = be.AppendUint32(p, uint32(e.coordinatorEpoch))
		p = be.AppendUint64(p, uint64(e.txnFirst))
	}
	p = append(p, earlierMagic...)
	p = append(p, earlierVersion)
	for _, e := range all {
		earlier := e.window[:max(0, e.n-1)]
		p = append(p, byte(len(earlier)))
		for _, s := range earlier {
			p = appendBatchEntry(p, s, s.Timestamp)
		}
	}
	if slices.ContainsFunc(all, (*entry).needsDecisionBlock) {
		p = append(p, endedMagic...)
		for _, e := range all {
			p = be.AppendUint64(p, e.lastDecision)
		}
	}
	if ps.leaderEpoch >= 0 {
		p = be.AppendUint32(append(p, leaderEpochMagic...), uint32(ps.leaderEpoch))
	}
	if dated {
		p = be.AppendUint64(append(p, wroteMagic...), uint64(ps.Txns.ProducersDroppedBelow()))
		for _, e := range all {
			p, e.saved = be.AppendUint64(be.AppendUint64(p, uint64(e.lastWrite)), uint64(e.offset)), true
		}
	}
	if former := slices.DeleteFunc(all, func(e *entry) bool { return !e.former }); len(former) > 0 {
		p = append(p, formerMagic...)
		for _, e := range former {
			p = be.AppendUint64(p, uint64(e.id))
		}
	}
	be.PutUint32(p[2:], files.Checksum(p[6:]))
	return p
}

// needsDecisionBlock reports whether a snapshot must store the id of the producer's last commit or
// abort decision (p.lastDecision). It must if the producer uses transactions and the id is known. A
// snapshot without that block implies UnknownTxnDecisionID.
func (p *entry) needsDecisionBlock() bool {
	return p.lastDecision != UnknownTxnDecisionID && (p.txnFirst >= 0 || p.coordinatorEpoch >= 0)
}

func appendBatchEntry(p []byte, s BatchMetadata, timestamp int64) []byte {
	p = binary.BigEndian.AppendUint32(p, uint32(s.LastSeq))
	p = binary.BigEndian.AppendUint64(p, uint64(s.LastOffset))
	p = binary.BigEndian.AppendUint32(p, uint32(s.OffsetDelta))
	return binary.BigEndian.AppendUint64(p, uint64(timestamp))
}

// DecodeSnapshot reads a .snapshot file. earlier is false when the block with the earlier batches
// is missing, as in a file that Apache Kafka wrote. ok is false when the file is corrupt.
func DecodeSnapshot(p []byte, maxIDs int) (ps *State, earlier, ok bool) {
	be := binary.BigEndian
	if len(p) < snapshotHeader || be.Uint16(p) != snapshotVersion || be.Uint32(p[2:]) != files.Checksum(p[6:]) {
		return nil, false, false
	}
	n := int(be.Uint32(p[6:]))
	p = p[snapshotHeader:]
	if n < 0 || n > len(p)/snapshotEntrySize {
		return nil, false, false
	}
	ps = NewState(maxIDs)
	ps.next = -1
	order := make([]*entry, n)
	for i := range order {
		e := decodeProducer(p[i*snapshotEntrySize:])
		if ps.byID[e.id] != nil {
			return nil, false, false
		}
		order[i] = e
		ps.put(e)
	}
	ps.restoreOpenTxns()
	if p, earlier = decodeEarlierBatches(p[n*snapshotEntrySize:], order); earlier {
		ps.leaderEpoch, p = decodeLeaderEpoch(decodeTxnDecisions(p, order))
		ps.decodeFormer(ps.decodeWriteTimes(p, order))
	}
	return ps, earlier, true
}

func decodeTxnDecisions(p []byte, order []*entry) (rest []byte) {
	block, ok := bytes.CutPrefix(p, []byte(endedMagic))
	if !ok || len(block) < 8*len(order) {
		return p
	}
	for i, e := range order {
		e.lastDecision = binary.BigEndian.Uint64(block[8*i:])
	}
	return block[8*len(order):]
}

func decodeLeaderEpoch(p []byte) (epoch int32, rest []byte) {
	if block, ok := bytes.CutPrefix(p, []byte(leaderEpochMagic)); ok && len(block) >= 4 {
		return int32(binary.BigEndian.Uint32(block)), block[4:]
	}
	return -1, p
}

func (ps *State) decodeWriteTimes(p []byte, order []*entry) (rest []byte) {
	rest, ok := bytes.CutPrefix(p, []byte(wroteMagic))
	if !ok || len(rest) < 8+16*len(order) {
		return p
	}
	next := func() (n int64) {
		n, rest = int64(binary.BigEndian.Uint64(rest)), rest[8:]
		return n
	}
	ps.Txns.droppedBelow.Store(next())
	for _, e := range order {
		e.lastWrite, e.offset, e.saved = next(), next(), true
	}
	ps.dated = true
	return rest
}

func (ps *State) decodeFormer(p []byte) {
	for block, ok := bytes.CutPrefix(p, []byte(formerMagic)); ok && len(block) >= 8; block = block[8:] {
		if e := ps.byID[int64(binary.BigEndian.Uint64(block))]; e != nil {
			e.former = e.txnFirst < 0
		}
	}
}

func decodeProducer(p []byte) *entry {
	be := binary.BigEndian
	e := newEntry(int64(be.Uint64(p)), int16(be.Uint16(p[8:])))
	if s := decodeBatchEntry(p[10:]); s.LastSeq >= 0 {
		e.remember(s)
		e.offset = s.LastOffset
	}
	e.timestamp = int64(be.Uint64(p[26:]))
	e.coordinatorEpoch = int32(be.Uint32(p[34:]))
	e.txnFirst = max(-1, int64(be.Uint64(p[38:])))
	return e
}

func decodeBatchEntry(p []byte) BatchMetadata {
	be := binary.BigEndian
	s := BatchMetadata{
		LastSeq: int32(be.Uint32(p)), LastOffset: int64(be.Uint64(p[4:])),
		OffsetDelta: int32(be.Uint32(p[12:])), Timestamp: int64(be.Uint64(p[16:])),
	}
	s.FirstSeq = firstSequence(s.LastSeq, s.OffsetDelta)
	return s
}

// firstSequence computes a batch's first sequence from its last sequence and its offset delta.
// Sequences wrap around after the largest int32.
func firstSequence(last, delta int32) int32 {
	if last >= delta {
		return last - delta
	}
	return math.MaxInt32 - (delta - last) + 1
}

func decodeEarlierBatches(p []byte, order []*entry) (rest []byte, ok bool) {
	if len(p) < len(earlierMagic)+1 || string(p[:len(earlierMagic)]) != earlierMagic ||
		p[len(earlierMagic)] != earlierVersion {
		return nil, false
	}
	p = p[len(earlierMagic)+1:]
	for _, e := range order {
		if len(p) == 0 || int(p[0]) >= dedupeWindow || len(p)-1 < int(p[0])*earlierEntrySize {
			return nil, false
		}
		n := int(p[0])
		p = p[1:]
		last, hasLast := e.last()
		e.n = 0
		for i := range n {
			e.remember(decodeBatchEntry(p[i*earlierEntrySize:]))
		}
		if hasLast {
			e.remember(last)
		}
		p = p[n*earlierEntrySize:]
	}
	return p, true
}

// BackfillRecentBatches adds the earlier batches to a state that came from Kafka's snapshot, which
// has one batch per producer. walk visits batch headers up to the snapshot's offset. If it fails,
// the state stays as it is.
func (ps *State) BackfillRecentBatches(walk func(visit func(batch.Batch)) error) {
	if len(ps.byID) == 0 {
		return
	}
	seen := NewState(math.MaxInt)
	err := walk(func(h batch.Batch) {
		if ps.byID[h.ProducerID()] != nil && !h.Control() {
			seen.ApplyBatch(h, 0)
		}
	})
	if err != nil {
		return
	}
	for id, p := range seen.byID {
		known := ps.byID[id]
		last, ok := known.last()
		mine, _ := p.last()
		if ok && p.epoch == known.epoch && mine.LastOffset == last.LastOffset {
			known.window, known.n = p.window, p.n
		}
	}
}
