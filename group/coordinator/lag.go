package coordinator

import (
	"context"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/share"
	"github.com/karstlog/karst/protocol/batch"
)

// Place is an offset in a partition: where a group reads next.
type Place struct {
	Topic     string
	Partition int32
	Offset    int64 // noOffset: the log start
}

const noOffset = -1

// Distance is how far an offset (a Place) is from the end of its partition.
type Distance struct {
	Known     bool   // false: the leader was unreachable, or the partition does not exist
	End       int64  // the high watermark
	Timestamp int64  // of the record at the offset, in Unix milliseconds; -1: none
	Start     *int64 // the log start; nil from a broker too old to report it
	Producer  *int64 // of the batch at the offset; nil: not known
	Marker    bool   // that batch ends a transaction
}

// Records is the number of records between the offset p and the end. It is never negative: an
// offset beyond the end is left over from a truncated log or a recreated topic.
func (d Distance) Records(p Place) int64 { return max(0, d.End-p.Offset) }

// Behind is the age of the record at the offset p, or 0 if p is at the end. ok is false if the age
// is unknown.
func (d Distance) Behind(p Place, now time.Time) (age time.Duration, ok bool) {
	switch {
	case !d.Known || d.Records(p) > 0 && d.Timestamp < 0:
		return 0, false
	case d.Records(p) == 0:
		return 0, true
	}
	return max(0, now.Sub(time.UnixMilli(d.Timestamp))), true // client timestamps may be in the future
}

// Lag is what a group has yet to read of one partition.
type Lag struct {
	Place
	Distance
	Committed time.Time // when the offset was committed

	// This is set only for share groups, whose offset is the start offset.
	Complete    int64 // records after the start offset that are already done
	LeaderEpoch int32
}

// Lag measures a group's lag in each partition with a committed offset, in order. It returns the same errors as View. It may
// ask other brokers for partitions that they lead.
func (c *Coordinator) Lag(ctx context.Context, id string) ([]Lag, error) {
	var offsets []group.CommittedOffset
	var shared []share.Position
	err := c.View(id, func(g *group.Group) { offsets, shared = g.Offsets(), SharePartitions(g) })
	out := c.unmeasuredLags(offsets)
	if len(shared) > 0 {
		out, err = c.ShareLags(ctx, id, shared)
	}
	if err != nil {
		return nil, err
	}
	c.MeasureAll(ctx, out)
	return out, nil
}

func (c *Coordinator) unmeasuredLags(offsets []group.CommittedOffset) []Lag {
	out, im := make([]Lag, 0, len(offsets)), c.set.Image()
	for _, o := range offsets {
		if t, _ := im.Topic(o.Topic); Current(t, &o.Offset) {
			at := Place{o.Topic, o.Partition, c.Resume(o.Partition, &o.Offset)}
			out = append(out, Lag{Place: at, Committed: time.UnixMilli(o.CommitTime)})
		}
	}
	return out
}

// MeasureAll fills in how far each offset is from the end of its partition. It reads the logs of
// the partitions that this broker leads, and asks the leaders of the others.
func (c *Coordinator) MeasureAll(ctx context.Context, lags []Lag) {
	elsewhere := map[metadata.BrokerID][]int{}
	im := c.set.Image()
	for i := range lags {
		l := &lags[i]
		t, ok := im.Topic(l.Topic)
		if !ok || l.Partition < 0 || int(l.Partition) >= len(t.Partitions) {
			continue
		}
		if leader := t.Partitions[l.Partition].Leader; leader == c.self {
			l.Distance = c.Measure(l.Place)
		} else if leader >= 0 && c.remote != nil {
			elsewhere[leader] = append(elsewhere[leader], i)
		}
	}
	var wg sync.WaitGroup
	for leader, at := range elsewhere {
		wg.Go(func() {
			ask := make([]Place, len(at))
			for j, i := range at {
				ask[j] = lags[i].Place
			}
			for j, d := range c.remote(ctx, leader, ask) {
				if j < len(at) {
					lags[at[j]].Distance = d
				}
			}
		})
	}
	wg.Wait()
}

// Measure returns how far an offset is from the end of a partition that this broker leads. For any
// other partition the result is unknown.
func (c *Coordinator) Measure(p Place) Distance {
	part, err := c.set.Get(p.Topic, p.Partition)
	if err != nil {
		return Distance{}
	}
	ends, err := part.ConfirmedEnds(-1)
	if err != nil {
		return Distance{}
	}
	d := Distance{Known: true, End: ends.HighWatermark, Timestamp: -1, Start: &ends.Start}
	if p.Offset == noOffset {
		p.Offset = ends.Start
	}
	if d.Records(p) == 0 {
		return d
	}
	next := max(p.Offset, ends.Start)
	if b, ok := part.Header(next); ok {
		d.Timestamp, d.Producer, d.Marker = timestampAt(b, next), new(b.ProducerID()), b.Control()
	}
	return d
}

// timestampAt is when the record at an offset was written. The batch's header gives it for the
// first and the last record of the batch; in between, it is interpolated. In a batch that
// compaction has emptied or given a delete horizon, only the last record's timestamp is known.
func timestampAt(b batch.Batch, offset int64) int64 {
	first, last := b.BaseTimestamp(), b.MaxTimestamp()
	if _, horizon := b.DeleteHorizon(); horizon || b.RecordCount() == 0 || b.LogAppendTime() {
		return last
	}
	n := int64(b.LastOffsetDelta())
	if n == 0 || last <= first {
		return first
	}
	return first + int64(float64(last-first)*(float64(min(offset-b.BaseOffset(), n))/float64(n)))
}
