package coordinator

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/util/fairshare"
)

// A long-lived group keeps an offset beyond its retention period until the partition's leader
// reports a higher log start offset, or until the group is evicted. The log end offset is not
// considered: the high watermark can be too low after a restart, and a mirror or a restore may
// still be filling the log.

const (
	// maxDormantGroups limits the dormant groups of one shard; see package fairshare.
	maxDormantGroups = 2_000
	// startsPerRequest is small because the request shares a connection with heartbeats.
	startsPerRequest = 256
)

// logStarts holds the log start offsets that the partitions' leaders have reported.
type logStarts struct {
	im *metadata.Image
	of map[group.TopicPartition]int64 // lag.Unknown if the leader has not responded
}

// isOutOfLog reports whether an offset is known to be below the log start offset, or to belong to a
// deleted topic.
func (l logStarts) isOutOfLog(o group.CommittedOffset) bool {
	t, exists := l.im.Topic(o.Topic)
	if !exists || !OffsetBelongsToTopic(t, &o.Offset) || uint(o.Partition) >= uint(len(t.Partitions)) {
		return true
	}
	return o.Offset.Offset < l.of[o.TopicPartition]
}

// retains reports whether an offset is known to be at or above the log start.
func (l logStarts) retains(o group.CommittedOffset) bool {
	start, asked := l.of[o.TopicPartition]
	return asked && start != lag.Unknown && !l.isOutOfLog(o)
}

// logStartsPastRetention looks up the log start offset of each partition in which a group has an
// offset that is past its retention period. It also marks the offsets of the groups that have
// become long-lived.
func (s *shard) logStartsPastRetention(ctx context.Context, policy group.RetentionPolicy) logStarts {
	starts := logStarts{im: s.c.set.Image(), of: map[group.TopicPartition]int64{}}
	s.decideForEachGroup(func(e *groupEntry, now group.ClockReading) group.Decision {
		e.OffsetsPastRetention(policy, func(o group.CommittedOffset) { starts.of[o.TopicPartition] = lag.Unknown })
		return e.MarkLongLived(now, policy)
	})
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	for partitions := range slices.Chunk(slices.Collect(maps.Keys(starts.of)), startsPerRequest) {
		lags := make([]Lag, len(partitions))
		for i, tp := range partitions { // for an offset beyond the end, the leader reads no record
			lags[i].LagQuery = LagQuery{Topic: tp.Topic, Partition: tp.Partition, Offset: math.MaxInt64}
		}
		s.c.MeasureLags(ctx, lags)
		for i, l := range lags {
			if l.Known {
				starts.of[partitions[i]] = l.Position().Start
			}
		}
	}
	return starts
}

// dormantGroup is a group that counts towards maxDormantGroups.
type dormantGroup struct {
	id        string
	committer uint32
	usedMs    int64
}

// dormantGroups lists the dormant groups that are known to keep an offset. An unknown log start
// therefore causes no eviction.
func (s *shard) dormantGroups(policy group.RetentionPolicy, starts logStarts) (all []dormantGroup) {
	s.decideForEachGroup(func(e *groupEntry, _ group.ClockReading) group.Decision {
		retained := false
		if e.IsDormant(policy) {
			e.OffsetsPastRetention(policy, func(o group.CommittedOffset) { retained = retained || starts.retains(o) })
		}
		if retained {
			all = append(all, dormantGroup{e.ID(), e.LastCommitterHash(), e.LastUsedMs()})
		}
		return group.Decision{}
	})
	return all
}

// chooseEvictions returns the ids of the groups that exceed the limit. The most recently used groups
// stay, and so do those of users who have only a few.
func chooseEvictions(groups []dormantGroup, limit int) map[string]bool {
	slices.SortFunc(groups, func(a, b dormantGroup) int {
		return cmp.Or(cmp.Compare(b.usedMs, a.usedMs), strings.Compare(a.id, b.id))
	})
	var kept fairshare.Usage
	evicted := map[string]bool{}
	for _, g := range groups {
		if user := strconv.FormatUint(uint64(g.committer), 16); kept.Allows(user, 1, limit) {
			kept.Add(user, 1)
		} else {
			evicted[g.id] = true
		}
	}
	return evicted
}
