package failback

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/ops/operr"
)

// Compaction removes a tombstone after delete.retention.ms, and a key that was deleted locally
// would then keep its old value at the source. The settings do not show whether that has happened,
// because they can change. So the keys of both logs are compared, and the missing tombstones are
// recreated. Each is assigned a local offset at which there is no record to send; the removal of
// the original tombstone has left such an offset. They are thus sent like any other record, and the
// checkpoints and the translation of offsets remain valid.
//
// mirror.KeyComparison cannot find these keys: it pairs records by their offsets, which differ
// between the two logs once a record has been sent back.

// maxKeyBytes limits the memory for the keys of one partition. More keys take more passes.
const maxKeyBytes = 32 << 20

// keyOverhead is about what a map needs for an entry besides the key.
const keyOverhead = 64

// KeysWithRemovedTombstones returns the sorted keys that have a value at the source, but were
// deleted locally by a tombstone that is not among the records still to be sent below end.
// RecoverProgress must be called first.
func (p *PartitionSender) KeysWithRemovedTombstones(ctx context.Context, end int64) (keys []string, _ error) {
	if !p.Compacted {
		return nil, nil
	}
	if whole, err := p.isUncompacted(ctx, end); whole || err != nil {
		return nil, operr.Wrap("failed to read records from this cluster", err)
	}
	values := rawlog.NewMultiPassKeyTable[string, int64](p.keyBytes, func(key string) int { return len(key) + keyOverhead })
	for more := true; more; more = values.NextPass() {
		err := rawlog.NewCursor(p.Source, 0, p.at.source).Each(ctx, func(r *rawlog.Record) {
			switch {
			case !r.Committed() || r.Key == nil:
			case r.Value == nil:
				values.Delete(string(r.Key))
			default:
				values.Put(string(r.Key), r.Offset)
			}
		})
		if err != nil {
			return nil, operr.Wrap("failed to read keys from the source", err)
		}
		deleted, err := p.deletedLocally(ctx, values.Entries, end)
		if err != nil {
			return nil, operr.Wrap("failed to read keys from this cluster", err)
		}
		keys = append(keys, deleted...)
	}
	slices.Sort(keys)
	return keys, nil
}

// isUncompacted reports whether nothing that was written since the cutover has been removed,
// neither from this replica nor from those that earlier runs have read. That avoids reading both
// logs in full.
func (p *PartitionSender) isUncompacted(ctx context.Context, end int64) (bool, error) {
	var present, passed int64
	err := rawlog.NewCursor(p.Local, p.CutoverOffset, end).Each(ctx, func(r *rawlog.Record) {
		present++
		if r.Committed() && r.Offset < p.at.local {
			passed++
		}
	})
	return present >= end-p.CutoverOffset && passed == p.SentRecords(), err
}

// deletedLocally returns those keys of values that have no value in the local log, and no record
// left to send. A key whose value is below the local log start offset was removed by retention or a
// trim, and does not count as deleted.
func (p *PartitionSender) deletedLocally(ctx context.Context, values map[string]int64, end int64) ([]string, error) {
	deleted := maps.Clone(values)
	in := rawlog.NewCursor(p.Local, 0, end)
	err := in.Each(ctx, func(r *rawlog.Record) {
		switch offset, atSource := values[string(r.Key)]; {
		case !atSource || !r.Committed() || r.Key == nil:
		case r.Value != nil || r.Offset >= p.at.local:
			delete(deleted, string(r.Key))
		default:
			deleted[string(r.Key)] = offset
		}
	})
	maps.DeleteFunc(deleted, func(_ string, offset int64) bool { return offset < in.Start })
	return slices.Collect(maps.Keys(deleted)), err
}

// outgoingRecords yields the records to send: the committed records of the local log and, in the
// gaps between them, a tombstone for each key in deleted.
type outgoingRecords struct {
	in               *rawlog.Cursor
	next, end        int64          // the offset range that is still to be yielded
	ahead            *rawlog.Record // read from in, and not yielded yet
	deleted          []string
	timestamp        int64   // of the tombstones
	tombstoneOffsets []int64 // the offsets that were assigned to the tombstones
}

// nextRecord returns nil at the end.
func (o *outgoingRecords) nextRecord(ctx context.Context) (r *rawlog.Record, err error) {
	if o.ahead == nil {
		if o.ahead, err = nextCommitted(ctx, o.in); err != nil {
			return nil, operr.Wrap("failed to read records from this cluster", err)
		}
	}
	taken := o.end
	if o.ahead != nil {
		taken = o.ahead.Offset
	}
	switch {
	case len(o.deleted) > 0 && o.next < taken:
		r = &rawlog.Record{Offset: o.next, Timestamp: o.timestamp, Key: []byte(o.deleted[0])}
		o.deleted, o.tombstoneOffsets = o.deleted[1:], append(o.tombstoneOffsets, o.next)
	case o.ahead != nil:
		r, o.ahead = o.ahead, nil
	default:
		return nil, nil
	}
	o.next = r.Offset + 1
	return r, nil
}

// unsentTombstonesError lists the keys for whose tombstones no offset was left. That happens only
// if an earlier run has passed those offsets, with another replica or an earlier release.
func unsentTombstonesError(keys []string) error {
	const named = 10
	return &operr.Error{
		Kind: operr.KindPrecondition,
		Text: fmt.Sprintf("the source still has values for keys that were deleted from this cluster (%d in total): "+
			"%.100q; cancel the failback, and produce new tombstones for those keys in this cluster",
			len(keys), keys[:min(len(keys), named)]),
	}
}
