package cluster

import (
	"context"
	"errors"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/uuid"
	"github.com/karstlog/karst/protocol"
)

// recoverLeaderless elects leaders for partitions whose ISR and ELR members have all restarted and
// may have lost records, as after a power cut.
func (t *controllerTerm) recoverLeaderless(ctx context.Context) {
	if !t.unproven || !t.recovering.CompareAndSwap(false, true) {
		return
	}
	t.unproven = false
	v := t.log.view()
	var lost []controller.Partition
	for topic := range v.Image.Topics() {
		for i := range topic.Partitions {
			p := &topic.Partitions[i]
			t.unproven = t.unproven || p.Unproven
			if v.NeedsRecovery(p) {
				lost = append(lost, controller.Partition{Topic: topic.Name, Partition: int32(i)})
			}
		}
	}
	if len(lost) == 0 {
		t.recovering.Store(false)
		return
	}
	t.work.Go(func() {
		defer t.recovering.Store(false)
		t.electLongestLogs(ctx, v, lost)
	})
}

// electLongestLogs elects the replicas with the longest logs. A partition waits while one of its
// candidates does not answer.
func (t *controllerTerm) electLongestLogs(ctx context.Context, v controller.View, lost []controller.Partition) {
	ends := t.member.collectLogEnds(ctx, v.Image, lost, func(p *metadata.Partition) []metadata.BrokerID {
		return p.Replicas
	})
	var changes []metadata.PartitionChange
	for _, l := range lost {
		topic, _ := v.Image.Topic(l.Topic)
		if ch, ok := v.Recover(topic, l.Partition, ends[l]); ok {
			t.logger.Info("log ends of the last known replicas", "topic", l.Topic, "partition", l.Partition, "ends", ends[l])
			t.logElection(v, &ch)
			changes = append(changes, ch)
		}
	}
	t.proposeInTerm(ctx, alterCommands(changes))
}

// collectLogEnds asks the candidates of leaderless partitions where their logs end, with one request for each broker.
func (m *Member) collectLogEnds(ctx context.Context, im *metadata.Image, of []controller.Partition,
	candidates func(*metadata.Partition) []metadata.BrokerID,
) map[controller.Partition][]controller.LogEnd {
	replicas, names := map[metadata.BrokerID][]*wire.PbReplica{}, map[metadata.BrokerID][]controller.Partition{}
	for _, p := range of {
		t, ok := im.Topic(p.Topic)
		if !ok || p.Partition < 0 || int(p.Partition) >= len(t.Partitions) || t.Partitions[p.Partition].Leader != metadata.NoBroker {
			continue
		}
		for _, id := range candidates(&t.Partitions[p.Partition]) {
			replicas[id] = append(replicas[id], &wire.PbReplica{TopicId: t.ID[:], Partition: p.Partition})
			names[id] = append(names[id], p)
		}
	}
	ends := map[controller.Partition][]controller.LogEnd{}
	for _, b := range im.Brokers() {
		if b.Fenced || len(replicas[b.ID]) == 0 {
			continue
		}
		from, answers, err := m.askLogEnds(ctx, b.ID, &wire.PbLogEnds{Replicas: replicas[b.ID]})
		if err != nil {
			m.o.Logger.Debug("a broker did not report its log ends", "broker", b.ID, "err", err)
		}
		for i, e := range answers {
			p := names[b.ID][i]
			if e.GetKnown() || e.GetUnservable() {
				ends[p] = append(ends[p], controller.LogEnd{
					Replica: from, Epoch: metadata.LeaderEpoch(e.GetEpoch()), End: e.GetEnd(), Unservable: e.GetUnservable(),
				})
			}
		}
	}
	return ends
}

// askLogEnds asks one broker, which may be this one, where its replicas' logs end. The log ends are
// in the order of the request.
func (m *Member) askLogEnds(ctx context.Context, of metadata.BrokerID,
	q *wire.PbLogEnds,
) (metadata.Member, []*wire.PbLogEnd, error) {
	if of == m.o.BrokerID {
		return metadata.Member{Broker: of, Incarnation: m.Incarnation()}, m.ownLogEnds(q), nil
	}
	if m.isSingleBroker() {
		return metadata.Member{}, nil, errors.New("this broker has no cluster port")
	}
	ctx, cancel := context.WithTimeout(ctx, 5*callTimeout)
	defer cancel()
	a, err := wire.LogEnds.Call(ctx, m.o.Peers, of, q)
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
	wire.LogEnds.Reply(call, &wire.PbLogEndsAnswer{
		Broker: int32(m.o.BrokerID), Incarnation: self[:], Ends: m.ownLogEnds(q),
	})
}

func (m *Member) ownLogEnds(q *wire.PbLogEnds) []*wire.PbLogEnd {
	var ends []*wire.PbLogEnd
	for _, r := range q.GetReplicas() {
		e := &wire.PbLogEnd{}
		switch {
		case len(r.GetTopicId()) != len(uuid.UUID{}):
		case m.o.Unservable != nil && m.o.Unservable(uuid.UUID(r.GetTopicId()), r.GetPartition()):
			e.Unservable = true
		case m.o.LogEnd != nil:
			epoch, end, ok := m.o.LogEnd(uuid.UUID(r.GetTopicId()), r.GetPartition())
			e.Known, e.Epoch, e.End = ok, int32(epoch), end
		}
		ends = append(ends, e)
	}
	return ends
}
