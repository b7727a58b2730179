package broker

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// ListPartitionReassignments, key 46, version 0 (KIP-455). Null topics mean all; partitions that are not being reassigned,
// and unknown ones, are left out.
func (a *adminAPI) listReassignments(c *protocol.Call, req *kmsg.ListPartitionReassignmentsRequest) {
	resp := req.ResponseKind().(*kmsg.ListPartitionReassignmentsResponse)
	if err := a.authz.checkCluster(c, acl.Describe); err != nil {
		resp.ErrorCode, resp.ErrorMessage = codeOf(err), errorMessage(err)
		c.Reply(resp)
		return
	}
	im := a.set.Image()
	add := func(t *metadata.Topic, wanted []int32) {
		rt := kmsg.NewListPartitionReassignmentsResponseTopic()
		rt.Topic = t.Name
		for _, i := range wanted {
			if i < 0 || int(i) >= len(t.Partitions) || !controller.IsReassigning(&t.Partitions[i]) {
				continue
			}
			p := &t.Partitions[i]
			rp := kmsg.NewListPartitionReassignmentsResponseTopicPartition()
			rp.Partition = i
			rp.Replicas, rp.AddingReplicas, rp.RemovingReplicas = ids(p.Replicas), ids(p.Adding), ids(p.Removing)
			rt.Partitions = append(rt.Partitions, rp)
		}
		if len(rt.Partitions) > 0 {
			resp.Topics = append(resp.Topics, rt)
		}
	}
	if req.Topics == nil {
		for t := range im.Topics() {
			all := make([]int32, len(t.Partitions))
			for i := range all {
				all[i] = int32(i)
			}
			add(t, all)
		}
	}
	for _, r := range req.Topics {
		if t, ok := im.Topic(r.Topic); ok {
			add(t, slices.Compact(slices.Sorted(slices.Values(r.Partitions))))
		}
	}
	c.Reply(resp)
}
