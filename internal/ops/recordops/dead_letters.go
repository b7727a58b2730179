package recordops

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/logread"
	"github.com/karstlog/karst/internal/ops/operr"
)

// DeadLetter is a record that a share group has written to its dead-letter topic (KIP-1191).
type DeadLetter struct {
	Topic string // the topic of the record that failed

	record            *kgo.Record
	partition, offset int64
	own               []kgo.RecordHeader // the headers of the latest failure
	omitted           bool
}

// AsDeadLetter reports whether a record is a dead-letter record. One that has failed before has
// several sets of headers, of which the last counts.
func AsDeadLetter(r *kgo.Record) (l DeadLetter, ok bool) {
	for _, h := range r.Headers {
		var err error
		switch h.Key {
		case share.DeadLetterHeaderPrefix + "topic":
			l = DeadLetter{Topic: string(h.Value), record: r, partition: -1, offset: -1}
		case share.DeadLetterHeaderPrefix + "partition":
			l.partition, err = strconv.ParseInt(string(h.Value), 10, 32)
		case share.DeadLetterHeaderPrefix + "offset":
			l.offset, err = strconv.ParseInt(string(h.Value), 10, 64)
		case share.DeadLetterOmittedHeader:
			l.omitted = true
			continue
		}
		if err != nil {
			l.Topic = ""
		}
		if IsDeadLetterHeader(h) {
			l.own = append(l.own, h)
		}
	}
	return l, l.Topic != "" && l.partition >= 0 && l.offset >= 0
}

// IsDeadLetterHeader reports whether a header is one that brokers add to a dead-letter record.
func IsDeadLetterHeader(h kgo.RecordHeader) bool {
	return strings.HasPrefix(h.Key, share.DeadLetterHeaderPrefix)
}

// HasOriginalRecord reports whether the dead-letter record contains a copy of the record that
// failed.
func (l DeadLetter) HasOriginalRecord() bool {
	return l.record.Value != nil || !l.omitted && !isBare(l.record)
}

func isBare(r *kgo.Record) bool {
	return r.Key == nil && r.Value == nil &&
		!slices.ContainsFunc(r.Headers, func(h kgo.RecordHeader) bool { return !IsDeadLetterHeader(h) })
}

// ErrNoOriginalRecord means that the original of a dead-letter record cannot be retrieved, and that
// retrying will not help.
var ErrNoOriginalRecord = errors.New("the dead-letter record does not contain a copy of the original record")

// OriginalRecordReader reads the original records in one topic to which dead-letter records refer.
type OriginalRecordReader struct {
	ops.Client
	logs []ops.LogRange
	last []*kgo.Record // the rest of the last fetched batch, which the next calls often need
}

// FillFromOriginal copies the key, value and headers of the original record into a dead-letter
// record that does not contain them.
func (o *OriginalRecordReader) FillFromOriginal(ctx context.Context, l DeadLetter) error {
	var found *kgo.Record
	retriable := func(err error) bool { return !errors.As(err, new(*kerr.Error)) || kerr.IsRetriable(err) }
	err := ops.Retry{Retriable: retriable, Backoff: 50 * time.Millisecond, Timeout: o.Timeout}.Do(ctx, func() (err error) {
		if found, err = o.read(ctx, l); err != nil {
			o.logs = nil
		}
		return err
	})
	r, why := l.record, ""
	place := fmt.Sprintf("offset %d of partition %d of %s", l.offset, l.partition, l.Topic)
	switch {
	case operr.IsDenied(err):
		why = "cannot be read without the Read permission"
	case err != nil:
		return operr.Wrap("reading "+place, err)
	case found == nil:
		why = "is no longer in the log, or is corrupt"
	case isBare(found):
		why = "is empty"
	case found.Timestamp.After(r.Timestamp) || r.Key != nil && !bytes.Equal(r.Key, found.Key):
		// the topic may have been recreated
		why = "may be a different record: it is newer than the dead-letter record, or has a different key"
	default: // cloning avoids retaining the fetched batch
		r.Key, r.Value, r.Headers = bytes.Clone(found.Key), bytes.Clone(found.Value), nil
		for _, h := range slices.Concat(found.Headers, l.own) {
			r.Headers = append(r.Headers, kgo.RecordHeader{Key: strings.Clone(h.Key), Value: bytes.Clone(h.Value)})
		}
		return nil
	}
	return fmt.Errorf("%w, and the record at %s %s", ErrNoOriginalRecord, place, why)
}

// read returns the record at the offset to which a dead-letter record refers, or nil if the log has
// none there.
func (o *OriginalRecordReader) read(ctx context.Context, l DeadLetter) (_ *kgo.Record, err error) {
	if r := o.fetched(l); r != nil {
		return r, nil
	}
	ctx, cancel := context.WithTimeout(ctx, o.Timeout)
	defer cancel()
	if o.logs == nil {
		if o.logs, err = logread.PartitionLeaders(ctx, o.Client, l.Topic); err != nil {
			return nil, err
		}
	}
	i := slices.IndexFunc(o.logs, func(log ops.LogRange) bool { return int64(log.Partition) == l.partition })
	if i < 0 {
		return nil, nil
	}
	reader := logread.Reader{Send: logread.TransportWithRetries(o.Kafka), MaxBytes: 1, Wait: time.Second}
	f, err := reader.Fetch(ctx, o.logs[i], l.offset)
	switch {
	case errors.Is(err, kerr.OffsetOutOfRange):
		return nil, nil
	case err != nil:
		return nil, err
	case len(f.RecordBatches) == 0 && l.offset < f.HighWatermark: // it is being loaded from the object store
		return nil, logread.ErrPartitionOmitted
	}
	from := kgo.ProcessFetchPartitionOpts{Offset: l.offset, Partition: int32(l.partition)}
	decoded, _ := kgo.ProcessFetchPartition(from, f, kgo.DefaultDecompressor(), nil)
	o.last = decoded.Records
	return o.fetched(l), nil
}

func (o *OriginalRecordReader) fetched(l DeadLetter) *kgo.Record {
	i := sort.Search(len(o.last), func(i int) bool { return o.last[i].Offset >= l.offset })
	if i == len(o.last) || o.last[i].Offset != l.offset || int64(o.last[i].Partition) != l.partition {
		return nil
	}
	return o.last[i]
}
