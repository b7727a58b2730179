package broker

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/commitlog"
)

// OffsetForLeaderEpoch, key 23, versions 0-4 (KIP-101, KIP-279): returns the largest epoch up to
// the requested one, and its end offset. An epoch that this leader does not know yet gets -1 and no
// error.
// v1 the response includes the epoch
// v2 current leader epoch (KIP-320)
func (h *offsetsAPI) offsetForLeaderEpoch(c *protocol.Call, r *kmsg.OffsetForLeaderEpochRequest) {
	resp := kmsg.NewPtrOffsetForLeaderEpochResponse()
	isBroker := h.authz.allows(c, acl.ClusterAction, acl.Cluster, acl.ClusterResourceName)
	for i := range r.Topics {
		t := &r.Topics[i]
		out := kmsg.NewOffsetForLeaderEpochResponseTopic()
		out.Topic = t.Topic
		var denied error
		if !isBroker {
			denied = h.authz.check(c, acl.Describe, acl.Topic, t.Topic)
		}
		for _, q := range t.Partitions {
			e, err := commitlog.EpochEnd{Epoch: -1, End: -1}, denied
			if err == nil {
				e, err = h.leaderEpochEnd(t.Topic, q)
			}
			a := kmsg.NewOffsetForLeaderEpochResponseTopicPartition()
			a.Partition, a.ErrorCode = q.Partition, topicResponseCode(c, t.Topic, err)
			a.LeaderEpoch, a.EndOffset = e.Epoch, e.End
			out.Partitions = append(out.Partitions, a)
		}
		resp.Topics = append(resp.Topics, out)
	}
	c.Reply(resp)
}

func (h *offsetsAPI) leaderEpochEnd(
	topic string, q kmsg.OffsetForLeaderEpochRequestTopicPartition,
) (commitlog.EpochEnd, error) {
	none := commitlog.EpochEnd{Epoch: -1, End: -1}
	p, err := h.set.Get(topic, q.Partition)
	if err == nil {
		err = p.CheckReadable()
	}
	if err != nil {
		return none, err
	}
	e, err := p.EndOffsetForEpoch(metadata.LeaderEpoch(q.LeaderEpoch), metadata.LeaderEpoch(q.CurrentLeaderEpoch))
	if err != nil {
		return none, err
	}
	// An epoch that is older than all records ends where the log begins. A client that got -1 would
	// consider its position lost and apply auto.offset.reset.
	if e.Epoch < 0 && q.LeaderEpoch >= 0 {
		if first, ok := p.FirstOffsetAfterEpoch(metadata.LeaderEpoch(q.LeaderEpoch)); ok {
			return commitlog.EpochEnd{Epoch: q.LeaderEpoch, End: first}, nil
		}
	}
	return e, nil
}
