package coordinator

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
)

// fetchTimeout is the longest time for which an OffsetFetch waits for other brokers.
const fetchTimeout = 2 * time.Second

// syncPartitionCounts brings the partition counts of each group up to date with the metadata. grown
// lists the topics to which partitions have just been added.
func (s *shard) syncPartitionCounts(grown []*metadata.Topic) {
	if s == nil || s.c.groups.Image == nil {
		return
	}
	s.decideForEachGroup(func(e *groupEntry, _ group.ClockReading) group.Decision {
		for _, t := range grown {
			e.NotePartitionsAdded(t)
		}
		return group.Decision{} // SyncPartitionCounts runs after each decision
	})
}

// AwaitCurrentMetadata waits until this broker's metadata includes every partition that a client
// can know about.
func (c *Coordinator) AwaitCurrentMetadata(ctx context.Context) error {
	if c.sync == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	if err := c.sync(ctx); err != nil {
		return fmt.Errorf("%w: the broker's cluster metadata may be out of date: %s", ErrLoading, err.Error())
	}
	return nil
}

// NewPartitionStartOffsets returns the offsets at which a consumer starts in new partitions. Below
// the log start offset, it would be out of range and might jump to the end. If a leader does not
// respond, the local replica's log start offset is used, or 0, because an error would also block
// the consumer's other partitions.
func (c *Coordinator) NewPartitionStartOffsets(ctx context.Context, offsets map[group.TopicPartition]group.Offset,
) map[group.TopicPartition]int64 {
	var lags []Lag
	starts := map[group.TopicPartition]int64{}
	for tp, o := range offsets {
		starts[tp], _ = replica.LogStart(c.set, o.TopicID, tp.Partition)
		// For an offset beyond the end, the leader reads no record.
		lags = append(lags, Lag{Topic: tp.Topic, Partition: tp.Partition, Offset: math.MaxInt64})
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	c.MeasureLags(ctx, lags)
	for _, l := range lags {
		if l.Start != nil {
			starts[group.TopicPartition{Topic: l.Topic, Partition: l.Partition}] = *l.Start
		}
	}
	return starts
}
