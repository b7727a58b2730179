package storage

import (
	"bytes"
	"math"
	"time"

	"github.com/karstlog/karst/protocol/batch"
)

// t0 is the clock of tests that do not care about time.
var t0 = time.UnixMilli(1_700_000_000_000)

// anyEpoch is a leader epoch that no log refuses as stale.
const anyEpoch = math.MaxInt32

// spec describes a batch that a test wants.
type spec struct {
	n       int   // records, 1 by default
	size    int   // bytes of each value
	ts      int64 // of the first record; each next is one more. 0 is t0
	stamps  []int64
	pid     int64 // with producer when id is set
	id      bool
	epoch   int16
	seq     int32
	txn     bool
	codec   batch.Codec
	at      int64 // base offset, for Copy
	leader  int32
	content string
}

func (s spec) build() batch.Batch {
	o := batch.BuilderOptions{Codec: s.codec, Transactional: s.txn, BaseOffset: s.at, LeaderEpoch: s.leader}
	if s.id {
		o.HasProducer, o.ProducerID, o.ProducerEpoch, o.BaseSequence = true, s.pid, s.epoch, s.seq
	}
	w := batch.NewBuilder(o)
	if s.ts == 0 {
		s.ts = t0.UnixMilli()
	}
	for i := range max(s.n, 1, len(s.stamps)) {
		ts := s.ts + int64(i)
		if s.stamps != nil {
			ts = s.stamps[i]
		}
		value := bytes.Repeat([]byte("v"), s.size)
		copy(value, s.content)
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

// idem is a batch of producer 1 with sequences [seq, seq+n).
func idem(epoch int16, seq int32, n int) spec {
	return spec{id: true, pid: 1, epoch: epoch, seq: seq, n: n}
}

func txnal(s spec) spec {
	s.txn = true
	return s
}

func endTxn(pid int64, epoch int16, commit bool, coordinator int32) batch.Batch {
	return batch.EndTxnMarker(batch.Marker{
		ProducerID: pid, ProducerEpoch: epoch, Commit: commit, CoordinatorEpoch: coordinator, Timestamp: t0.UnixMilli(),
	})
}

// kv is a record that a test wants; value "" is a tombstone.
type kv struct{ key, value string }

type kvBatch struct {
	records []kv
	pid     int64 // 0: none
	seq     int32
	txn     bool
	codec   batch.Codec
	ts      time.Time
}

func (k kvBatch) build() batch.Batch {
	o := batch.BuilderOptions{Codec: k.codec, Transactional: k.txn}
	if k.pid > 0 {
		o.HasProducer, o.ProducerID, o.BaseSequence = true, k.pid, k.seq
	}
	w := batch.NewBuilder(o)
	if k.ts.IsZero() {
		k.ts = t0
	}
	for _, r := range k.records {
		rec := batch.Record{Timestamp: k.ts.UnixMilli(), Key: []byte(r.key)}
		if r.value != "" {
			rec.Value = []byte(r.value)
		}
		if r.key == "" {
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
