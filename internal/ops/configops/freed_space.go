package configops

import (
	"context"
	"math"
	"time"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/grace"
)

// noticeableBytes is the size of a loss from which it is worth reporting the disk space that is
// freed.
const noticeableBytes = 256 << 10

// describeFreed returns a clause on the disk space that a lower retention frees. That can be much
// less than the size of the affected records. firstRetained has the first offsets that retention.ms
// retains.
func (l *loss) describeFreed(ctx context.Context, c ops.Client, firstRetained map[ops.TopicPartition]int64) string {
	if !l.ms.set && !l.bytes.set || l.size < noticeableBytes {
		return ""
	}
	affected, keep := map[int32]ops.TopicPartition{}, int64(-1)
	for _, g := range l.ranges {
		affected[g.Partition] = g.TopicPartition
	}
	if l.bytes.set {
		keep = l.bytes.n
	}
	logs := ops.LeaderSegments(ctx, c, l.topic, func(partition int32) bool { _, ok := affected[partition]; return ok })
	if len(logs) < len(affected) {
		return "; cannot determine how much disk space this frees"
	}
	period := grace.RetentionGracePeriod(time.Duration(min(l.ms.n, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond)
	var freed, delayed int64
	for partition, segments := range logs {
		start := firstRetained[affected[partition]]
		all := segments.BytesFreedByDeletion(start, keep)
		if i := segments.FirstWrittenWithin(period.Milliseconds()); i >= 0 {
			start = min(start, segments.Ends[i]-1)
		}
		now := segments.BytesFreedByDeletion(start, keep)
		freed, delayed = freed+now, delayed+all-now
	}
	text := "; only whole segments are deleted, so this initially frees " + humanize.Size(freed) + " per replica"
	if delayed > 0 {
		text += ", and another " + humanize.Size(delayed) + " of recently written records within " +
			humanize.Duration(period)
	}
	return text
}

// firstKept returns the offset after the segments that a retention.bytes of keep deletes, or 0.
func firstKept(l kctlmsg.LogSegments, keep int64) (offset int64) {
	for i, freed := 0, l.BytesFreedByDeletion(0, keep); freed > 0; i++ {
		offset, freed = l.Ends[i], freed-l.Sizes[i]
	}
	return offset
}
