package replica

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// This file executes the decisions of package replication about replicas whose log start offsets
// differ.

// appliesRetention reports whether this replica decides which records have expired. A leader that
// has no contact with a controller may have missed a change to a longer retention, so it waits
// until its disk is so full that it would have to reject writes.
func (p *Partition) appliesRetention() bool {
	return p.IsLeadershipConfirmed() && (!p.env.isolated() || p.log.StartState().DiskRunningOut())
}

// isRetentionUnknown reports whether the log does not have the cluster's agreed retention settings
// yet. A log gets new settings a moment after its topic does.
func (p *Partition) isRetentionUnknown() bool {
	s, c := p.Settings(), p.log.Config()
	return s.retentionUnknown || c.RetentionAge < 0 && s.Log.RetentionAge > 0 ||
		c.RetentionBytes < 0 && s.Log.RetentionBytes > 0
}

// cachedStartCheck is a decision about a follower's log start offset, with the inputs that it
// depends on, so that not every fetch has to read the log.
type cachedStartCheck struct {
	replication.LogStartDecision
	key startCheckKey
}

type startCheckKey struct {
	role          *role
	settings      *Settings
	start, agreed int64
	empty         bool
}

// checkLogStart returns the leader's decision about the log start offset in a fetch. Call it
// without the lock.
func (c *cursor) checkLogStart(r *role, q fetchPosition) replication.LogStartDecision {
	p := c.p
	if max(q.logStart, q.agreedStart) <= p.log.Start() {
		c.startCheck = nil
		return replication.LogStartDecision{}
	}
	of := startCheckKey{r, p.Settings(), q.logStart, q.agreedStart, q.LastEpoch < 0}
	if c.startCheck == nil || c.startCheck.key != of || c.startCheck.Wait {
		x := replication.FollowerFetchState{LogStart: q.logStart, AgreedStart: q.agreedStart}
		eligible := isInISROrELR(&r.meta, c.session.follower.Broker)
		decision := replication.CheckFollowerLogStart(x, q.FetchRequest, eligible, r.epochStart, p.logState(), p.log.StartState())
		c.startCheck = &cachedStartCheck{decision, of}
	}
	return c.startCheck.LogStartDecision
}

// adoptStart raises a leader's log start offset to Leader.TargetLogStart. After an error, the
// leader's next event tries again.
func (p *Partition) adoptStart(start int64) {
	if start > p.log.Start() && p.raiseLogStart(start) == nil {
		p.advanceWatermark(-1, 0, nil) // notify the followers
	}
}

// retryFetch backs off, and makes the leader drop the partition from the session. Otherwise the
// next fetch of an idle partition would get no response.
func (f *fetcher) retryFetch(d *followedPartition) {
	f.mu.Lock()
	if !d.gone {
		f.mu.forgotten = append(f.mu.forgotten, d.key)
	}
	f.mu.Unlock()
	f.backOff(d)
}

// queueTakeOver queues a follower for Set.takeOverLeaderships.
func (a *fetchers) queueTakeOver(d *followedPartition) {
	a.mu.Lock()
	a.mu.toLead[controller.TopicPartition{Topic: d.p.Topic(), Partition: d.p.index}] = d.machine.Epoch
	a.mu.Unlock()
	timeutil.Wake(a.set.failureWake)
}

// takeOverLeaderships replaces leaders that are missing old records. After a failure, the leader's
// next response queues the partition again.
func (s *Set) takeOverLeaderships(ctx context.Context) {
	s.fetchers.mu.Lock()
	epochs := s.fetchers.mu.toLead
	s.fetchers.mu.toLead = map[controller.TopicPartition]metadata.LeaderEpoch{}
	s.fetchers.mu.Unlock()
	if len(epochs) == 0 || s.takeOver == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	if err := s.takeOver(ctx, epochs); err != nil {
		s.logger.Warn("failed to take over leadership of partitions whose current leader is missing old records; "+
			"will retry",
			"partitions", len(epochs), "err", err)
		return
	}
	for p := range epochs {
		s.logger.Warn("taking over leadership, because the leader is missing records that are still within retention",
			"topic", p.Topic, "partition", p.Partition)
	}
}
