package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/group/lag"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/group/share/store"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// shareEnv implements share.Env.
type shareEnv struct{ c *Coordinator }

func (e shareEnv) Version() uint64 { return e.c.set.Image().Index() }

func (e shareEnv) Config(id string) *config.ShareGroup { return &e.c.GroupConfig(id).Share }

func (e shareEnv) Topic(name string) (uuid.UUID, int32) {
	if t, ok := e.c.set.Image().Topic(name); ok {
		return t.ID, int32(len(t.Partitions))
	}
	return uuid.UUID{}, 0
}

// SharePartitions lists the partitions for which a group has share state; none unless it is a share group.
func SharePartitions(g *group.Group) []share.PartitionOffset {
	if s := asShareGroup(g); s != nil {
		return s.Partitions()
	}
	return nil
}

// sharePartitionsWithState is SharePartitions with the partitions of deleted topics.
func sharePartitionsWithState(g *group.Group) []share.PartitionOffset {
	if s := asShareGroup(g); s != nil {
		return s.PartitionsWithState()
	}
	return nil
}

func asShareGroup(g *group.Group) *share.Group {
	if g.Type() != group.TypeShare {
		return nil
	}
	m, _ := g.MembershipAs(group.TypeShare)
	s, _ := m.(*share.Group)
	return s
}

// ShareStartOffsets returns the start offsets of a share group, with the lag not yet measured. It
// leaves out partitions without a start offset. Partitions that were added, or were offline when
// the group started, are first given one, so that their records count even if the group has no
// members.
func (c *Coordinator) ShareStartOffsets(ctx context.Context, id string, partitions []share.PartitionOffset) (lags []Lag, err error) {
	// Viewing an imported share group must not create __share_group_state.
	if _, ok := c.set.Image().Topic(metadata.ShareStateTopic); !ok {
		return nil, nil
	}
	added := c.AddedPartitions(partitions)
	lags, undecided, err := c.storedShareLags(ctx, id, partitions)
	if err != nil || len(added) == 0 && !undecided || c.SyncShare == nil {
		return lags, err
	}
	if err := c.SyncShare(ctx, id, share.SyncStates{Added: added, Verify: undecided}); err != nil {
		return nil, fmt.Errorf("%w: %w", store.ErrNotAvailable, err)
	}
	lags, _, err = c.storedShareLags(ctx, id, slices.Concat(partitions, added))
	return lags, err
}

// storedShareLags reads the stored start offsets. It also reports whether a partition that had no
// leader when the group started has one again.
func (c *Coordinator) storedShareLags(ctx context.Context, id string, partitions []share.PartitionOffset,
) (lags []Lag, undecided bool, _ error) {
	ops := make([]share.Op, len(partitions))
	for i, p := range partitions {
		ops[i] = share.Op{Kind: share.OpReadSummary, Key: share.Key{Group: id, TopicPartition: p.TopicPartition}}
	}
	for i, r := range c.states.ApplyOps(ctx, ops...) {
		if r.Err != nil {
			return nil, false, r.Err
		}
		if s, p := r.State, partitions[i]; s != nil && s.Start > share.NoStartOffset {
			lags = append(lags, Lag{
				Topic: p.Name, Partition: p.Partition, Offset: s.Start, ShareGroup: id, ResetMs: s.Created, AwaitingDLQ: s.PendingDeadLetterCount(),
				Committed: time.UnixMilli(s.Written),
				Complete:  int64(max(s.Complete, 0)), LeaderEpoch: s.LeaderEpoch, Discarded: s.Discarded,
			})
		} else if s != nil && s.UnseenEpoch > 0 {
			t, ok := c.set.Image().TopicByID(p.Topic)
			undecided = undecided || ok && int(p.Partition) < len(t.Partitions) &&
				t.Partitions[p.Partition].Leader != metadata.NoBroker
		}
	}
	return lags, undecided, nil
}

// AddedPartitions returns, for each topic, the partitions above the highest one that the group
// knows. It leaves out partitions that are ingesting, because their mirror or restore provides the
// start offsets.
func (c *Coordinator) AddedPartitions(sorted []share.PartitionOffset) (added []share.PartitionOffset) {
	if !c.conf.NewPartitionsFromStart {
		return nil
	}
	im := c.set.Image()
	for i, at := range sorted {
		if i+1 < len(sorted) && sorted[i+1].Topic == at.Topic {
			continue
		}
		t, ok := im.TopicByID(at.Topic)
		for at.Partition++; ok && int(at.Partition) < len(t.Partitions); at.Partition++ {
			if t.Partitions[at.Partition].Ingest == nil {
				added = append(added, at)
			}
		}
	}
	return added
}

// ShareQueues gives access to the share partitions that this broker leads; see delivery.Service.
type ShareQueues interface {
	Backlog(key share.Key, stored kctlmsg.LagQuery, logEnd int64) share.Backlog
	FirstOffset(part *replica.Partition, group string, unseen int32) (offset int64, found bool)
}

// ChooseShareStartOffsets applies share.auto.offset.reset to the operations that are marked New and
// have no start offset. It returns an error if a partition remains without one because its leader
// does not respond.
func (c *Coordinator) ChooseShareStartOffsets(ctx context.Context, ops []share.Op) (err error) {
	var lags []Lag
	var asked []*share.Op
	im := c.set.Image()
	for i := range ops {
		op := &ops[i]
		t, ok := im.TopicByID(op.Key.Topic)
		if !ok || !op.New || op.Start != share.NoStartOffset || int(op.Key.Partition) >= len(t.Partitions) {
			continue
		}
		p := &t.Partitions[op.Key.Partition]
		op.UnseenEpoch = cmp.Or(op.UnseenEpoch, int32(p.LeaderEpoch)+1)
		if op.Awaited && p.Ingest == nil { // a mirror or a restore brings older records
			op.Start = 0
		} else if p.Leader != metadata.NoBroker {
			asked, lags = append(asked, op), append(lags, Lag{
				Topic: t.Name, Partition: op.Key.Partition, Offset: math.MaxInt64, UnseenEpoch: op.UnseenEpoch,
				NewGroup: op.Key.Group,
			})
		}
	}
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	c.MeasureLags(ctx, lags)
	for i, l := range lags {
		switch conf := c.GroupConfig(l.NewGroup).Share; {
		case !l.Known:
			err = fmt.Errorf("the leader of %s-%d did not report the group's start offset", l.Topic, l.Partition)
		case l.First != nil:
			asked[i].Start = *l.First
		case conf.OffsetReset == "latest": // the leader could not apply the setting
			asked[i].Start = min(l.End, *cmp.Or(l.RewindTo, &l.End))
		}
	}
	return err
}

// skipRetries makes the search for a share group's next record begin after the records that are
// being retried, and returns the counts of waiting records. It returns nil for other groups.
func (c *Coordinator) skipRetries(p LagQuery, at *lag.Position) *kctlmsg.DeferredRecords {
	t, ok := c.set.Image().Topic(p.Topic)
	if !ok || p.ShareGroup == "" || c.queues == nil {
		return nil
	}
	key := share.Key{Group: p.ShareGroup, Topic: t.ID, Partition: p.Partition}
	b := c.queues.Backlog(key, kctlmsg.LagQuery(p), at.End)
	if b.Retries > 0 { // otherwise only the stored state counts
		at.Next.Offset = max(at.Next.Offset, b.Next)
	}
	return &b.DeferredRecords
}
