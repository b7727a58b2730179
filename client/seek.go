package client

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// topicPartition is a partition of a topic.
type topicPartition struct {
	topic     string
	partition int32
}

func partitionOf(r *Record) topicPartition { return topicPartition{r.Topic, r.Partition} }

// pendingSeeks are the seeks that franz-go may not have applied yet.
//
// franz-go ignores SetOffsets for a partition that it does not consume yet, and does not report
// when it begins to consume one. The only evidence is a record. So a seek stays pending until the
// first record of its partition arrives. It is also repeated with a backoff, because a consumer
// that starts at the end may get no record.
type pendingSeeks struct {
	to      map[topicPartition]int64
	due     time.Time // of the next repetition
	repeats int       // so far; the delay doubles, since each repetition cancels the fetches in flight
}

const firstSeekRepeatDelay = 50 * time.Millisecond

// Seek makes Poll continue at an offset of one assigned partition, and drops the records already
// fetched. With a group, commits continue from there, even if that moves the offset back; a member
// without partitions keeps the offset for its next assignment. A negative offset is ignored.
func (c *Consumer) Seek(topic string, partition int32, o int64) {
	if o >= 0 {
		c.seek(map[topicPartition]int64{{topic, partition}: o})
	}
}

// seek moves partitions to new offsets. It does not allow a rebalance, because partitions must not
// be revoked while SetOffsets runs. The next Poll allows rebalances again.
func (c *Consumer) seek(offsets map[topicPartition]int64) {
	isSeekTarget := func(r *Record) bool {
		_, ok := offsets[partitionOf(r)]
		return ok
	}
	c.handled = slices.DeleteFunc(slices.Clone(c.handled), isSeekTarget) // the caller still reads its slice
	c.held = slices.DeleteFunc(c.held, isSeekTarget)
	c.mu.Lock()
	maps.Copy(c.mu.seeks.to, offsets)
	c.mu.seeks.repeats, c.mu.seeks.due = 0, time.Now().Add(firstSeekRepeatDelay)
	c.dropForeignSeeksLocked()
	c.mu.Unlock()
	c.setOffsets(offsets)
}

func (c *Consumer) setOffsets(offsets map[topicPartition]int64) {
	set := epochOffsets(offsets)
	c.dropStartOffsets(set)
	c.cl.SetOffsets(set)
}

// dropForeignSeeksLocked forgets the pending seeks in partitions that are assigned to other
// members. Those offsets would be stale if such a partition were later assigned to this member.
func (c *Consumer) dropForeignSeeksLocked() {
	for _, partitions := range c.mu.assigned {
		if len(partitions) > 0 {
			maps.DeleteFunc(c.mu.seeks.to, func(at topicPartition, _ int64) bool {
				return !c.mu.assigned[at.topic][at.partition]
			})
			return
		}
	}
}

// untilSeeksRepeat returns the time until the pending seeks are due to be repeated, if there are any.
func (c *Consumer) untilSeeksRepeat() (_ time.Duration, pending bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	// The timeout is never zero or negative, because a poll with an expired context does not return
	// the buffered records.
	return max(time.Until(c.mu.seeks.due), firstSeekRepeatDelay), len(c.mu.seeks.to) > 0
}

// confirmSeeks ends the pending seeks of the partitions that have delivered records. If a
// partition's first record is not at the offset of its seek, confirmSeeks drops that partition's
// records and seeks again.
func (c *Consumer) confirmSeeks(records []*Record) []*Record {
	missed := map[topicPartition]int64{}
	c.mu.Lock()
	seeks := &c.mu.seeks
	for i := 0; i < len(records) && len(seeks.to) > 0; i++ {
		at := partitionOf(records[i])
		if o, ok := seeks.to[at]; ok && o != records[i].Offset {
			missed[at] = o
		}
		delete(seeks.to, at)
	}
	due := len(seeks.to) > 0 && !time.Now().Before(seeks.due)
	if due {
		seeks.repeats++
		seeks.due = time.Now().Add(timeutil.Backoff{First: firstSeekRepeatDelay}.Delay(seeks.repeats))
	}
	c.mu.Unlock()
	if due {
		c.repeatSeeks()
	}
	if len(missed) == 0 {
		return records
	}
	c.setOffsets(missed)
	return slices.DeleteFunc(records, func(r *Record) bool {
		_, ok := missed[partitionOf(r)]
		return ok
	})
}

func (c *Consumer) repeatSeeks() {
	c.mu.Lock()
	pending := maps.Clone(c.mu.seeks.to)
	c.mu.Unlock()
	c.setOffsets(pending)
}

func epochOffsets(offsets map[topicPartition]int64) map[string]map[int32]kgo.EpochOffset {
	out := map[string]map[int32]kgo.EpochOffset{}
	for at, o := range offsets {
		if out[at.topic] == nil {
			out[at.topic] = map[int32]kgo.EpochOffset{}
		}
		out[at.topic][at.partition] = kgo.EpochOffset{Epoch: -1, Offset: o}
	}
	return out
}
