package storage

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/batch"
)

// readAll reads [from, end) and returns the batches, checked.
func readAll(t testing.TB, l *Log, from int64) []batch.Batch {
	t.Helper()
	all, err := tryReadAll(l, from, 1<<20)
	if err != nil {
		t.Fatalf("read: %v", err)
	}
	return all
}

func tryReadAll(l *Log, from int64, maxBytes int) ([]batch.Batch, error) {
	var all []batch.Batch
	for from < l.End() {
		s, err := l.Read(ReadOptions{From: from, Before: noLimit, MaxBytes: maxBytes, WholeFirst: true})
		if err != nil {
			return nil, err
		}
		p, err := s.Append(nil)
		s.Release()
		if err != nil {
			return nil, err
		}
		if len(p) == 0 {
			return nil, fmt.Errorf("nothing at %d of %d", from, l.End())
		}
		for {
			b, rest, err := batch.Next(p)
			if errors.Is(err, batch.ErrShort) {
				break
			}
			if err == nil {
				err = b.Check()
			}
			if err != nil {
				return nil, err
			}
			if b.LastOffset() < from {
				return nil, fmt.Errorf("batch %d-%d in answer from %d", b.BaseOffset(), b.LastOffset(), from)
			}
			all, from, p = append(all, b), b.NextOffset(), rest
		}
	}
	return all, nil
}

func bases(bs []batch.Batch) []int64 {
	var at []int64
	for _, b := range bs {
		at = append(at, b.BaseOffset())
	}
	return at
}

// seen is a record as a consumer gets it.
type seen struct {
	offset     int64
	key, value string
}

func (s seen) String() string { return fmt.Sprintf("%d:%s=%s", s.offset, s.key, s.value) }

// consume reads the log as a client at read_committed does: it leaves out control batches, and batches of a producer
// while one of its transactions on the list is open.
func consume(l *Log, from int64) ([]seen, error) {
	var out []seen
	for {
		stable := l.StableOffset() // each time anew: what superseded a record may have been written meanwhile
		if from >= stable {
			return out, nil
		}
		s, err := l.Read(ReadOptions{From: from, Before: stable, MaxBytes: 2000, WholeFirst: true})
		if err != nil {
			return nil, err
		}
		aborted, err := l.AbortedTxns(from, stable)
		if err != nil {
			s.Release()
			return nil, err
		}
		p, err := s.Append(nil)
		s.Release()
		if err != nil {
			return nil, err
		}
		if len(p) == 0 {
			from = stable // what was below was compacted away; what superseded it may lie behind
			continue
		}
		if out, from, err = consumeBytes(out, p, from, aborted); err != nil {
			return nil, err
		}
	}
}

func consumeBytes(out []seen, p []byte, from int64, aborted []AbortedTxn) ([]seen, int64, error) {
	slices.SortFunc(aborted, func(a, b AbortedTxn) int { return int(a.First - b.First) })
	open := map[int64]bool{}
	r := batch.NewReader(0)
	defer r.Close()
	for {
		b, rest, err := batch.Next(p)
		if errors.Is(err, batch.ErrShort) {
			return out, from, nil
		}
		if err == nil {
			err = b.Check()
		}
		if err != nil {
			return nil, 0, err
		}
		p = rest
		for len(aborted) > 0 && aborted[0].First <= b.LastOffset() {
			open[aborted[0].ProducerID] = true
			aborted = aborted[1:]
		}
		if m, ok := parseMarker(b); ok && !m.commit {
			delete(open, m.producerID)
		}
		start := from
		from = b.NextOffset()
		if b.Control() || b.Transactional() && open[b.ProducerID()] {
			continue
		}
		if err := r.Reset(b); err != nil {
			return nil, 0, err
		}
		for r.Next() {
			if rec := r.Record(); rec.Offset >= start {
				out = append(out, seen{rec.Offset, string(rec.Key), string(rec.Value)})
			}
		}
		if r.Err() != nil {
			return nil, 0, r.Err()
		}
	}
}

func mustConsume(t testing.TB, l *Log) []seen {
	t.Helper()
	all, err := consume(l, l.Start())
	if err != nil {
		t.Fatalf("consume: %v", err)
	}
	return all
}
