package broker

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// DescribeProducers, key 61, version 0 (KIP-664): the producer state of this broker's replica.
func (h *offsetsAPI) describeProducers(c *protocol.Call, r *kmsg.DescribeProducersRequest) {
	resp := kmsg.NewPtrDescribeProducersResponse()
	var again duplicateLimiter[fetchKey]
	for i := range r.Topics {
		t := &r.Topics[i]
		out := kmsg.NewDescribeProducersResponseTopic()
		out.Topic = t.Topic
		denied := h.authz.check(c, acl.Read, acl.Topic, t.Topic)
		for _, partition := range t.Partitions {
			if again.omit(fetchKey{name: t.Topic, partition: partition}) {
				continue
			}
			p := h.producers(t.Topic, partition, denied)
			out.Partitions = append(out.Partitions, p)
			again.countResultSize(len(p.ActiveProducers), 0)
		}
		resp.Topics = append(resp.Topics, out)
	}
	c.Reply(resp)
}

func (h *offsetsAPI) producers(topic string, partition int32, denied error) kmsg.DescribeProducersResponseTopicPartition {
	out := kmsg.NewDescribeProducersResponseTopicPartition()
	out.Partition = partition
	p, err := h.set.Get(topic, partition)
	if err = cmp.Or(denied, err); err == nil {
		err = fillProducers(p, &out)
	}
	out.ErrorCode = codeOf(err)
	if err != nil {
		text := err.Error()
		out.ErrorMessage = &text
	}
	return out
}

func fillProducers(p *replica.Partition, out *kmsg.DescribeProducersResponseTopicPartition) error {
	list, err := p.LocalProducers()
	for _, s := range list {
		a := kmsg.NewDescribeProducersResponseTopicPartitionActiveProducer()
		a.ProducerID, a.ProducerEpoch = s.ID, int32(s.Epoch)
		a.LastSequence, a.LastTimestamp = s.LastSequence, s.LastTimestamp
		a.CoordinatorEpoch, a.CurrentTxnStartOffset = s.CoordinatorEpoch, s.TxnFirst
		out.ActiveProducers = append(out.ActiveProducers, a)
	}
	return err
}
