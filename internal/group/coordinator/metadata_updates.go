package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/group"
)

// followMetadata creates and drops shards as the leadership of the partitions moves, and drops the
// offsets of deleted topics. It acts on a metadata image only after the local replicas have become
// leaders or followers according to that image.
func (c *Coordinator) followMetadata(ctx context.Context, wg *sync.WaitGroup) error {
	sub := c.sub()
	var topic *metadata.Topic
	for {
		im, delta, err := c.nextImage(ctx, sub, topic)
		if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
			c.reconcileShards(ctx, wg, topic)
			continue
		}
		if err == nil {
			err = c.set.WaitApplied(ctx, im.Index())
		}
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}
			return fmt.Errorf("failed to read cluster metadata updates: %w", err)
		}
		var deleted, grown []*metadata.Topic
		shardsChanged := false
		for _, t := range delta.Topics {
			switch {
			case t.Name == OffsetsTopic:
				topic, _ = im.Topic(OffsetsTopic) // a restore replaces it, which makes two changes
				shardsChanged = true
			case t.Before != nil && t.After == nil:
				deleted = append(deleted, t.Before)
			case t.Before != nil && len(t.After.Partitions) > len(t.Before.Partitions):
				grown = append(grown, t.Before)
			}
		}
		// A new shard may load offsets without a topic id that belong to a recreated topic, so the
		// deletions come first. The shard looks for deleted topics itself.
		c.topicsDeleted(deleted)
		if shardsChanged || c.isMissingLog(topic) {
			c.reconcileShards(ctx, wg, topic)
		}
		if len(grown) > 0 {
			for _, s := range *c.shards.Load() {
				s.syncPartitionCounts(grown)
			}
		}
	}
}

// nextImage waits for the next metadata image. It times out while a partition has no log, because a
// log that could not be opened on a full or stalled disk is opened later, without a change of the
// image.
func (c *Coordinator) nextImage(ctx context.Context, sub replica.Subscription, t *metadata.Topic) (*metadata.Image, metadata.Delta, error) {
	if c.isMissingLog(t) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, loadRetryDelay)
		defer cancel()
	}
	return sub.Next(ctx)
}

// isMissingLog reports whether a partition that this broker leads has no shard, or one without a log.
func (c *Coordinator) isMissingLog(t *metadata.Topic) bool {
	for i, s := range *c.shards.Load() {
		if c.coordinates(&t.Partitions[i]) && (s == nil || !s.hadLog) {
			return true
		}
	}
	return false
}

// coordinates reports whether this broker should have a shard for a partition. A partition that is
// being restored gets no shard: its log is incomplete, and is opened only after the topics for
// which it stores offsets.
func (c *Coordinator) coordinates(p *metadata.Partition) bool {
	return p.Leader == c.self && p.Ingest == nil
}

// reconcileShards creates and drops shards to match the partitions that this broker leads.
func (c *Coordinator) reconcileShards(ctx context.Context, wg *sync.WaitGroup, t *metadata.Topic) {
	old := *c.shards.Load()
	var next []*shard
	if t != nil {
		next = make([]*shard, len(t.Partitions))
	}
	var fresh []*shard
	for i := range next {
		p := &t.Partitions[i]
		if !c.coordinates(p) {
			continue
		}
		part, err := c.set.ByID(t.ID, int32(i))
		if err != nil {
			c.logger.Debug("cannot act as the group coordinator for an offsets topic partition",
				"topic", OffsetsTopic, "partition", i, "err", err)
			continue
		}
		if i < len(old) && old[i] != nil && old[i].part == part && old[i].epoch == p.LeaderEpoch {
			next[i] = old[i]
			continue
		}
		next[i] = newShard(c, part, p.LeaderEpoch)
		fresh = append(fresh, next[i])
	}
	c.shards.Store(&next)
	for _, s := range old {
		if s != nil && !slices.Contains(next, s) {
			s.close(ErrNotCoordinator)
		}
	}
	for _, s := range fresh {
		wg.Go(func() { s.load(ctx) })
	}
}

// OffsetBelongsToTopic reports whether an offset was committed for the topic now, and not for a
// deleted topic of the same name. now is nil if no topic has that name. The check is needed because
// the offsets of a deleted topic are dropped only after they have been saved, and not at all after
// a failover.
func OffsetBelongsToTopic(now *metadata.Topic, o *group.Offset) bool {
	return o.BelongsToTopic(now)
}
