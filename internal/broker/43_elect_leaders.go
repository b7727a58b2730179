package broker

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/protocol"
)

// The kinds of elections (KIP-460).
const (
	electPreferred int8 = 0
	electUnclean   int8 = 1
)

// ElectLeaders, key 43, versions 0-2 (KIP-183). Null topics mean all partitions, in which case the
// response omits those that need no election.
// v1 unclean elections (KIP-460)
func (a *adminAPI) electLeaders(c *protocol.Call, req *kmsg.ElectLeadersRequest) {
	ctx, cancel := adminContext(c, req.TimeoutMillis)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.ElectLeadersResponse)
	if req.ElectionType != electPreferred && req.ElectionType != electUnclean {
		resp.ErrorCode = responseCode(c, errElectionType)
		c.Reply(resp)
		return
	}
	var of []controller.TopicPartition
	if req.Topics != nil {
		of = []controller.TopicPartition{}
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			of = append(of, controller.TopicPartition{Topic: t.Topic, Partition: p})
		}
	}
	var elections []cluster.ElectionResult
	if err := a.authz.checkAlterCluster(c, "unclean %t, %s", req.ElectionType == electUnclean,
		partitionList(of)); err != nil {
		resp.ErrorCode = responseCode(c, err)
		for _, p := range of {
			elections = append(elections, cluster.ElectionResult{TopicPartition: p, Err: err})
		}
	} else {
		elections = a.admin.ElectLeaders(ctx, of, req.ElectionType == electUnclean)
		a.awaitApplied(ctx)
	}
	at := map[string]int{}
	for _, e := range elections {
		if _, ok := at[e.Topic]; !ok {
			at[e.Topic], resp.Topics = len(resp.Topics), append(resp.Topics, kmsg.ElectLeadersResponseTopic{Topic: e.Topic})
		}
		t := &resp.Topics[at[e.Topic]]
		rp := kmsg.NewElectLeadersResponseTopicPartition()
		rp.Partition, rp.ErrorCode, rp.ErrorMessage = e.TopicPartition.Partition, codeOf(e.Err), errorMessage(e.Err)
		t.Partitions = append(t.Partitions, rp)
	}
	c.Reply(resp)
}

// partitionList describes the scope of an election for the audit log.
func partitionList(of []controller.TopicPartition) string {
	if of == nil {
		return "all partitions"
	}
	return fmt.Sprintf("%d partitions: %v", len(of), of[:min(len(of), 10)])
}
