package restore

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/backup/restore/plan"
)

// --exact restores the records up to a given time from the first backup after that time. By the
// time of that backup, compaction may have removed some of them in favour of later ones, and the
// topic would get a state that it never had. No catalog records what compaction has done, but the
// batches show it: an uncompacted log has a record at every offset. So planning reads those batches
// of each compacted partition.

var errCompacted = errors.New("compaction has removed records")

// checkExact rejects a restore with --exact that would give a compacted topic a wrong state. For
// group offsets it only warns, because an older offset repeats records but loses none.
func (c *chooser) checkExact(ctx context.Context, in *plan.Input) error {
	for _, t := range c.CompactedTopics(c.q.Topic) {
		err := backupstore.ForEachParallel(len(t.Partitions), func(i int) error { return c.checkUncompacted(ctx, c.RangesOf(t.ID, int32(i))) })
		switch {
		case !errors.Is(err, errCompacted):
			if err != nil {
				return err
			}
		case metadata.IsKarstInternal(t.Name):
			in.Warnings = append(in.Warnings, metadata.RestoreNote{
				Text: fmt.Sprintf("Topic %s was compacted after the time given with --at, so groups may be restored "+
					"with older offsets and process some records again.", t.Name),
			})
		default:
			return archive.Rejectedf("--exact cannot restore topic %s, because compaction has since removed records "+
				"that existed at the time given with --at. Omit --exact to restore the topic as it was when a "+
				"backup was taken; `kctl backup list` shows the backup times", t.Name)
		}
	}
	return nil
}

func (c *chooser) checkUncompacted(ctx context.Context, part plan.PartitionRanges) error {
	span, next := part.Next, part.Next.Start
	span.UntilMillis = plan.NoTimeLimit
	err := c.scanBatches(ctx, part.ID, span, 0, visitor{batches: func(batches []byte) error {
		var whole, stopped bool
		if next, whole, stopped = part.Next.CheckContiguousOffsets(batches, next); !whole {
			return errCompacted
		} else if stopped {
			return errPastRestoreTime
		}
		return nil
	}})
	switch {
	// the ingest encounters a lost object too, and reports it
	case errors.Is(err, errPastRestoreTime) || backupstore.IsPermanentlyUnreadable(err):
		return nil
	case err == nil && next < span.End:
		return errCompacted
	}
	return err
}
