// Package records reads pages of a topic's records in either direction, within limits of time and
// bytes.
//
// A Reader fetches chunks of records from the partition leaders, and filters them. A Scan merges
// the chunks of all partitions into one page by timestamp. A Cursor holds the offset ranges that
// remain to be read, and has a text form for URLs.
package records

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
)

// LatestTimestamp is the timestamp for which Reader.ListOffsets returns the end offsets of the
// partitions.
const LatestTimestamp = logread.LatestTimestamp

const (
	fetchBytes    = 1 << 20
	maxBatchBytes = 128 << 20
	brokerTimeout = 5 * time.Second
	archiveWait   = 4 * time.Second
)

var errLoading = errors.New("the records are still being loaded from the object store; try again later")

// Reader reads from the leaders of a topic's partitions.
type Reader struct {
	*metadata.Topic
	Client        *kgo.Client
	Direct        *DirectFetcher       // if set, used for fetches instead of Client
	Failover      *LeaderChangeRetrier // if set, requests are repeated during a leader change
	OnlyPartition int32                // a partition, or -1 for all
	ReadCommitted bool                 // read_committed
	// MaxBatchBytes bounds the memory of one decompressed batch; 0 and larger values mean 128 MiB.
	MaxBatchBytes int
	// Match selects records by key, value and headers. It must not retain the record. If Match is
	// nil, all records are selected.
	Match func(*kgo.Record) bool
	// Excludes is an optional, faster prefilter on a record's key and its encoded headers. It may
	// return true only for a record that Match would reject.
	Excludes func(key, headers []byte) bool
}

func (t Reader) send(ctx context.Context, leader int32, req kmsg.Request) (kmsg.Response, error) {
	ctx, cancel := context.WithTimeout(ctx, brokerTimeout)
	defer cancel()
	if req.Key() == kmsg.Fetch.Int16() && t.Direct != nil {
		return t.Direct.send(ctx, metadata.BrokerID(leader), req)
	}
	return t.Client.Broker(int(leader)).Request(ctx, req)
}

// OffsetsForTimestamp returns each partition's first offset at or after a timestamp, or -1. With an
// error, some partitions are missing.
func (t Reader) OffsetsForTimestamp(ctx context.Context, timestamp int64) (offsets map[int32]int64, err error) {
	err = t.withLeaders(ctx, func(now Reader) (err error) {
		var logs []ops.LogRange
		for p := range int32(len(t.Partitions)) {
			if t.OnlyPartition < 0 || t.OnlyPartition == p {
				logs = append(logs, logread.PartitionFromImage(now.Topic, p))
			}
		}
		offsets, err = logread.Reader{Send: t.send, Committed: t.ReadCommitted}.ListOffsets(ctx, logs, timestamp)
		return err
	})
	return offsets, err
}

// OffsetRanges returns the offsets that each partition holds. With an error, some partitions are
// missing.
func (t Reader) OffsetRanges(ctx context.Context) (Cursor, error) {
	starts, failure := t.OffsetsForTimestamp(ctx, logread.EarliestTimestamp)
	ends, err := t.OffsetsForTimestamp(ctx, LatestTimestamp)
	if err != nil {
		failure = err
	}
	c := Cursor{}
	for p, start := range starts {
		if end, ok := ends[p]; ok {
			c[p] = OffsetRange{start, end}
		}
	}
	return c, failure
}

// DecodeError means that a broker returned records which cannot be decoded, so a retry is useless.
type DecodeError struct{ error }

func (e DecodeError) Unwrap() error { return e.error }

// Fetch reads from the start of a range. It waits only for archived records and for a new leader.
func (t Reader) Fetch(ctx context.Context, partition int32, r OffsetRange) (FetchResult, error) {
	var f *logread.FetchResult
	err := t.withLeaders(ctx, func(now Reader) (err error) {
		f, err = now.fetchBatches(ctx, partition, r)
		return err
	})
	if err != nil {
		return FetchResult{Next: r.From}, err
	}
	chunk, err := t.chunkOf(f, r)
	if err != nil {
		return chunk, DecodeError{err}
	}
	return chunk, nil
}

func (t Reader) fetchBatches(ctx context.Context, partition int32, r OffsetRange) (*logread.FetchResult, error) {
	log := logread.PartitionFromImage(t.Topic, partition)
	// Only the response to a read_committed fetch lists the aborted transactions.
	reader := logread.Reader{Send: t.send, Committed: true, MaxBytes: fetchBytes}
	f, err := reader.Fetch(ctx, log, r.From)
	if err == nil && len(f.RecordBatches) == 0 && r.From >= f.LastStableOffset && !t.ReadCommitted {
		stable := f.LastStableOffset
		reader.Committed = false
		if f, err = reader.Fetch(ctx, log, r.From); err == nil {
			f.LastStableOffset = stable // a transaction that ended meanwhile may have been aborted
		}
	}
	if err != nil || len(f.RecordBatches) > 0 {
		return f, err
	}
	if r.From >= f.HighWatermark || t.ReadCommitted && r.From >= f.LastStableOffset {
		return nil, kerr.OffsetNotAvailable // a new leader's end can lag behind that of the previous one
	}
	return fetchArchived(ctx, reader, logread.PositionAt(log, r.From), f)
}

// fetchArchived is called after a fetch has returned no records. If the offset is in the object
// store, it fetches again and waits for the records. Otherwise there really are no more records.
func fetchArchived(ctx context.Context, reader logread.Reader, at logread.FetchPosition, empty *logread.FetchResult,
) (*logread.FetchResult, error) {
	local, err := reader.ListOffset(ctx, at.LogRange, logread.EarliestLocalTimestamp)
	if err != nil || at.Offset >= local {
		return empty, err
	}
	reader.Wait = archiveWait
	f, err := reader.Fetch(ctx, at.LogRange, at.Offset)
	if err == nil && len(f.RecordBatches) == 0 {
		err = errLoading
	}
	return f, err
}
