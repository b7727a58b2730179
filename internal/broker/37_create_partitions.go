package broker

import (
	"cmp"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// CreatePartitions, key 37, versions 0-3. Count is the new total number of partitions.
func (a *adminAPI) createPartitions(c *protocol.Call, req *kmsg.CreatePartitionsRequest) {
	ctx, cancel := adminContext(c, req.TimeoutMillis)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.CreatePartitionsResponse)
	names := make(map[string]int, len(req.Topics))
	for _, t := range req.Topics {
		names[t.Topic]++
	}
	quota := a.quotas.mutations(c, 3, req.ValidateOnly)
	var more []controller.NewPartitions
	for _, t := range req.Topics {
		if names[t.Topic] == 1 {
			err := a.authz.checkChange(c, acl.Alter, acl.Topic, t.Topic, markIfDryRun(req.ValidateOnly, fmt.Sprintf("%d partitions", t.Count)))
			if topic, ok := a.admin.Image().Topic(t.Topic); ok && err == nil {
				err = quota.reserve(t.Topic, int(t.Count)-len(topic.Partitions))
			}
			if err != nil || metadata.IsInternal(t.Topic) {
				resp.Topics = append(resp.Topics, createPartitionsResult(t.Topic, cmp.Or(err, errInternalPartitions)))
				continue
			}
			more = append(more, morePartitions(t))
			continue
		}
		if names[t.Topic] > 1 {
			resp.Topics = append(resp.Topics, createPartitionsResult(t.Topic, errDuplicateTopic))
		}
		names[t.Topic] = 0
	}
	if len(more) > 0 {
		errs := a.admin.CreatePartitions(ctx, more, req.ValidateOnly)
		if !req.ValidateOnly {
			a.awaitApplied(ctx)
		}
		for i, err := range errs {
			quota.recordOutcome(more[i].Name, err)
			resp.Topics = append(resp.Topics, createPartitionsResult(more[i].Name, err))
		}
	}
	quota.finish()
	c.Reply(resp)
}

func morePartitions(t kmsg.CreatePartitionsRequestTopic) controller.NewPartitions {
	m := controller.NewPartitions{Name: t.Topic, Count: t.Count}
	if t.Assignment != nil {
		m.Assignment = [][]metadata.BrokerID{}
	}
	for _, as := range t.Assignment {
		m.Assignment = append(m.Assignment, brokerIDs(as.Replicas))
	}
	return m
}

func createPartitionsResult(name string, err error) kmsg.CreatePartitionsResponseTopic {
	t := kmsg.NewCreatePartitionsResponseTopic()
	t.Topic, t.ErrorCode, t.ErrorMessage = name, codeOf(err), errorMessage(err)
	return t
}
