package verify

import (
	"cmp"
	"context"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/util/humanize"
)

// Two compacted logs hold different records, but must still have the same last value for each key.
// A key whose last record is in both logs has the same value, so only the other keys are tracked;
// they are called suspects.

// maxKeys limits how many suspects are tracked for one partition at a time. They take up to about
// 64 MiB.
const maxKeys = 800_000

// confirmations is the number of passes in which a key must differ before it is reported. A key can
// differ in a single pass if compaction removes its tombstone after the pass has read the value but
// before it reads the tombstone.
const confirmations = 3

// digest is a 128-bit hash of a record's key. The seeds are random, so nobody can craft keys that
// collide.
type digest [2]uint64

// lastOffsets holds the offset of a key's last value, if there is one, in the source and in the
// destination.
type lastOffsets struct{ source, dest int64 }

const none = -1

type keyTracker struct {
	seeds    [2]maphash.Seed
	suspects *rawlog.MultiPassKeyTable[digest, lastOffsets]
}

func newKeyTracker(limit int) *keyTracker {
	seeds := [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}
	return &keyTracker{seeds, rawlog.NewMultiPassKeyTable[digest, lastOffsets](limit, func(digest) int { return 1 })}
}

// digestOf returns the digest of a record's key. It returns false if there is no record, or if the
// record has no key or is not committed.
func (k *keyTracker) digestOf(r *rawlog.Record) (digest, bool) {
	if r == nil || r.Key == nil || !r.Committed() {
		return digest{}, false
	}
	return digest{maphash.Bytes(k.seeds[0], r.Key), maphash.Bytes(k.seeds[1], r.Key)}, true
}

func (k *keyTracker) trackKey(s step) {
	if s.source != nil && s.dest != nil && len(k.suspects.Entries) == 0 {
		return
	}
	d, counts := k.digestOf(s.anyRecord())
	switch {
	case !counts || s.trimmed:
	case s.source != nil && s.dest != nil:
		k.suspects.Delete(d)
	default:
		k.suspects.Put(d, lastOffsets{})
	}
}

// compareKeys decides which of the keys that the first pass has remembered really differ. It also
// runs the passes that were postponed to save memory.
func (c *PartitionCheck) compareKeys(ctx context.Context, k *keyTracker) error {
	for {
		for i := 0; i < confirmations && len(k.suspects.Entries) > 0; i++ {
			if err := c.dropMatchingKeys(ctx, k); err != nil {
				return err
			}
		}
		byOffset := func(a, b lastOffsets) int { return cmp.Compare(max(a.source, a.dest), max(b.source, b.dest)) }
		for _, l := range slices.SortedFunc(maps.Values(k.suspects.Entries), byOffset) {
			if l.source > l.dest {
				c.addDifference("a key's latest value on the source, at offset %d, is missing from the destination", l.source)
			} else {
				c.addDifference("a key's latest value in the destination, at offset %d, is missing from the source", l.dest)
			}
		}
		if !k.suspects.NextPass() {
			return nil
		}
		if _, err := c.walkBothLogs(ctx, k.trackKey); err != nil {
			return err
		}
	}
}

// dropMatchingKeys drops the suspects whose last values are equal in the source and the
// destination, or differ for a legitimate reason.
func (c *PartitionCheck) dropMatchingKeys(ctx context.Context, k *keyTracker) error {
	for d := range k.suspects.Entries {
		k.suspects.Entries[d] = lastOffsets{none, none}
	}
	start, err := c.walkBothLogs(ctx, func(s step) {
		d, counts := k.digestOf(s.anyRecord())
		if l, suspect := k.suspects.Entries[d]; counts && suspect {
			k.suspects.Entries[d] = lastOffsets{valueOffsetAfter(l.source, s.source), valueOffsetAfter(l.dest, s.dest)}
		}
	})
	if err != nil {
		return err
	}
	maps.DeleteFunc(k.suspects.Entries, func(_ digest, l lastOffsets) bool {
		return l.source == l.dest || max(l.source, l.dest) < start
	})
	// A record after the compared range lets compaction remove its key's last value within the
	// range.
	var removedSince int64 // offsets that clients have written to the destination, and that have no record now
	for _, log := range []rawlog.Log{c.pair.Source, c.pair.Destination} {
		if len(k.suspects.Entries) == 0 {
			break
		}
		b, err := log.Bounds(ctx)
		if err != nil {
			return err
		}
		removedSince = b.Stable - max(c.pair.MirroredTo, b.Start) // the last iteration, for the destination, counts
		err = rawlog.NewCursor(log, c.result.To, b.Stable).Each(ctx, func(r *rawlog.Record) {
			if r.Offset >= c.pair.MirroredTo {
				removedSince--
			}
			if d, counts := k.digestOf(r); counts {
				k.suspects.Delete(d)
			}
		})
		if err != nil {
			return err
		}
	}
	if removedSince > 0 {
		c.dropKeysDeletedSince(k)
	}
	return nil
}

// dropKeysDeletedSince drops the keys that have no value in the destination, because a client may
// have deleted them after mirroring ended, with a tombstone that compaction has removed.
func (c *PartitionCheck) dropKeysDeletedSince(k *keyTracker) {
	before := len(k.suspects.Entries)
	maps.DeleteFunc(k.suspects.Entries, func(_ digest, l lastOffsets) bool { return l.dest == none })
	if n := before - len(k.suspects.Entries); n > 0 {
		c.note("not compared: %s that may have been deleted from this cluster after mirroring ended", humanize.Count(n, "key"))
	}
}

// valueOffsetAfter returns the offset of a key's last value once the record r of that key is
// applied. The offset is unchanged if r is nil.
func valueOffsetAfter(offset int64, r *rawlog.Record) int64 {
	switch {
	case r == nil:
		return offset
	case r.Value == nil:
		return none
	}
	return r.Offset
}
