package records

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol/batch"
)

// State is why a consumer with read_committed does not get a record.
type State string

// The states. Most records have none.
const (
	Aborted State = "aborted"
	// Pending is a transactional record from the last stable offset on. Its transaction, or one
	// that began earlier, is open.
	Pending State = "pending"
)

// Record owns its bytes.
type Record struct {
	kgo.Record
	State State
}

// Chunk is the result of one fetch.
type Chunk struct {
	Records []*Record
	Next    int64 // the offset to fetch next
	Bytes   int   // that the records take
}

const (
	chunkBytes  = 4 << 20  // a chunk ends with the record that reaches this
	chunkWork   = 64 << 20 // or with the batch that unpacks this
	recordBytes = 256      // about what a record or a header costs beside its bytes
)

// sieve copies the wanted records out of a response. It allocates nothing for the others, which
// makes a search several times faster than a client's decoding.
type sieve struct {
	Topic
	Chunk
	to       int64
	work     int
	reader   *batch.Reader
	scratch  kgo.Record
	unpacked []byte
}

func (t Topic) sift(f *fetched, r Range) (Chunk, error) {
	t.MaxBatchBytes = min(cmp.Or(t.MaxBatchBytes, maxBatchBytes), maxBatchBytes)
	s := sieve{
		Topic: t, Chunk: Chunk{Next: r.From}, to: r.To, scratch: kgo.Record{Topic: t.Name, Partition: f.Partition},
		reader: batch.NewReader(t.MaxBatchBytes),
	}
	defer s.reader.Close()
	txns := newTransactions(f)
	b, rest, err := batch.Next(f.RecordBatches)
	for ; err == nil && s.Next < s.to && s.Bytes < chunkBytes && s.work < chunkWork; b, rest, err = batch.Next(rest) {
		if err = b.Check(); err == nil {
			err = s.take(b, txns.stateOf(b))
		}
		if err != nil {
			break
		}
	}
	if s.Next > r.From || len(f.RecordBatches) == 0 { // the next fetch meets an error again
		return s.Chunk, nil
	}
	return Chunk{Next: r.From}, err
}

func (s *sieve) take(b batch.Batch, state State) error {
	if b.Control() || state == Aborted && s.Committed || s.excludesAll(b) {
		s.Next = max(s.Next, b.NextOffset())
		return nil
	}
	for _ = s.reader.Reset(b); s.reader.Next(); {
		r := s.reader.Record()
		s.work += len(r.Key) + len(r.Value) + 8
		if r.Offset < s.Next {
			continue
		}
		if r.Offset >= s.to || s.Bytes >= chunkBytes {
			s.Next = r.Offset
			return nil
		}
		s.Next = r.Offset + 1
		if s.wants(r) {
			s.keep(b, r, state)
		}
	}
	if s.reader.Err() == nil {
		s.Next = max(s.Next, b.NextOffset())
	}
	return s.reader.Err()
}

// excludesAll steps from key to key, which is faster than reading the records. After a
// batch that it cannot exclude, the rest of the response is not tried: its keys may have a schema.
func (s *sieve) excludesAll(b batch.Batch) bool {
	excludes, p := s.Excludes, b.Payload()
	s.Excludes = nil
	if excludes == nil {
		return false
	}
	if b.Codec() != batch.None {
		var err error
		s.unpacked, err = batch.Decompress(s.unpacked[:0], b.Codec(), p, min(s.MaxBatchBytes, chunkBytes))
		if err != nil {
			return false
		}
		p = s.unpacked
	}
	for s.work += len(p); len(p) > 0; {
		var record []byte
		if record, p = cutField(p); len(record) == 0 {
			return false
		}
		key, rest := cutField(skipVarint(skipVarint(record[1:]))) // attributes, timestamp, offset
		if _, headers := cutField(rest); len(headers) == 0 || !excludes(key, headers) {
			return false
		}
	}
	s.Excludes = excludes
	return true
}

// cutField takes a length and its bytes off p. A malformed one leaves nothing.
func cutField(p []byte) (field, rest []byte) {
	if len(p) > 1 && p[0]&1 == 0 { // most lengths are not negative and take one or two bytes
		size, n := int(p[0]>>1), 1
		if p[0] >= 0x80 {
			size, n = size&0x3f|int(p[1])<<6, 2
		}
		if p[n-1] < 0x80 && n+size <= len(p) {
			return p[n : n+size], p[n+size:]
		}
	}
	size, n := binary.Varint(p)
	if size = max(size, 0); n <= 0 || size > int64(len(p)-n) {
		return nil, nil
	}
	return p[n:][:size], p[n:][size:]
}

func skipVarint(p []byte) []byte {
	for i, c := range p {
		if c < 0x80 {
			return p[i+1:]
		}
	}
	return nil
}

func (s *sieve) wants(r *batch.Record) bool {
	k := &s.scratch
	k.Key, k.Value, k.Headers = r.Key, r.Value, slices.Grow(k.Headers[:0], len(r.Headers))[:len(r.Headers)]
	for i, h := range r.Headers {
		k.Headers[i].Value = h.Value
		if k.Headers[i].Key != string(h.Key) { // most records repeat the names
			k.Headers[i].Key = string(h.Key)
		}
	}
	return s.Wants == nil || s.Wants(k)
}

func (s *sieve) keep(b batch.Batch, r *batch.Record, state State) {
	k := &Record{s.scratch, state}
	k.Key, k.Value, k.Headers = slices.Clone(k.Key), slices.Clone(k.Value), slices.Clone(k.Headers)
	s.Bytes += recordBytes + len(k.Key) + len(k.Value)
	for i, h := range k.Headers {
		k.Headers[i].Value = slices.Clone(h.Value)
		s.Bytes += recordBytes + len(h.Key) + len(h.Value)
	}
	k.Offset, k.Timestamp, k.LeaderEpoch = r.Offset, time.UnixMilli(r.Timestamp), b.LeaderEpoch()
	k.ProducerID, k.ProducerEpoch = b.ProducerID(), b.ProducerEpoch()
	k.Attrs = kgo.NewRecordAttrs(kgo.RecordAttrsOpts{
		Codec: kgo.CompressionCodecType(b.Codec()), Transactional: b.Transactional(),
	})
	s.Records = append(s.Records, k)
}

// transactions follows the aborted transactions of one response, as a consumer does (KIP-98).
type transactions struct {
	stable   int64
	coming   []kmsg.FetchResponseTopicPartitionAbortedTransaction // by their first offsets
	aborting map[int64]bool                                       // by producer id
}

func newTransactions(f *fetched) *transactions {
	slices.SortFunc(f.AbortedTransactions, func(a, b kmsg.FetchResponseTopicPartitionAbortedTransaction) int {
		return cmp.Compare(a.FirstOffset, b.FirstOffset)
	})
	return &transactions{f.LastStableOffset, f.AbortedTransactions, map[int64]bool{}}
}

// stateOf must see each batch, in order.
func (t *transactions) stateOf(b batch.Batch) State {
	for ; len(t.coming) > 0 && t.coming[0].FirstOffset <= b.LastOffset(); t.coming = t.coming[1:] {
		t.aborting[t.coming[0].ProducerID] = true
	}
	switch {
	case b.Control():
		if kind, _, err := batch.ParseControl(b); err == nil && kind == batch.ControlAbort {
			delete(t.aborting, b.ProducerID())
		}
	case !b.Transactional():
	case t.aborting[b.ProducerID()]:
		return Aborted
	case b.BaseOffset() >= t.stable:
		return Pending
	}
	return ""
}
