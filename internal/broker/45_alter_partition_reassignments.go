package broker

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// AlterPartitionReassignments, key 45, versions 0-1 (KIP-455). The response is sent once the
// reassignments have started. Null replicas cancel the ongoing reassignment.
// v1 a change of the replication factor can be disallowed (KIP-860)
func (a *adminAPI) alterReassignments(c *protocol.Call, req *kmsg.AlterPartitionAssignmentsRequest) {
	ctx, cancel := adminContext(c, req.TimeoutMillis)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.AlterPartitionAssignmentsResponse)
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	var rs []controller.Reassignment
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			r := controller.Reassignment{
				TopicPartition: controller.TopicPartition{Topic: t.Topic, Partition: p.Partition},
				KeepFactor:     req.Version >= 1 && !req.AllowReplicationFactorChange,
			}
			if p.Replicas != nil {
				r.Replicas = brokerIDs(p.Replicas)
			}
			rs = append(rs, r)
		}
	}
	denied := a.authz.checkAlterCluster(c, "%d partitions", len(rs))
	resp.ErrorCode, resp.ErrorMessage = codeOf(denied), errorMessage(denied)
	errs := slices.Repeat([]error{denied}, len(rs))
	if denied == nil {
		errs = a.admin.Reassign(ctx, rs)
		a.awaitApplied(ctx)
	}
	i := 0
	for _, t := range req.Topics {
		rt := kmsg.NewAlterPartitionAssignmentsResponseTopic()
		rt.Topic = t.Topic
		for _, p := range t.Partitions {
			rp := kmsg.NewAlterPartitionAssignmentsResponseTopicPartition()
			rp.Partition, rp.ErrorCode, rp.ErrorMessage = p.Partition, codeOf(errs[i]), errorMessage(errs[i])
			rt.Partitions = append(rt.Partitions, rp)
			if denied == nil {
				detail := fmt.Sprintf("partition %d to brokers %v", p.Partition, p.Replicas)
				a.authz.auditResult(c, acl.Topic, rt.Topic, detail, errs[i])
			}
			i++
		}
		resp.Topics = append(resp.Topics, rt)
	}
	c.Reply(resp)
}

func brokerIDs(ids []int32) []metadata.BrokerID {
	out := make([]metadata.BrokerID, len(ids))
	for i, id := range ids {
		out[i] = metadata.BrokerID(id)
	}
	return out
}
