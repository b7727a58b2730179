package interop

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// The mirror test checks both clusters with the reader in this file, which shares no code with
// Karst. It sends Fetch requests itself, because a consumer does not report when it has passed the
// last marker or gap of a partition.

type partitionID struct {
	topic  string
	number int32
}

func (p partitionID) String() string { return fmt.Sprint(p.topic, "/", p.number) }

// content is what an application sees of a record. Key and value are quoted, or the word null.
type content struct {
	key, value, headers string
	timestamp           int64 // -1 in message format 0
}

type storedRecord struct {
	offset, producer int64
	marker           bool
	content
}

type partitionLog struct {
	start, end int64
	records    []storedRecord
}

type partitionLogs map[partitionID]partitionLog

// readLogs returns the partitions of the given topics, or of all that are not internal. If
// committed is set, it returns what an application reads; otherwise it includes aborted records and
// markers.
func readLogs(ctx context.Context, bootstrap string, committed bool, only ...string) (partitionLogs, error) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Fetch), 12) // the last with topic names
	cl := orPanic(kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.MaxVersions(versions)))
	defer cl.Close()
	admin := kadm.NewClient(cl)
	topics, err := admin.ListTopics(ctx, only...)
	if err := cmp.Or(err, topics.Error()); err != nil {
		return nil, err
	}
	starts, startErr := admin.ListStartOffsets(ctx, topics.Names()...)
	listEnds := admin.ListEndOffsets
	if committed {
		listEnds = admin.ListCommittedOffsets
	}
	ends, endErr := listEnds(ctx, topics.Names()...)
	if err := errors.Join(startErr, endErr, starts.Error(), ends.Error()); err != nil {
		return nil, err
	}
	logs := partitionLogs{}
	for name, topic := range topics {
		for number, p := range topic.Partitions {
			id := partitionID{name, number}
			log := partitionLog{start: starts[name][number].Offset, end: ends[name][number].Offset}
			if err := log.read(ctx, cl.Broker(int(p.Leader)), id, committed); err != nil {
				return nil, fmt.Errorf("%s: %w", id, err)
			}
			logs[id] = log
		}
	}
	return logs, nil
}

func (l *partitionLog) read(ctx context.Context, leader *kgo.Broker, id partitionID, committed bool) error {
	for at := l.start; at < l.end; {
		from := kmsg.NewFetchRequestTopicPartition()
		from.Partition, from.FetchOffset, from.PartitionMaxBytes = id.number, at, 1<<20
		req := kmsg.NewPtrFetchRequest()
		req.Topics = []kmsg.FetchRequestTopic{{Topic: id.topic, Partitions: []kmsg.FetchRequestTopicPartition{from}}}
		opts := kgo.ProcessFetchPartitionOpts{Offset: at, KeepControlRecords: !committed}
		if committed {
			req.IsolationLevel, opts.IsolationLevel = 1, kgo.ReadCommitted()
		}
		resp, err := req.RequestWith(ctx, leader)
		if err != nil {
			return err
		}
		if len(resp.Topics) == 0 {
			return fmt.Errorf("fetch failed with code %d", resp.ErrorCode)
		}
		fetched, next := kgo.ProcessFetchPartition(opts, &resp.Topics[0].Partitions[0], anyLZ4, nil)
		if fetched.Err != nil || next == at {
			return errors.Join(fmt.Errorf("the reader stands at %d of %d", at, l.end), fetched.Err)
		}
		for _, r := range fetched.Records {
			l.records = append(l.records, storedRecord{r.Offset, r.ProducerID, r.Attrs.IsControl(), contentOf(r)})
		}
		at = next
	}
	return nil
}

func contentOf(r *kgo.Record) content {
	c := content{key: quoted(r.Key), value: quoted(r.Value), timestamp: max(r.Timestamp.UnixMilli(), -1)}
	for _, h := range r.Headers {
		c.headers += h.Key + "=" + quoted(h.Value) + " "
	}
	return c
}

func quoted(b []byte) string {
	if b == nil {
		return "null"
	}
	return `"` + string(b) + `"`
}

// anyLZ4 also reads the frames of message format 0, whose header has a wrong checksum (KIP-57).
var anyLZ4 = lz4ChecksumFixer{kgo.DefaultDecompressor()}

type lz4ChecksumFixer struct{ kgo.Decompressor }

func (d lz4ChecksumFixer) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	const wrong, right = "\x04\x22\x4d\x18\x60\x40\x1a", "\x04\x22\x4d\x18\x60\x40\x82"
	if rest, ok := bytes.CutPrefix(src, []byte(wrong)); ok {
		src = append([]byte(right), rest...)
	}
	return d.Decompressor.Decompress(src, codec)
}

// contents returns the records without their offsets.
func (l partitionLog) contents(timestamps bool) (all []content) {
	for _, r := range l.records {
		if !timestamps {
			r.timestamp = 0
		}
		all = append(all, r.content)
	}
	return all
}

// lastOfEachKey returns what every compaction of the log must keep.
func (l partitionLog) lastOfEachKey() partitionLog {
	last := map[string]storedRecord{}
	for _, r := range l.records {
		last[r.key] = r
	}
	byOffset := func(a, b storedRecord) int { return cmp.Compare(a.offset, b.offset) }
	l.records = slices.SortedFunc(maps.Values(last), byOffset)
	return l
}

// sharedWith returns the records whose offsets the other log has too.
func (l partitionLog) sharedWith(other partitionLog) partitionLog {
	has := map[int64]bool{}
	for _, r := range other.records {
		has[r.offset] = true
	}
	l.records = slices.DeleteFunc(slices.Clone(l.records), func(r storedRecord) bool { return !has[r.offset] })
	return l
}

// firstDifference returns nil for equal lists.
func firstDifference[T comparable](got, want []T) error {
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Errorf("number %d is %+v, want %+v", i, got[i], want[i])
		}
	}
	switch {
	case len(got) < len(want):
		return fmt.Errorf("%d of %d, without %+v", len(got), len(want), want[len(got)])
	case len(got) > len(want):
		return fmt.Errorf("%d instead of %d, with %+v", len(got), len(want), got[len(want)])
	}
	return nil
}
