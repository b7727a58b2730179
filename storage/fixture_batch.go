package storage

import (
	"bytes"
	"math"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// T0 is the clock of tests that do not care about time.
var T0 = time.UnixMilli(1_700_000_000_000)

// AnyEpoch is a leader epoch that no log refuses as stale.
const AnyEpoch = math.MaxInt32

// Spec describes a batch that a test wants.
type Spec struct {
	N          int   // records, 1 by default
	Size       int   // bytes of each value
	Time       int64 // of the first record; each next is one more. 0 is t0
	Stamps     []int64
	PID        int64 // with producer when id is set
	Idempotent bool
	Epoch      int16
	Seq        int32
	Txn        bool
	Codec      batch.Codec
	At         int64 // base offset, for Copy
	Leader     int32
	Content    string
}

func (s Spec) Build() batch.Batch {
	o := batch.BuilderOptions{Codec: s.Codec, Transactional: s.Txn, BaseOffset: s.At, LeaderEpoch: s.Leader}
	if s.Idempotent {
		o.HasProducer, o.ProducerID, o.ProducerEpoch, o.BaseSequence = true, s.PID, s.Epoch, s.Seq
	}
	w := batch.NewBuilder(o)
	if s.Time == 0 {
		s.Time = T0.UnixMilli()
	}
	for i := range max(s.N, 1, len(s.Stamps)) {
		ts := s.Time + int64(i)
		if s.Stamps != nil {
			ts = s.Stamps[i]
		}
		value := bytes.Repeat([]byte("v"), s.Size)
		copy(value, s.Content)
		if err := w.Append(batch.Record{Timestamp: ts, Key: []byte("k"), Value: value}); err != nil {
			panic(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		panic(err)
	}
	return b
}

// Idempotent is a batch of producer 1 with sequences [seq, seq+n).
func Idempotent(epoch int16, seq int32, n int) Spec {
	return Spec{Idempotent: true, PID: 1, Epoch: epoch, Seq: seq, N: n}
}

func Transactional(s Spec) Spec {
	s.Txn = true
	return s
}

func EndTxn(pid int64, epoch int16, commit bool, coordinator int32) batch.Batch {
	return batch.EndTxnMarker(batch.Marker{
		ProducerID: pid, ProducerEpoch: epoch, Commit: commit, CoordinatorEpoch: coordinator, Timestamp: T0.UnixMilli(),
	})
}

// KV is a record that a test wants; value "" is a tombstone.
type KV struct{ Key, Value string }

type KVBatch struct {
	Records []KV
	PID     int64 // 0: none
	Seq     int32
	Txn     bool
	Codec   batch.Codec
	Time    time.Time
}

func (k KVBatch) Build() batch.Batch {
	o := batch.BuilderOptions{Codec: k.Codec, Transactional: k.Txn}
	if k.PID > 0 {
		o.HasProducer, o.ProducerID, o.BaseSequence = true, k.PID, k.Seq
	}
	w := batch.NewBuilder(o)
	if k.Time.IsZero() {
		k.Time = T0
	}
	for _, r := range k.Records {
		rec := batch.Record{Timestamp: k.Time.UnixMilli(), Key: []byte(r.Key)}
		if r.Value != "" {
			rec.Value = []byte(r.Value)
		}
		if r.Key == "" {
			rec.Key = nil
		}
		if err := w.Append(rec); err != nil {
			panic(err)
		}
	}
	b, err := w.Build()
	if err != nil {
		panic(err)
	}
	return b
}
