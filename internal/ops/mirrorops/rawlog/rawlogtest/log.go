// Package rawlogtest provides an in-memory partition for testing code that reads through rawlog.
package rawlogtest

import (
	"context"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/protocol/batch"
)

// Log is a rawlog.Log whose pages have at most two batches.
type Log struct {
	Start, End int64
	Batches    []batch.Batch
	// BeforeFetch may change the log during a read. Its error fails the fetch.
	BeforeFetch func(offset int64) error

	open    []int64 // the first offset of the open transaction, if there is one
	aborted [][2]int64
}

const txnProducer = 7

// New creates a log from the words of a script. See AppendScript.
func New(script string) *Log { return new(Log).AppendScript(script) }

// AppendScript appends an offset for each word: "k=v" is a record, "k" a tombstone, "+k=v" a record
// of a transaction, "commit" and "abort" are markers, "." is a record that compaction has removed,
// and "gap" is an offset that a mirror could not copy.
func (l *Log) AppendScript(script string) *Log {
	for word := range strings.FieldsSeq(script) {
		switch word {
		case ".":
			l.AppendBatch(batch.WithoutRecords(BuildBatch(batch.BuilderOptions{}, batch.Record{})))
		case "gap":
			l.AppendBatch(batch.NewGapFiller(0, 1, 0))
		case "commit", "abort":
			if word == "abort" && l.open != nil {
				l.aborted = append(l.aborted, [2]int64{l.open[0], l.End})
			}
			l.open = nil
			l.AppendBatch(batch.EndTxnMarker(batch.TxnMarker{ProducerID: txnProducer, Commit: word == "commit"}))
		default:
			l.writeRecord(word)
		}
	}
	return l
}

func (l *Log) writeRecord(word string) {
	var o batch.BuilderOptions
	word, inTxn := strings.CutPrefix(word, "+")
	if inTxn {
		o = batch.BuilderOptions{ProducerID: txnProducer, Transactional: true}
		l.open = append(l.open, l.End)
	}
	key, value, hasValue := strings.Cut(word, "=")
	r := batch.Record{Timestamp: 1000 + l.End, Key: []byte(key)}
	if hasValue {
		r.Value = []byte(value)
	}
	l.AppendBatch(BuildBatch(o, r))
}

// BuildBatch builds a batch of valid records.
func BuildBatch(o batch.BuilderOptions, records ...batch.Record) batch.Batch {
	w := batch.NewBuilder(o)
	for _, r := range records {
		_ = w.Append(r) // Build returns the first error
	}
	b, err := w.Build()
	if err != nil {
		panic(err)
	}
	return b
}

// AppendBatch appends a batch and returns its base offset.
func (l *Log) AppendBatch(b batch.Batch) int64 {
	b = slices.Clone(b)
	b.SetBaseOffset(l.End)
	l.Batches, l.End = append(l.Batches, b), b.NextOffset()
	return b.BaseOffset()
}

// CompactBatch removes the records of the batch at an offset, as compaction does.
func (l *Log) CompactBatch(offset int64) {
	for i, b := range l.Batches {
		if b.BaseOffset() == offset {
			l.Batches[i] = batch.WithoutRecords(b)
		}
	}
}

// Bounds is part of rawlog.Log.
func (l *Log) Bounds(context.Context) (rawlog.Bounds, error) {
	return rawlog.Bounds{Start: l.Start, Stable: slices.Min(append([]int64{l.End}, l.open...)), End: l.End}, nil
}

// Fetch is part of rawlog.Log.
func (l *Log) Fetch(_ context.Context, offset int64) (rawlog.FetchedPage, error) {
	if l.BeforeFetch != nil {
		if err := l.BeforeFetch(offset); err != nil {
			return rawlog.FetchedPage{}, err
		}
	}
	page, n := rawlog.FetchedPage{Start: l.Start}, 0
	for _, b := range l.Batches {
		if offset >= l.Start && b.LastOffset() >= offset && n < 2 {
			page.Batches, n = append(page.Batches, b...), n+1
		}
	}
	for _, a := range l.aborted {
		if a[1] >= offset {
			page.Filter.Add(txnProducer, a[0])
		}
	}
	return page, nil
}
