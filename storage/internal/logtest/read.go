package logtest

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// Reader is the reading side of a log.
type Reader[O, S any] interface {
	Read(O) (S, error)
	AbortedTxns(from, before int64) ([]files.AbortedTxn, error)
	Start() int64
	End() int64
	StableOffset() int64
}

type readOptions[R any] interface {
	~struct {
		From, Before int64
		MaxBytes     int
		WholeFirst   bool
		Reader       uint64
		Replay       R
	}
}

type slice[S any] interface {
	*S
	Append([]byte) ([]byte, error)
	Release()
}

// ReadAll reads [from, end) and returns the batches, with their checksums verified.
func ReadAll[O readOptions[R], S any, P slice[S], R any](
	t testing.TB, l Reader[O, S], from int64,
) []batch.Batch {
	t.Helper()
	all, err := TryReadAll[O, S, P](l, from, 1<<20)
	if err != nil {
		t.Fatalf("read: %v", err)
	}
	return all
}

func TryReadAll[O readOptions[R], S any, P slice[S], R any](
	l Reader[O, S], from int64, maxBytes int,
) ([]batch.Batch, error) {
	var all []batch.Batch
	for from < l.End() {
		s, err := l.Read(O{From: from, Before: math.MaxInt64, MaxBytes: maxBytes, WholeFirst: true})
		if err != nil {
			return nil, err
		}
		p, err := P(&s).Append(nil)
		P(&s).Release()
		if err != nil {
			return nil, err
		}
		if len(p) == 0 {
			return nil, fmt.Errorf("nothing at %d of %d", from, l.End())
		}
		for {
			b, rest, err := batch.SplitFirst(p)
			if errors.Is(err, batch.ErrTruncated) {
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

func BaseOffsets(bs []batch.Batch) []int64 {
	var at []int64
	for _, b := range bs {
		at = append(at, b.BaseOffset())
	}
	return at
}

// Record is a record as a consumer gets it.
type Record struct {
	Offset     int64
	Key, Value string
}

func (s Record) String() string { return fmt.Sprintf("%d:%s=%s", s.Offset, s.Key, s.Value) }

// Consume reads the log as a read_committed consumer does: it skips control batches and the batches
// of aborted transactions.
func Consume[O readOptions[R], S any, P slice[S], R any](l Reader[O, S], from int64) ([]Record, error) {
	var out []Record
	for {
		stable := l.StableOffset() // reread: a newer record of a key may have been appended
		if from >= stable {
			return out, nil
		}
		s, err := l.Read(O{From: from, Before: stable, MaxBytes: 2000, WholeFirst: true})
		if err != nil {
			return nil, err
		}
		aborted, err := l.AbortedTxns(from, stable)
		if err != nil {
			P(&s).Release()
			return nil, err
		}
		p, err := P(&s).Append(nil)
		P(&s).Release()
		if err != nil {
			return nil, err
		}
		if len(p) == 0 {
			from = stable // compaction removed these records; those that superseded them may lie later
			continue
		}
		if out, from, err = consumeBytes(out, p, from, aborted); err != nil {
			return nil, err
		}
	}
}

func consumeBytes(out []Record, p []byte, from int64, aborted []files.AbortedTxn) ([]Record, int64, error) {
	slices.SortFunc(aborted, func(a, b files.AbortedTxn) int { return int(a.First - b.First) })
	open := map[int64]bool{}
	r := batch.NewReader(0)
	defer r.Close()
	for {
		b, rest, err := batch.SplitFirst(p)
		if errors.Is(err, batch.ErrTruncated) {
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
		if m, ok := producer.ParseMarker(b); ok && !m.Commit {
			delete(open, m.ProducerID)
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
				out = append(out, Record{rec.Offset, string(rec.Key), string(rec.Value)})
			}
		}
		if r.Err() != nil {
			return nil, 0, r.Err()
		}
	}
}

func MustConsume[O readOptions[R], S any, P slice[S], R any](t testing.TB, l Reader[O, S]) []Record {
	t.Helper()
	all, err := Consume[O, S, P](l, l.Start())
	if err != nil {
		t.Fatalf("consume: %v", err)
	}
	return all
}
