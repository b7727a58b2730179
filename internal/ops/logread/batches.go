package logread

import (
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/protocol/batch"
)

// AbortedTxnFilter returns the filter for the batches of f. Only the response to a read_committed
// fetch lists aborted transactions.
func AbortedTxnFilter(f *FetchResult) (filter batch.AbortFilter) {
	for _, t := range f.AbortedTransactions {
		filter.Add(t.ProducerID, t.FirstOffset)
	}
	return filter
}

// Batch is a fetched batch whose checksum is valid.
type Batch struct {
	batch.Batch
	Aborted bool // the batch belongs to an aborted transaction
}

// Batches yields the batches of f, including markers and batches that compaction has emptied. It
// ends silently at a batch that the fetch's size limit has truncated, and with an error at a
// corrupt one.
func Batches(f *FetchResult) iter.Seq2[Batch, error] {
	return func(yield func(Batch, error) bool) {
		filter := AbortedTxnFilter(f)
		b, rest, err := batch.SplitFirst(f.RecordBatches)
		for ; !errors.Is(err, batch.ErrTruncated); b, rest, err = batch.SplitFirst(rest) {
			if err == nil {
				err = b.Check()
			}
			if !yield(Batch{b, err == nil && filter.Aborted(b)}, err) || err != nil {
				return
			}
		}
	}
}

// Decoder turns the batches of one partition into records. Unlike a client's decoder it reuses one
// record and copies no bytes, so records that the caller passes over cost no memory.
type Decoder struct {
	reader *batch.Reader
	record kgo.Record
}

// NewDecoder returns a decoder that rejects a batch which decompresses to more than maxBatchBytes.
func NewDecoder(tp ops.TopicPartition, maxBatchBytes int) *Decoder {
	return &Decoder{batch.NewReader(maxBatchBytes), kgo.Record{Topic: tp.Topic, Partition: tp.Partition}}
}

// Records yields the records of b from an offset on; a fetch returns whole batches, so the first
// may begin before the offset. Each record and its bytes are valid until the next one is yielded.
// Err reports whether the batch could be read to its end.
func (d *Decoder) Records(b Batch, from int64) iter.Seq[*kgo.Record] {
	return func(yield func(*kgo.Record) bool) {
		defer d.reader.Close()
		k := &d.record
		k.LeaderEpoch, k.ProducerID, k.ProducerEpoch = b.LeaderEpoch(), b.ProducerID(), b.ProducerEpoch()
		k.Attrs = kgo.NewRecordAttrs(kgo.RecordAttrsOpts{
			Codec: kgo.CompressionCodecType(b.Codec()), Transactional: b.Transactional(),
		})
		for _ = d.reader.Reset(b.Batch); d.reader.Next(); { // Err repeats the error of Reset
			r := d.reader.Record()
			if r.Offset < from {
				continue
			}
			k.Offset, k.Timestamp, k.Key, k.Value = r.Offset, time.UnixMilli(r.Timestamp), r.Key, r.Value
			k.Headers = slices.Grow(k.Headers[:0], len(r.Headers))[:len(r.Headers)]
			for i, h := range r.Headers {
				k.Headers[i].Value = h.Value
				if k.Headers[i].Key != string(h.Key) { // most records repeat the names
					k.Headers[i].Key = string(h.Key)
				}
			}
			if !yield(k) {
				return
			}
		}
	}
}

// Err returns the error that ended the last call of Records early, or nil.
func (d *Decoder) Err() error { return d.reader.Err() }

// FirstRecord returns the first record of f, from an offset on, that a consumer would get. If there
// is none, next is the offset to fetch next. It decodes with franz-go, because another cluster may
// send the legacy message formats.
func (r Reader) FirstRecord(f *FetchResult, from int64) (first *kgo.Record, next int64) {
	o := kgo.ProcessFetchPartitionOpts{Offset: from}
	if r.Committed {
		o.IsolationLevel = kgo.ReadCommitted()
	}
	decoded, next := kgo.ProcessFetchPartition(o, f, kgo.DefaultDecompressor(), nil)
	if len(decoded.Records) == 0 {
		return nil, next
	}
	return decoded.Records[0], next
}
