// Package rawlog reads and writes single partitions of any Kafka-compatible cluster by offset.
// Partition is a Log in a cluster, Cursor iterates over the records of a Log, and ClusterPair opens
// a topic on both sides of a mirror.
//
// A consumer hides what a comparison of two logs must know: whether offsets were really absent,
// whether the log was trimmed during the read, and which records were aborted. A Cursor shows all
// three. It decodes with franz-go, independently of the code that mirrored the records, and holds
// one response and one decoded batch at a time.
package rawlog

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/batch"
)

// Log is one partition.
type Log interface {
	Bounds(ctx context.Context) (Bounds, error)
	// Fetch reads at an offset below Bounds.Stable. The page has at least one whole batch, unless
	// its Start is above the offset.
	Fetch(ctx context.Context, offset int64) (FetchedPage, error)
}

// Bounds are the log start, the last stable offset and the high watermark.
type Bounds struct{ Start, Stable, End int64 }

// FetchedPage is the response to one fetch.
type FetchedPage struct {
	Start   int64 // of the log
	Batches []byte
	Filter  batch.AbortFilter // knows the aborted transactions among Batches
}

// Record is a record together with the attributes of its batch.
type Record struct {
	batch.Record
	Codec         batch.Codec
	ProducerID    int64
	ProducerEpoch int16
	Control       bool // a marker
	Transactional bool
	Aborted       bool
}

// Committed reports whether a read_committed consumer gets the record.
func (r *Record) Committed() bool { return !r.Control && !r.Aborted }

// Cursor iterates over the records in an offset range of a log.
type Cursor struct {
	// Start is the highest log start seen. Records below it may have been skipped.
	Start int64
	// LastGap is the base offset of the last filler batch that the cursor has passed, or 0. A
	// mirror writes such a batch in place of offsets that it could not copy.
	LastGap int64
	Bytes   int64 // the size of the batches that were decoded

	log       Log
	next, end int64 // the offsets that are not decoded yet
	page      FetchedPage
	records   []Record
}

// NewCursor reads the offsets [from, end). end must not be above the last stable offset.
func NewCursor(log Log, from, end int64) *Cursor { return &Cursor{log: log, next: from, end: end} }

// Next returns the next record, or nil once the whole range was read. The record stays valid.
func (c *Cursor) Next(ctx context.Context) (*Record, error) {
	for len(c.records) == 0 {
		if c.next >= c.end {
			return nil, nil
		}
		if err := c.decode(ctx); err != nil {
			return nil, err
		}
	}
	r := &c.records[0]
	c.records = c.records[1:]
	return r, nil
}

// Each calls visit for the remaining records.
func (c *Cursor) Each(ctx context.Context, visit func(*Record)) error {
	for {
		r, err := c.Next(ctx)
		if r == nil {
			return err
		}
		visit(r)
	}
}

// decode decodes the page's batches until one advances the cursor. It first fetches a page if no
// batch is left.
func (c *Cursor) decode(ctx context.Context) (err error) {
	at := c.next
	if firstBatch(c.page.Batches) == nil {
		if c.page, err = c.log.Fetch(ctx, at); err != nil {
			return err
		}
		c.Start = max(c.Start, c.page.Start)
		c.next = max(at, c.Start)
	}
	for raw := firstBatch(c.page.Batches); raw != nil; raw = firstBatch(c.page.Batches) {
		c.page.Batches = c.page.Batches[len(raw):]
		if err := c.decodeBatch(raw); err != nil {
			return fmt.Errorf("failed to decode the batch at offset %d: %w", c.next, err)
		}
		if c.next > at {
			break
		}
	}
	if c.next == at {
		return fmt.Errorf("the broker returned no records at offset %d", at)
	}
	return nil
}

// firstBatch returns the first batch or legacy message of a response, or nil if it is incomplete.
func firstBatch(p []byte) []byte {
	if size, ok := batch.PeekSize(p); ok && size > magicAt && size <= len(p) {
		return p[:size]
	}
	return nil
}

// magicAt is the position of the magic byte in batches and legacy messages.
const magicAt = 16

func (c *Cursor) decodeBatch(raw []byte) error {
	decoded, next := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{KeepControlRecords: true, Offset: c.next},
		&kmsg.FetchResponseTopicPartition{RecordBatches: raw}, decompressor{raw[magicAt]}, nil)
	if decoded.Err != nil {
		return decoded.Err
	}
	aborted := raw[magicAt] >= 2 && c.page.Filter.Aborted(raw) // older formats have no transactions
	if raw[magicAt] >= 2 && mirror.IsGapFiller(raw) {
		c.LastGap = batch.Batch(raw).BaseOffset()
	}
	c.Bytes += int64(len(raw))
	c.next, c.records = next, make([]Record, 0, len(decoded.Records))
	for _, k := range decoded.Records {
		if k.Offset >= c.end {
			break
		}
		r := Record{
			Offset: k.Offset, Timestamp: timestamp(raw, k), Key: k.Key, Value: k.Value,
			Codec: batch.Codec(k.Attrs.CompressionType()), Control: k.Attrs.IsControl(),
			ProducerID: k.ProducerID, ProducerEpoch: k.ProducerEpoch, Transactional: k.Attrs.IsTransactional(), Aborted: aborted,
		}
		for _, h := range k.Headers {
			r.Headers = append(r.Headers, batch.Header{Key: []byte(h.Key), Value: h.Value})
		}
		c.records = append(c.records, r)
	}
	return nil
}

// timestamp is what Java's consumer reports. Format 0 has none, and a format 1 wrapper with
// LogAppendTime overrides its messages (KIP-32).
func timestamp(raw []byte, k *kgo.Record) int64 {
	const attributesAt, timestampAt, logAppendTime = 17, 18, 8
	switch magic := raw[magicAt]; {
	case magic == 0:
		return -1
	case magic == 1 && raw[attributesAt]&logAppendTime != 0:
		return int64(binary.BigEndian.Uint64(raw[timestampAt:]))
	}
	return k.Timestamp.UnixMilli()
}

// decompressor gives franz-go the broker's codecs.
type decompressor struct{ magic byte }

// Decompress is part of kgo.Decompressor.
func (d decompressor) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	// Format 0 has a wrong checksum in the header of LZ4 frames (KIP-57). These are the right ones
	// for the block sizes from 64 KiB to 4 MiB.
	const flagsAt, blockSizeAt, checksumAt = 4, 5, 6
	if d.magic == 0 && codec == kgo.CodecLz4 && len(src) > checksumAt && src[flagsAt] == 0x60 {
		src = slices.Clone(src)
		src[checksumAt] = [...]byte{0x82, 0xfb, 0x51, 0x73}[src[blockSizeAt]>>4&3]
	}
	return batch.Decompress(nil, batch.Codec(codec), src, 0)
}
