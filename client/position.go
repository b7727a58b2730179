package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Position selects an offset in every partition: a fixed offset, the start, the end, or a
// timestamp. The zero value is Earliest.
type Position struct {
	kind  positionKind
	value int64 // an offset, or milliseconds
}

type positionKind int8

const (
	earliest positionKind = iota
	latest
	offset
	instant
)

// Earliest is the oldest retained record.
func Earliest() Position { return Position{} }

// Latest is the current end of the partition.
func Latest() Position { return Position{kind: latest} }

// Offset is an offset, the same in each partition.
func Offset(o int64) Position { return Position{offset, o} }

// At is the position of the first record whose timestamp is at or after t, or the end of the
// partition if there is no such record.
func At(t time.Time) Position { return Position{instant, t.UnixMilli()} }

func (p Position) offset() kgo.Offset {
	switch p.kind {
	case latest:
		return kgo.NewOffset().AtEnd()
	case offset:
		return kgo.NewOffset().At(p.value)
	case instant:
		return kgo.NewOffset().AfterMilli(p.value)
	}
	return kgo.NewOffset().AtStart()
}

// Rewind makes Poll continue at a position in all assigned partitions: back to an hour ago, to the
// start, or forward to the end. With read_committed the end is where the first open transaction
// begins. A member of a group waits for its partitions first.
func (c *Consumer) Rewind(ctx context.Context, to Position) error {
	if to.kind == offset && to.value < 0 {
		return fmt.Errorf("offset %d is negative", to.value)
	}
	partitions, err := c.partitions(ctx)
	if err != nil {
		return err
	}
	lists, err := c.listOffsets(ctx, to, slices.Collect(maps.Keys(partitions)))
	if err != nil {
		return err
	}
	offsets := map[topicPartition]int64{}
	for topic, ps := range partitions {
		for _, p := range ps {
			at := topicPartition{topic, p}
			offsets[at] = to.value
			if to.kind == offset {
				continue
			}
			if offsets[at], err = lowestOffset(lists, at); err != nil {
				return fmt.Errorf("cannot find the offset of %s-%d: %w", topic, p, err)
			}
		}
	}
	c.seek(offsets)
	return nil
}

// listOffsets asks the brokers for the offsets of a position. If it returns several lists, the
// lowest offset of each partition applies: a read_committed consumer must not start after the last
// stable offset, where it would get only part of a transaction.
func (c *Consumer) listOffsets(ctx context.Context, to Position, topics []string) ([]kadm.ListedOffsets, error) {
	adm := kadm.NewClient(c.cl)
	var listed kadm.ListedOffsets
	var err error
	switch to.kind {
	case offset:
		return nil, nil
	case earliest:
		listed, err = adm.ListStartOffsets(ctx, topics...)
	case latest:
		listed, err = adm.ListEndOffsets(ctx, topics...)
	case instant:
		listed, err = adm.ListOffsetsAfterMilli(ctx, to.value, topics...)
	}
	if err != nil || to.kind == earliest || c.cl.OptValue(kgo.FetchIsolationLevel) != int8(1) {
		return []kadm.ListedOffsets{listed}, err
	}
	stable, err := adm.ListCommittedOffsets(ctx, topics...)
	return []kadm.ListedOffsets{listed, stable}, err
}

func lowestOffset(lists []kadm.ListedOffsets, at topicPartition) (int64, error) {
	least := int64(math.MaxInt64)
	for _, listed := range lists {
		l, ok := listed.Lookup(at.topic, at.partition)
		if !ok || l.Err != nil || l.Offset < 0 {
			return 0, cmp.Or(l.Err, errors.New("the partition leader did not return an offset"))
		}
		least = min(least, l.Offset)
	}
	return least, nil
}

// partitions returns the partitions that the consumer reads. A member of a group waits until it has
// been assigned some.
func (c *Consumer) partitions(ctx context.Context) (map[string][]int32, error) {
	for {
		c.mu.Lock()
		out := map[string][]int32{}
		for topic, ps := range c.mu.assigned {
			for p := range ps {
				out[topic] = append(out[topic], p)
			}
		}
		changed := c.mu.changed
		c.mu.Unlock()
		if len(out) > 0 {
			return out, nil
		}
		if c.group == "" {
			return c.allPartitions(ctx)
		}
		c.cl.AllowRebalance() // only now: a member with partitions may be handling their records
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// allPartitions lists the partitions of a consumer that reads whole topics without a group.
func (c *Consumer) allPartitions(ctx context.Context) (map[string][]int32, error) {
	topics, err := kadm.NewClient(c.cl).ListTopics(ctx, c.cl.GetConsumeTopics()...)
	if err != nil {
		return nil, err
	}
	out := map[string][]int32{}
	for _, t := range topics {
		if t.Err != nil {
			return nil, fmt.Errorf("topic %s: %w", t.Topic, t.Err)
		}
		for p := range t.Partitions {
			out[t.Topic] = append(out[t.Topic], p)
		}
	}
	return out, nil
}
