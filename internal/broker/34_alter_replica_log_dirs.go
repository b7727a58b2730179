package broker

import (
	"cmp"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/storage/files"
)

// AlterReplicaLogDirs, key 34, versions 0-2 (KIP-113): moves logs of this broker to another of its
// directories. The response only indicates that the move was accepted; DescribeLogDirs shows its
// progress.
// v2 flexible
func (h *logDirsAPI) alterReplicaLogDirs(c *protocol.Call, r *kmsg.AlterReplicaLogDirsRequest) {
	resp := kmsg.NewPtrAlterReplicaLogDirsResponse()
	at := map[string]int{}
	for _, d := range r.Dirs {
		for _, t := range d.Topics {
			i, ok := at[t.Topic]
			if !ok {
				i = len(resp.Topics)
				at[t.Topic] = i
				out := kmsg.NewAlterReplicaLogDirsResponseTopic()
				out.Topic = t.Topic
				resp.Topics = append(resp.Topics, out)
			}
			for _, n := range t.Partitions {
				p := kmsg.NewAlterReplicaLogDirsResponseTopicPartition()
				p.Partition = n
				p.ErrorCode = topicResponseCode(c, t.Topic, h.moveLog(c, t.Topic, n, d.Dir))
				resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, p)
			}
		}
	}
	c.Reply(resp)
}

// moveLog starts to move one log to another directory. Its error distinguishes a partition that does
// not exist from one without a replica on this broker.
func (h *logDirsAPI) moveLog(c *protocol.Call, topic string, partition int32, dir string) error {
	h.authz.setAuditEntry(c, entryOfPartition(topic, partition))
	if err := h.authz.checkAlterCluster(c, "%.249s-%d to %.512s", topic, partition, dir); err != nil {
		return err
	}
	err := h.dirs.MoveLog(files.TopicPartition{Topic: topic, Partition: partition}, dir)
	if codeOf(err) != codeReplicaNotHere {
		return err
	}
	_, missing := topicIDOfPartition(h.set.Image(), topic, partition)
	return cmp.Or(missing, err)
}
