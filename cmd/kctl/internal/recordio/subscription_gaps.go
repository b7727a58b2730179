package recordio

import (
	"errors"

	"github.com/karstlog/karst/ops"
)

// A client whose position falls below the log start offset goes on without a word, as Kafka's do.

// errOvertaken ends a subscription that could not read all that its partitions had at the beginning.
var errOvertaken = errors.New("the output is incomplete: records were deleted before they could be read")

// noteDeleted says which offsets the member has missed, if the log now starts after its position.
func (r *subscriber) noteDeleted(tp ops.TopicPartition, logStart int64) {
	at, known := r.next[tp]
	if logStart <= at {
		return
	}
	if c, ok := r.cl.CommittedOffsets()[tp.Topic][tp.Partition]; ok && c.Offset >= 0 {
		at, known = max(at, c.Offset), true // another member may have read further
	}
	if !known || logStart <= at {
		return
	}
	r.s.Warn("%s: offsets %d to %d were deleted before they could be read", tp, at, logStart-1)
	g, bounded := r.logs[tp]
	r.overtaken = r.overtaken || bounded && max(at, g.Start) < min(logStart, g.End)
	r.next[tp] = logStart
}
