package delivery

import (
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
)

// Once the log has deleted offsets, it is impossible to know which of them held records. So a queue
// advances past markers and aborted records as soon as they are next, without waiting for a fetch.
// A loss then begins with a real record, and its count is too high only by the markers and aborted
// records that followed that record.
//
// A group without members has no queue in memory. Its coordinator measures its lag every minute,
// and that loads the queue if there is something to count or to skip, or a dead-letter record to
// write.

// maxRefreshBatches and maxSkippedBytes bound how much one call of refresh reads.
const maxRefreshBatches = 1000

// refresh brings a loaded queue up to date with the time and the log.
func (q *queue) refresh() {
	ends, err := q.part.OffsetBounds(q.epoch)
	if err != nil {
		return
	}
	from, committed := ends.HighWatermark, false
	q.update(func(p *share.Partition) {
		p.ObserveLogEnd(q.s.clocks(), ends.HighWatermark)
		p.ResetLostRecordCount(q.dismissedMs.Load())
		p.DiscardBelowLogStart(ends.Start)
		from, committed = p.FirstUndeliveredOffset(), p.Config.ReadCommitted
	})
	if q.deliverable.Load() == from+1 {
		return
	}
	to, found := skipUndeliverable(q.part, ends, from, committed, maxRefreshBatches)
	if found {
		q.deliverable.Store(to + 1)
	}
	if to > from {
		q.update(func(p *share.Partition) { p.SkipOffsets(from, to-1) })
	}
}

// skipUndeliverable starts at an offset, skips up to the given number of batches that have nothing
// for a consumer, and returns the offset after them. found reports whether a record comes next. It
// reads only the local log.
func skipUndeliverable(part *replica.Partition, ends replica.OffsetBounds, at int64, committed bool, batches int,
) (next int64, found bool) {
	end := ends.HighWatermark
	if committed {
		end = ends.Stable
	}
	for read := 0; at < end && batches > 0 && read < maxSkippedBytes; batches-- {
		header, err := part.PeekBatches(at, batch.HeaderSize, false)
		if err != nil || len(header) < batch.HeaderSize || batch.IsLegacy(header) {
			break
		}
		b := batch.Batch(header)
		var aborted []files.AbortedTxn
		if committed && b.Transactional() && !b.Control() {
			if aborted, err = part.PeekAbortedTxns(at, b.NextOffset()); err != nil {
				break
			}
		}
		if !isUndeliverable(b, aborted) {
			return at, true
		}
		whole, _ := part.PeekBatches(at, 1, true) // after an error, Next fails too
		if b, _, err = batch.SplitFirst(whole); err != nil || b.Check() != nil || !isUndeliverable(b, aborted) {
			break // a corrupt header must not archive records
		}
		at, read = b.NextOffset(), read+len(b)
	}
	return at, false
}

// loadIfOutdated starts to load a queue if refresh would change its stored state, and reports
// whether this broker counts the queue's losses. It skips a partition that is ingesting, because
// its mirror would mistake the change for a read by the group.
func (s *Service) loadIfOutdated(key share.Key, part *replica.Partition, stored kctlmsg.LagQuery) (counts bool) {
	t, ok := s.o.Set.Image().TopicByID(key.Topic)
	ends, err := part.OffsetBounds(-1)
	if !ok || err != nil || int(key.Partition) >= len(t.Partitions) || t.Partitions[key.Partition].Ingest != nil {
		return false
	}
	next, layers := max(stored.Offset, ends.Start), s.o.Set.ConfigLayers(s.o.Set.Image(), t.Name)
	// Where retention deletes nothing, no marker can come to look like a lost record.
	if !layers.TopicValueEquals("cleanup.policy", "compact") {
		next, _ = skipUndeliverable(part, ends, next, s.o.Settings(key.Group).ReadCommitted, 1)
	}
	if next == stored.Offset && stored.DismissedMs == 0 && stored.AwaitingDLQ == 0 {
		return true
	}
	if q, err := s.queue(key); err == nil {
		q.noteDismissal(stored.DismissedMs)
		q.mu.Lock()
		defer q.mu.Unlock()
		q.startWorkerLocked()
	}
	return true
}

func (q *queue) noteDismissal(throughMs int64) {
	if throughMs != 0 {
		q.dismissedMs.Store(throughMs)
	}
}
