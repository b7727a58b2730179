package coordinator

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/group"
	"github.com/karstlog/karst/group/lag"
	"github.com/karstlog/karst/group/share"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol/private"
)

// shareEnv implements share.Env.
type shareEnv struct{ c *Coordinator }

func (e shareEnv) Version() uint64 { return e.c.set.Image().Index() }

func (e shareEnv) Config(id string) *config.ShareGroup { return &e.c.Config(id).Share }

func (e shareEnv) Topic(name string) (uuid.UUID, int32) {
	if t, ok := e.c.set.Image().Topic(name); ok {
		return t.ID, int32(len(t.Partitions))
	}
	return uuid.UUID{}, 0
}

// SharePartitions lists the partitions for which a group has share state; none unless it is a share group.
func SharePartitions(g *group.Group) []share.Position {
	if g.Type() != group.Share {
		return nil
	}
	m, _ := g.As(group.Share)
	if s, ok := m.(*share.Group); ok {
		return s.Partitions()
	}
	return nil
}

// ShareLags returns the start offsets of a share group, not yet measured. It leaves out partitions that have none.
func (c *Coordinator) ShareLags(ctx context.Context, id string, partitions []share.Position) (lags []Lag, err error) {
	// Viewing an imported share group must not create __share_group_state.
	if _, ok := c.set.Image().Topic(metadata.ShareStateTopic); !ok {
		return nil, nil
	}
	ops := make([]share.Op, len(partitions))
	for i, p := range partitions {
		ops[i] = share.Op{Kind: share.OpSummary, Key: share.Key{Group: id, TopicPartition: p.TopicPartition}}
	}
	for i, r := range c.states.Do(ctx, ops...) {
		if r.Err != nil {
			return nil, r.Err
		}
		if s, p := r.State, partitions[i]; s != nil && s.Start > share.NoStart {
			lags = append(lags, Lag{
				Place: Place{
					Topic: p.Name, Partition: p.Partition, Offset: s.Start, ShareGroup: id, ResetMs: s.Created,
				},
				Committed: time.UnixMilli(s.Written),
				Complete:  int64(max(s.Complete, 0)), LeaderEpoch: s.LeaderEpoch, GivenUp: s.GivenUp,
			})
		}
	}
	return lags, nil
}

// ShareBacklog asks the queues of this broker; see delivery.Service.Backlog.
type ShareBacklog func(key share.Key, start, created, logEnd int64) share.Backlog

// skipRetries lets the search for a share group's next record begin after its retries, and returns
// what waits. It returns nil for other groups.
func (c *Coordinator) skipRetries(p Place, at *lag.Position) *private.Waits {
	t, ok := c.set.Image().Topic(p.Topic)
	if !ok || p.ShareGroup == "" || c.backlog == nil {
		return nil
	}
	key := share.Key{Group: p.ShareGroup, TopicPartition: share.TopicPartition{Topic: t.ID, Partition: p.Partition}}
	b := c.backlog(key, at.Next.Offset, p.ResetMs, at.End)
	if b.Retries > 0 { // otherwise only the stored state counts
		at.Next.Offset = max(at.Next.Offset, b.Next)
	}
	return &b.Waits
}
