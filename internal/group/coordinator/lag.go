package coordinator

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/files"
)

// SetTypicalCommitDelay replaces a group's typical commit delay, if this broker still coordinates
// the group.
func (c *Coordinator) SetTypicalCommitDelay(id string, h kctlmsg.TypicalCommitDelay) {
	if s, err := c.shardOf(id); err == nil {
		_ = s.viewGroup(id, func(g *group.Group) { g.SetTypicalCommitDelay(h) }) // after an error, the next coordinator measures it again
	}
}

// LagQuery identifies the offset in a partition at which a group reads next, and from which its lag
// is measured.
type LagQuery struct {
	Topic       string
	Partition   int32
	Offset      int64 // -1: the log start
	UnseenEpoch int32 // see UnreadLeaderEpoch

	ShareGroup  string // see kctlmsg.LagQuery
	ResetMs     int64
	DismissedMs int64
	NewGroup    string
	AwaitingDLQ int64

	PassedFrom, PassedTo int64
}

// LagResult is the response of a partition's leader to a LagQuery. It is sent between brokers as
// kctlmsg.LagResult, which documents the fields.
type LagResult struct {
	Known     bool // false: the leader was unreachable, or the partition does not exist
	End       int64
	Timestamp int64
	Start     *int64
	Producer  *int64
	Next      *int64
	RewindTo  *int64
	Deferred  *kctlmsg.DeferredRecords

	OutOfRangeBelow int64
	Skipped         int64
	First           *int64
}

// PositionAt returns the position of a group at the offset that was measured. d.Known must be true.
func (d LagResult) PositionAt(offset int64) lag.Position {
	unknown := new(int64(lag.Unknown))
	p := lag.NewPosition(*cmp.Or(d.RewindTo, &offset), *cmp.Or(d.Start, unknown), d.End)
	p.Queue = lag.NewShareQueue(d.Deferred)
	if d.Next != nil {
		p.Next.Offset = *d.Next
	}
	if p.NeedsNextRecordSearch() && (d.Producer != nil || d.Timestamp >= 0) {
		p.Next.Found, p.Next.Timestamp, p.Next.Producer = true, d.Timestamp, *cmp.Or(d.Producer, unknown)
	}
	return p
}

// Lag is a group's lag in one partition.
type Lag struct {
	LagQuery
	LagResult
	Committed time.Time // when the offset was committed

	// This is set only for share groups, whose offset is the start offset.
	Complete    int64 // records after the start offset that are already done
	LeaderEpoch int32
	Discarded   kctlmsg.DiscardedRecords
}

// Position returns the group's position in the partition. l.Known must be true.
func (l Lag) Position() lag.Position {
	p := l.PositionAt(l.Offset)
	p.Done, p.Queue.Discarded = l.Complete, l.Discarded
	return p
}

// MeasureGroupLag measures a group's lag in each partition with a committed offset, in order. It
// returns the same errors as WithGroup. It may ask other brokers for partitions that they lead.
func (c *Coordinator) MeasureGroupLag(ctx context.Context, id string) ([]Lag, error) {
	var offsets []group.CommittedOffset
	var shared []share.PartitionOffset
	err := c.WithGroup(id, func(g *group.Group) { offsets, shared = g.Offsets(), SharePartitions(g) })
	out := c.unmeasuredLags(offsets)
	if len(shared) > 0 {
		out, err = c.ShareStartOffsets(ctx, id, shared)
	}
	if err != nil {
		return nil, err
	}
	c.MeasureLags(ctx, out)
	return out, nil
}

func (c *Coordinator) unmeasuredLags(offsets []group.CommittedOffset) []Lag {
	out, im := make([]Lag, 0, len(offsets)), c.set.Image()
	for _, o := range offsets {
		if t, _ := im.Topic(o.Topic); OffsetBelongsToTopic(t, &o.Offset) {
			at := LagQuery{
				Topic: o.Topic, Partition: o.Partition,
				Offset: c.ResumeOffset(o.Partition, &o.Offset), UnseenEpoch: UnreadLeaderEpoch(&o.Offset),
			}
			out = append(out, Lag{LagQuery: at, Committed: time.UnixMilli(o.CommitTime)})
		}
	}
	return out
}

// MeasureLags fills in how far each offset is from the end of its partition. It reads the logs of
// the partitions that this broker leads, and asks the leaders of the others.
func (c *Coordinator) MeasureLags(ctx context.Context, lags []Lag) {
	elsewhere := map[metadata.BrokerID][]int{}
	im := c.set.Image()
	for i := range lags {
		l := &lags[i]
		t, ok := im.Topic(l.Topic)
		if !ok || l.Partition < 0 || int(l.Partition) >= len(t.Partitions) {
			continue
		}
		if leader := t.Partitions[l.Partition].Leader; leader == c.self {
			l.LagResult = c.MeasureLocalLag(l.LagQuery)
		} else if leader >= 0 && c.remote != nil {
			elsewhere[leader] = append(elsewhere[leader], i)
		}
	}
	var wg sync.WaitGroup
	for leader, at := range elsewhere {
		wg.Go(func() {
			ask := make([]LagQuery, len(at))
			for j, i := range at {
				ask[j] = lags[i].LagQuery
			}
			for j, d := range c.remote(ctx, leader, ask) {
				if j < len(at) {
					lags[at[j]].LagResult = d
				}
			}
		})
	}
	wg.Wait()
}

// MeasureLocalLag returns how far an offset is from the end of a partition that this broker leads.
// For any other partition the result is unknown.
func (c *Coordinator) MeasureLocalLag(p LagQuery) LagResult {
	part, err := c.set.Get(p.Topic, p.Partition)
	if err != nil {
		return LagResult{}
	}
	ends, err := part.ConfirmedOffsetBounds(-1)
	if err != nil {
		return LagResult{}
	}
	at := lag.NewPosition(part.ResumeOffset(p.Offset, p.UnseenEpoch), ends.Start, ends.HighWatermark)
	waits := c.skipRetries(p, &at)
	searchLog(part, &at, ends.Stable)
	d := LagResult{
		Known: true, End: at.End, Start: &at.Start, Timestamp: at.Next.Timestamp, Next: &at.Next.Offset,
		Deferred: waits, OutOfRangeBelow: part.OutOfRangeFetchEnd(),
		Skipped: part.CountSkippedOffsets(p.PassedFrom, p.PassedTo),
	}
	if p.NewGroup != "" && c.queues != nil {
		if first, found := c.queues.FirstOffset(part, p.NewGroup, p.UnseenEpoch); found {
			d.First = &first
		}
	}
	if at.Committed < p.Offset {
		d.RewindTo = &at.Committed
	}
	if at.Next.Found {
		d.Producer = &at.Next.Producer
	}
	return d
}

// searchLog scans the batches of a leader's log until it finds the position's next record. The
// first read is small, since one header is usually enough. After an error, the search stays
// unfinished.
func searchLog(part *replica.Partition, at *lag.Position, stable int64) {
	const firstRead, laterReads = 512, 64 << 10
	txns := abortedTxns{part: part, stable: stable}
	for size, read := firstRead, 0; at.NeedsNextRecordSearch() && read < lag.MaxNextRecordSearchBytes; size = laterReads {
		later := size == laterReads
		batches, err := part.PeekBatches(at.Next.Offset, size, later)
		if err != nil || !at.ScanForNextRecord(batches, txns.contain) && later {
			return
		}
		read += len(batches)
	}
}

// abortedTxns identifies the batches that a read_committed consumer would drop. It reads the
// transaction index only when it meets a transactional batch, and then for many batches in one
// read.
type abortedTxns struct {
	part           *replica.Partition
	stable, listed int64 // the last stable offset, and the offset up to which list is complete
	list           []files.AbortedTxn
}

func (a *abortedTxns) contain(b batch.Batch) bool {
	const span = 4096
	offset := b.BaseOffset()
	if !b.Transactional() || b.Control() || offset >= a.stable {
		return false
	}
	if offset >= a.listed {
		a.listed = offset + span
		a.list, _ = a.part.PeekAbortedTxns(offset, a.listed) // without it, the records count as unread
	}
	return slices.ContainsFunc(a.list, func(t files.AbortedTxn) bool {
		return t.ProducerID == b.ProducerID() && t.First <= offset && offset <= t.Last
	})
}
