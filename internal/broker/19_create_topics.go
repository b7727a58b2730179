package broker

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/protocol"
)

// CreateTopics, key 19, versions 0-7. The response is sent once the new partitions accept writes on
// this broker.
// v1 validate only, error messages
// v4 -1 selects the defaults
// v5 the response includes the settings (KIP-525)
// v6 quota (KIP-599)
// v7 topic ids
func (a *adminAPI) createTopics(c *protocol.Call, req *kmsg.CreateTopicsRequest) {
	ctx, cancel := adminContext(c, req.TimeoutMillis)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
	names := make(map[string]int, len(req.Topics))
	for i := range req.Topics {
		names[req.Topics[i].Topic]++
	}
	quota := a.quotas.mutations(c, 6, req.ValidateOnly)
	var topics []controller.NewTopic
	for i := range req.Topics {
		t := &req.Topics[i]
		switch n := names[t.Topic]; {
		case n == 1:
			detail := fmt.Sprintf("%d partitions, replication factor %d", t.NumPartitions, t.ReplicationFactor)
			detail += settingsOfNewTopic(t)
			err := a.authz.checkCreateTopic(c, t.Topic, markIfDryRun(req.ValidateOnly, detail))
			if err == nil {
				err = quota.reserve(t.Topic, a.partitionsToCreate(t))
			}
			if err != nil {
				resp.Topics = append(resp.Topics, createTopicResult(t.Topic, err))
				continue
			}
			topics = append(topics, newTopic(t))
		case n > 1: // a duplicate topic gets a single result
			names[t.Topic] = 0
			resp.Topics = append(resp.Topics, createTopicResult(t.Topic, errDuplicateTopic))
		}
	}
	if len(topics) > 0 {
		results := a.admin.CreateTopics(ctx, topics, cluster.CreateTopicsOptions{ValidateOnly: req.ValidateOnly})
		if !req.ValidateOnly {
			a.awaitApplied(ctx)
		}
		for i, r := range results {
			quota.recordOutcome(topics[i].Name, r.Err)
			t := createTopicResult(topics[i].Name, r.Err)
			if r.Err == nil {
				a.fillCreated(c, &t, r.Topic, topics[i], req.ValidateOnly)
			}
			resp.Topics = append(resp.Topics, t)
		}
	}
	slices.SortStableFunc(resp.Topics, func(x, y kmsg.CreateTopicsResponseTopic) int { return cmp.Compare(x.Topic, y.Topic) })
	quota.finish()
	c.Reply(resp)
}

func (a *adminAPI) partitionsToCreate(t *kmsg.CreateTopicsRequestTopic) int {
	if _, exists := a.admin.Image().Topic(t.Topic); exists {
		return 0
	}
	return cmp.Or(len(t.ReplicaAssignment), max(int(t.NumPartitions), 0), int(a.admin.ControllerView().Defaults.NumPartitions))
}

func newTopic(t *kmsg.CreateTopicsRequestTopic) controller.NewTopic {
	n := controller.NewTopic{Name: t.Topic, Partitions: t.NumPartitions, ReplicationFactor: t.ReplicationFactor}
	for _, r := range t.ReplicaAssignment {
		n.Assignment = append(n.Assignment,
			controller.Assignment{Partition: r.Partition, Brokers: brokerIDs(r.Replicas)})
	}
	for _, s := range t.Configs {
		n.Configs = append(n.Configs, controller.ConfigValue{Name: s.Name, Value: s.Value})
	}
	return n
}

func createTopicResult(name string, err error) kmsg.CreateTopicsResponseTopic {
	t := kmsg.NewCreateTopicsResponseTopic()
	t.Topic, t.ErrorCode, t.ErrorMessage = name, codeOf(err), errorMessage(err)
	t.NumPartitions, t.ReplicationFactor = -1, -1
	return t
}

func (a *adminAPI) fillCreated(c *protocol.Call, out *kmsg.CreateTopicsResponseTopic, t *metadata.Topic, asked controller.NewTopic,
	validateOnly bool,
) {
	if !validateOnly {
		out.TopicID = t.ID
	}
	if !a.authz.allows(c, acl.DescribeConfigs, acl.Topic, asked.Name) {
		out.ConfigErrorCode, out.Configs = codeTopicNotAuthorized, []kmsg.CreateTopicsResponseTopicConfig{}
		return
	}
	out.NumPartitions, out.ReplicationFactor = int32(len(t.Partitions)), int16(len(t.Partitions[0].Replicas))
	layers := a.admin.ControllerView().ConfigLayers()
	layers.Topic = map[string]string{}
	for _, s := range asked.Configs {
		layers.Topic[s.Name] = orEmpty(s.Value)
	}
	layers.DefaultMinISR = t.DefaultMinISR()
	for _, o := range config.Options(config.ScopeTopic) {
		v, _ := layers.TopicValue(o.Name)
		o.Sensitive = o.Sensitive || isOversized(v.Text)
		s := kmsg.NewCreateTopicsResponseTopicConfig()
		s.Name, s.Value, s.Source, s.IsSensitive = o.Name, visibleConfigValue(o, v), int8(v.Source), o.Sensitive
		out.Configs = append(out.Configs, s)
	}
}

// settingsOfNewTopic describes a new topic's settings, if it has any, for the audit log.
func settingsOfNewTopic(t *kmsg.CreateTopicsRequestTopic) string {
	if len(t.Configs) == 0 {
		return ""
	}
	ops := make([]controller.ConfigOp, len(t.Configs))
	for i, s := range t.Configs {
		ops[i] = controller.ConfigOp{Name: s.Name, Op: controller.ConfigOpSet, Value: s.Value}
	}
	return ", " + auditedSettings(metadata.ResourceTopic, ops)
}
