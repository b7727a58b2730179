package records

import (
	"cmp"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/protocol/batch"
)

// TxnState is the reason why a read_committed consumer does not receive a record.
type TxnState string

// The transaction states. The state of most records is empty.
const (
	TxnAborted TxnState = "aborted"
	// TxnPending marks a transactional record at or after the last stable offset. Its own
	// transaction, or one that began earlier, is still open.
	TxnPending TxnState = "pending"
)

// Record is a record that owns its bytes, so it stays valid after the buffer of its fetch response
// is reused.
type Record struct {
	kgo.Record
	State TxnState
}

// FetchResult is the result of one fetch.
type FetchResult struct {
	Records []*Record
	Next    int64 // the offset to fetch next
	Bytes   int   // the memory that the records take
}

const (
	chunkBytes      = 4 << 20  // a chunk ends with the record that reaches this size
	maxDecodedBytes = 64 << 20 // a chunk also ends once this many bytes are decoded
	recordBytes     = 256      // about the memory of a record or a header, without its bytes
)

// collector copies the wanted records of a response into a chunk. It allocates nothing for the
// others, which makes a search several times faster than a client's decoding.
type collector struct {
	Reader
	FetchResult
	to           int64 // the end of the range
	lastStable   int64
	decodedBytes int // bytes that were decoded
	decoder      *logread.Decoder
	decompressed []byte
}

// chunkOf returns the wanted records that a response has in a range.
func (t Reader) chunkOf(f *logread.FetchResult, r OffsetRange) (FetchResult, error) {
	t.MaxBatchBytes = min(cmp.Or(t.MaxBatchBytes, maxBatchBytes), maxBatchBytes)
	c := collector{
		Reader: t, Next: r.From, to: r.To, lastStable: f.LastStableOffset,
		decoder: logread.NewDecoder(ops.TopicPartition{Topic: t.Name, Partition: f.Partition}, t.MaxBatchBytes),
	}
	failure := batch.ErrTruncated // returned if no complete batch advances the offset
	for b, err := range logread.Batches(f) {
		if err == nil {
			err = c.addBatch(b)
		}
		if err != nil || c.Next >= c.to || c.Bytes >= chunkBytes || c.decodedBytes >= maxDecodedBytes {
			failure = err
			break
		}
	}
	if c.Next > r.From || len(f.RecordBatches) == 0 { // the next fetch will report any error
		return c.FetchResult, nil
	}
	return FetchResult{Next: r.From}, failure
}

// addBatch copies the wanted records of a batch, until the range ends or the chunk is full.
func (c *collector) addBatch(b logread.Batch) error {
	if !b.Control() && !(b.Aborted && c.ReadCommitted) && !c.excludesAll(b) {
		for r := range c.decoder.Records(b, c.Next) {
			if r.Offset >= c.to || c.Bytes >= chunkBytes {
				c.Next = r.Offset
				return nil
			}
			c.Next, c.decodedBytes = r.Offset+1, c.decodedBytes+len(r.Key)+len(r.Value)+8
			if c.Match == nil || c.Match(r) {
				c.copyRecord(b, r)
			}
		}
		if err := c.decoder.Err(); err != nil {
			return err
		}
	}
	c.Next = max(c.Next, b.NextOffset())
	return nil
}

// excludesAll reports whether the filter Reader.Excludes rules out every record of a batch, which
// is faster than decoding the records. Once a batch cannot be excluded, the rest of the response is
// not tested, because its keys may be encoded with a schema too.
func (c *collector) excludesAll(b logread.Batch) bool {
	if c.Excludes == nil {
		return false
	}
	payload := b.Payload()
	var err error
	if b.Codec() != batch.None {
		c.decompressed, err = batch.Decompress(c.decompressed[:0], b.Codec(), payload, min(c.MaxBatchBytes, chunkBytes))
		payload = c.decompressed
	}
	c.decodedBytes += len(payload)
	if err != nil || !batch.AllKeysMatch(payload, c.Excludes) {
		c.Excludes = nil
	}
	return c.Excludes != nil
}

// copyRecord adds a copy of a record of b to the chunk.
func (c *collector) copyRecord(b logread.Batch, r *kgo.Record) {
	k := &Record{Record: *r}
	if b.Aborted {
		k.State = TxnAborted
	} else if b.Transactional() && b.BaseOffset() >= c.lastStable {
		k.State = TxnPending
	}
	k.Key, k.Value, k.Headers = slices.Clone(k.Key), slices.Clone(k.Value), slices.Clone(k.Headers)
	c.Bytes += recordBytes + len(k.Key) + len(k.Value)
	for i, h := range k.Headers {
		k.Headers[i].Value = slices.Clone(h.Value)
		c.Bytes += recordBytes + len(h.Key) + len(h.Value)
	}
	c.Records = append(c.Records, k)
}
