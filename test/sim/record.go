package sim

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/producer"
	"github.com/karstlog/karst/test/internal/check"
)

// rec is what one offset holds, as the checks see it.
type rec struct {
	value    int64 // of data: unique in a world, from 1 on; 0 otherwise
	producer int64 // id, of a marker
	epoch    int32 // of the leader
	kind     recKind
}

type recKind int8

const (
	data recKind = iota
	commitMarker
	abortMarker
	removed // by compaction, at an offset that is not committed any more
)

// keyOf returns the key that a value has in a compacted topic, and whether the record is a
// tombstone. A few hot keys make whole ranges of a log obsolete. The other keys are written a few
// times, perhaps deleted a while later, and then never used again, so that a wrong value stays
// visible until the end.
func keyOf(value int64) (key string, tombstone bool) {
	h := uint64(value) * 0x9E3779B97F4A7C15 >> 24
	n, newest := int64(h>>16), value/4
	switch h % 8 {
	case 0, 1, 2:
		return "hot" + strconv.FormatInt(n%2, 10), h>>8%4 == 0
	case 3, 4:
		return strconv.FormatInt(newest-n%40, 10), true
	}
	return strconv.FormatInt(newest+n%3, 10), false
}

// build makes a batch of writes. A tombstone carries its value in a header.
func build(o batch.BuilderOptions, writes []check.Write, keyed bool) batch.Batch {
	return buildAt(startTime, o, writes, keyed)
}

func buildAt(at time.Time, o batch.BuilderOptions, writes []check.Write, keyed bool) batch.Batch {
	b := batch.NewBuilder(o)
	for _, w := range writes {
		r := batch.Record{Timestamp: at.UnixMilli(), Value: check.EncodePayload(w.Value)}
		key, tombstone := keyOf(w.Value)
		if keyed {
			r.Key = []byte(key)
			if tombstone {
				r.Value, r.Headers = nil, []batch.Header{{Key: []byte("value"), Value: r.Value}}
			}
		}
		if err := b.Append(r); err != nil {
			panic(err)
		}
	}
	bytes, err := b.Build()
	if err != nil {
		panic(err)
	}
	return bytes
}

// eachBatch visits the batches of p, which must be whole.
func eachBatch(p []byte, do func(batch.Batch) error) error {
	for len(p) > 0 {
		b, rest, err := batch.SplitFirst(p)
		if err == nil {
			err = do(b)
		}
		if err != nil {
			return err
		}
		p = rest
	}
	return nil
}

// eachRecord visits the data or the marker of a batch.
func eachRecord(b batch.Batch, do func(offset int64, x rec) error) error {
	if m, ok := producer.ParseMarker(b); ok {
		x := rec{producer: m.ProducerID, epoch: b.LeaderEpoch(), kind: abortMarker}
		if m.Commit {
			x.kind = commitMarker
		}
		return do(m.Offset, x)
	}
	in := batch.NewReader(1 << 20)
	defer in.Close()
	if err := in.Reset(b); err != nil {
		return err
	}
	for in.Next() {
		x := in.Record()
		payload := x.Value
		if payload == nil && len(x.Headers) == 1 {
			payload = x.Headers[0].Value
		}
		v, err := check.DecodePayload(payload)
		if err == nil {
			err = do(x.Offset, rec{value: v, epoch: b.LeaderEpoch()})
		}
		if err != nil {
			return err
		}
	}
	return in.Err()
}

// readBack rebuilds recs from the log's contents.
func (r *replica) readBack() error {
	r.base, r.recs = r.log.Start(), nil
	local := r.log.LocalStart()
	committed := r.n.w.oracleOf(r.part).recs
	if r.base < local { // the archive has them; see checkStarts
		if local > int64(len(committed)) {
			return fmt.Errorf("%s has deleted up to %d, the committed log ends at %d", r, local, len(committed))
		}
		r.recs = slices.Clone(committed[r.base:local])
	}
	p, err := r.read(local, math.MaxInt64, math.MaxInt32)
	if err != nil {
		return err
	}
	return r.trackBatches(p)
}

// read returns the bytes of batches in [from, before).
func (r *replica) read(from, before int64, maxBytes int) ([]byte, error) {
	var out []byte
	for from < min(before, r.log.End()) && len(out) < maxBytes {
		s, err := r.log.Read(commitlog.ReadOptions{
			From: from, Before: before, MaxBytes: maxBytes - len(out), WholeFirst: len(out) == 0,
		})
		if err != nil {
			return out, err
		}
		p, err := s.Append(nil)
		s.Release()
		if err != nil {
			return out, err
		}
		whole := 0
		for rest := p; ; {
			b, next, err := batch.SplitFirst(rest)
			if err != nil {
				break
			}
			whole += len(b)
			from, rest = b.NextOffset(), next
		}
		if whole == 0 {
			break
		}
		out = append(out, p[:whole]...)
	}
	return out, nil
}

// trackBatches adds the batches that were just appended to recs.
func (r *replica) trackBatches(p []byte) error {
	if r.n.w.o.Source != nil { // mirrorOracle reads the log itself
		return nil
	}
	err := eachBatch(p, func(b batch.Batch) error {
		return eachRecord(b, func(offset int64, x rec) error {
			r.fillGap(offset)
			if want := r.base + int64(len(r.recs)); offset < want {
				return nil
			} else if offset != want {
				return fmt.Errorf("%s: offset %d follows %d", r, offset, want-1)
			}
			r.recs = append(r.recs, x)
			return nil
		})
	})
	r.fillGap(r.log.End())
	return err
}

// fillGap fills the offsets that compaction has removed, up to end, with the committed records. The
// replication checks therefore cover only the records that are present, and checkKeyValueViews
// finds those that are wrongly missing.
func (r *replica) fillGap(end int64) {
	if !r.log.Config().Compact && r.n.w.diskLossOracle == nil { // a repair leaves gaps too
		return
	}
	committed := r.n.w.oracleOf(r.part).recs
	for i := r.base + int64(len(r.recs)); i < end; i++ {
		x := rec{kind: removed}
		if i < int64(len(committed)) {
			x = committed[i]
		}
		r.recs = append(r.recs, x)
	}
}

// trackTruncation updates recs after a truncation.
func (r *replica) trackTruncation() {
	if start := r.log.Start(); start != r.base {
		r.recs = r.recs[min(int64(len(r.recs)), max(0, start-r.base)):]
		r.base = start
	}
	r.recs = r.recs[:max(0, min(int64(len(r.recs)), r.log.End()-r.base))]
	r.checked = min(r.checked, r.log.End())
}

// entries lists the data of the log for package check.
func (r *replica) entries() (es []check.LogEntry) {
	for i, x := range r.recs {
		if x.kind == data {
			es = append(es, check.LogEntry{Offset: r.base + int64(i), Value: x.value, Epoch: x.epoch})
		}
	}
	return es
}
