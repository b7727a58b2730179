package cluster

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/incomplete"
)

// recoverLeaderless elects leaders by comparing the replicas' logs, for partitions where the
// metadata has no eligible replica. That happens after a power loss or the loss of a disk.
func (t *controllerTerm) recoverLeaderless(ctx context.Context) {
	if !t.leaderless || !t.recovering.CompareAndSwap(false, true) {
		return
	}
	t.leaderless = false
	v, now := t.log.view(), t.mono()
	var lost []controller.TopicPartition
	since := map[controller.TopicPartition]time.Time{}
	for topic := range v.Image.Topics() {
		for i := range topic.Partitions {
			p, name := &topic.Partitions[i], controller.TopicPartition{Topic: topic.Name, Partition: int32(i)}
			t.leaderless = t.leaderless || p.Leader == metadata.NoBroker
			if v.NeedsRecoveryElection(topic, p) {
				lost, since[name] = append(lost, name), cmp.Or(t.recoverableSince[name], now)
			}
		}
	}
	t.recoverableSince = since
	if len(lost) == 0 {
		t.recovering.Store(false)
		return
	}
	t.work.Go(func() {
		defer t.recovering.Store(false)
		t.electLongestLogs(ctx, v, lost, since)
	})
}

// electLongestLogs collects the log ends of the given partitions, and elects a leader for each one
// for which controller.View.HoldRecoveryElection finds a candidate.
func (t *controllerTerm) electLongestLogs(ctx context.Context, v controller.View, lost []controller.TopicPartition,
	since map[controller.TopicPartition]time.Time,
) {
	ends := t.member.collectLogEnds(ctx, v.Image, lost)
	decided, behind := map[controller.TopicPartition]controller.RecoveryElection{}, map[controller.TopicPartition]metadata.BrokerID{}
	for _, l := range lost {
		topic, _ := v.Image.Topic(l.Topic)
		if r, ok := v.HoldRecoveryElection(topic, l.Partition, ends[l], t.mono().Sub(since[l])); ok {
			decided[l] = r
			if r.Behind {
				behind[l] = r.Leader
			}
		}
	}
	marked := t.member.markBehind(ctx, v.Image, behind)
	var changes []metadata.PartitionChange
	for _, l := range lost {
		r, ok := decided[l]
		if !ok || r.Behind && len(marked[l]) == 0 {
			continue
		}
		logger := t.logger.With("topic", l.Topic, "partition", l.Partition, "broker", r.Leader, "ends", ends[l])
		if r.Behind {
			t.metrics.unclean.Inc()
			logger.Error("unclean election: acknowledged records may have been lost")
		} else {
			t.metrics.recovered.Inc()
			logger.Warn("elected the replica with the longest log, because no replica was known to have all committed records")
		}
		changes = append(changes, r.PartitionChange)
	}
	t.alterPartitions(ctx, unplanned, changes)
}

// CountDataLoss counts, as an unclean election, a partition that this broker leads although its log
// is missing records.
func (m *Member) CountDataLoss() { m.metrics.unclean.Inc() }

// collectLogEnds asks the replicas of partitions where their logs end. It skips partitions that
// have a leader and an in-sync follower.
func (m *Member) collectLogEnds(ctx context.Context, im *metadata.Image, of []controller.TopicPartition,
) map[controller.TopicPartition][]controller.LogEnd {
	return m.queryReplicas(ctx, im, of, false, func(_ controller.TopicPartition, p *metadata.Partition) []metadata.BrokerID {
		if p.Leader != metadata.NoBroker && len(p.ISR) > 1 {
			return nil
		}
		return p.Replicas
	})
}

// markBehind sets incomplete.CauseElectedOutOfSync on the logs that are about to be elected. It
// returns the log ends of those that were marked.
func (m *Member) markBehind(ctx context.Context, im *metadata.Image, leaders map[controller.TopicPartition]metadata.BrokerID,
) map[controller.TopicPartition][]controller.LogEnd {
	leader := func(of controller.TopicPartition, _ *metadata.Partition) []metadata.BrokerID {
		return []metadata.BrokerID{leaders[of]}
	}
	return m.queryReplicas(ctx, im, slices.Collect(maps.Keys(leaders)), true, leader)
}

// queryReplicas asks some replicas of each partition for their log ends, with one request for each
// broker.
func (m *Member) queryReplicas(ctx context.Context, im *metadata.Image, of []controller.TopicPartition, behind bool,
	chosen func(controller.TopicPartition, *metadata.Partition) []metadata.BrokerID,
) map[controller.TopicPartition][]controller.LogEnd {
	replicas, names := map[metadata.BrokerID][]*wire.PbReplica{}, map[metadata.BrokerID][]controller.TopicPartition{}
	for _, p := range of {
		t, ok := im.Topic(p.Topic)
		if !ok || p.Partition < 0 || int(p.Partition) >= len(t.Partitions) {
			continue
		}
		for _, id := range chosen(p, &t.Partitions[p.Partition]) {
			replicas[id] = append(replicas[id], &wire.PbReplica{TopicId: t.ID[:], Partition: p.Partition})
			names[id] = append(names[id], p)
		}
	}
	ends := map[controller.TopicPartition][]controller.LogEnd{}
	for _, b := range im.Brokers() {
		if b.Fenced || len(replicas[b.ID]) == 0 {
			continue
		}
		from, reported, err := m.queryLogEnds(ctx, b.ID, &wire.PbLogEnds{Replicas: replicas[b.ID], Behind: behind})
		if err != nil {
			m.o.Logger.Debug("a broker did not report its log end offsets", "broker", b.ID, "err", err)
		}
		for i, e := range reported {
			p := names[b.ID][i]
			if e.GetKnown() || e.GetUnservable() {
				ends[p] = append(ends[p], controller.LogEnd{
					Replica: from, Epoch: metadata.LeaderEpoch(e.GetEpoch()), End: e.GetEnd(),
					HighWatermark: e.GetHighWatermark(), Causes: incomplete.Causes(e.GetCauses()),
					FirstHole:  e.GetFirstHole(),
					Unservable: e.GetUnservable(), BeforeCorruption: e.GetFormer(),
				})
			}
		}
	}
	return ends
}

// queryLogEnds asks one broker, which may be this one, where its replicas' logs end. The log ends are
// in the order of the request.
func (m *Member) queryLogEnds(ctx context.Context, of metadata.BrokerID,
	q *wire.PbLogEnds,
) (metadata.Member, []*wire.PbLogEnd, error) {
	if of == m.o.BrokerID {
		return metadata.Member{Broker: of, Incarnation: m.Incarnation()}, m.ownLogEnds(q), nil
	}
	if m.isSingleBroker() {
		return metadata.Member{}, nil, errors.New("cannot contact other brokers: this broker has no cluster port")
	}
	ctx, cancel := context.WithTimeout(ctx, 5*callTimeout)
	defer cancel()
	a, err := wire.LogEndOffsetsRPC.Call(ctx, m.o.Peers, of, q)
	if err != nil {
		return metadata.Member{}, nil, err
	}
	peer, ok := memberOf(a.GetBroker(), a.GetIncarnation())
	if !ok || len(a.GetEnds()) != len(q.GetReplicas()) {
		return metadata.Member{}, nil, errors.New("the broker's list of log end offsets does not match the request")
	}
	return peer, a.GetEnds(), nil
}

// serveLogEnds handles another broker's request for the log ends of this broker's replicas.
func (m *Member) serveLogEnds(call *protocol.Call, q *wire.PbLogEnds) {
	self := m.Incarnation()
	wire.LogEndOffsetsRPC.Reply(call, &wire.PbLogEndsAnswer{
		Broker: int32(m.o.BrokerID), Incarnation: self[:], Ends: m.ownLogEnds(q),
	})
}

func (m *Member) ownLogEnds(q *wire.PbLogEnds) []*wire.PbLogEnd {
	var ends []*wire.PbLogEnd
	for _, r := range q.GetReplicas() {
		ends = append(ends, m.ownLogEnd(r, q.GetBehind()))
	}
	return ends
}

func (m *Member) ownLogEnd(r *wire.PbReplica, behind bool) *wire.PbLogEnd {
	if len(r.GetTopicId()) != len(uuid.UUID{}) || m.o.LogEnd == nil {
		return &wire.PbLogEnd{}
	}
	topic := uuid.UUID(r.GetTopicId())
	if behind && m.o.MarkBehind != nil {
		if err := m.o.MarkBehind(topic, r.GetPartition()); err != nil {
			m.o.Logger.Warn("cannot mark a log as possibly incomplete before an unclean election; the election is "+
				"postponed unless it was requested manually",
				"topic_id", topic, "partition", r.GetPartition(), "err", err)
			return &wire.PbLogEnd{}
		}
	}
	e, ok := m.o.LogEnd(topic, r.GetPartition())
	return &wire.PbLogEnd{
		Known: ok && !e.Unservable, Epoch: int32(e.Epoch), End: e.End, HighWatermark: e.HighWatermark,
		Causes: uint32(e.Causes), FirstHole: e.FirstHole, Unservable: e.Unservable, Former: e.BeforeCorruption,
	}
}
