package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/internal/group/share/admin"
	"github.com/karstlog/karst/internal/group/share/delivery"
	"github.com/karstlog/karst/internal/group/share/store"
)

// newGroups builds the group coordinator together with the parts that serve share groups.
func (n *Node) newGroups(o coordinator.Options) (*coordinator.Coordinator, *broker.ShareGroupServices) {
	conf, peers := n.o.Config.Share, n.newPool()
	states := store.New(store.Options{
		BrokerID: n.id, Set: n.set, Config: conf, Peers: peers, Wall: n.expiry.Timestamp,
		Logger: n.log, Failures: n.failures,
		CreateTopic: func() { n.cluster.CreateTopicAsync(shareStateTopic(conf, len(n.cluster.Image().Brokers()))) },
	})
	o.ShareStates, o.SyncMetadata = states, n.syncImage
	var groups *coordinator.Coordinator
	queues := delivery.New(delivery.Options{
		BrokerID: n.id, Set: n.set, Store: states, Config: conf, Peers: peers, Wall: n.expiry.Timestamp, Logger: n.log,
		Registry: n.registry, Failures: n.failures,
		Settings:              func(id string) *config.ShareGroup { return &groups.GroupConfig(id).Share },
		CreateDeadLetterTopic: n.createDeadLetterTopic,
	})
	o.ShareQueues = queues
	groups = coordinator.New(o)
	return groups, &broker.ShareGroupServices{Store: states, Admin: admin.New(groups, states, n.log), Delivery: queues}
}

// startShare starts the share group components in such an order that the state store stops first.
// That fails the pending writes for which the other components wait.
func (s *components) startShare(share *broker.ShareGroupServices) {
	s.start("share groups", share.Admin.Run, nil)
	s.start("share sessions", share.Delivery.Run, nil)
	s.start("share state", share.Store.Run, nil)
}

func shareStateTopic(conf config.Share, brokers int) controller.NewTopic {
	t := controller.NewTopic{
		Name: store.ShareStateTopic, Partitions: conf.Partitions, ReplicationFactor: int16(max(1, min(int(conf.ReplicationFactor), brokers))),
		Configs: []controller.ConfigValue{
			{Name: "cleanup.policy", Value: new("compact")},
			{Name: "compression.type", Value: new("producer")},
			{Name: "segment.bytes", Value: new(fmt.Sprint(conf.SegmentBytes))},
		},
	}
	if t.ReplicationFactor == conf.ReplicationFactor { // otherwise the default follows the growing replication factor
		minimum := fmt.Sprint(min(conf.MinISR, t.ReplicationFactor))
		t.Configs = append(t.Configs, controller.ConfigValue{Name: "min.insync.replicas", Value: &minimum})
	}
	return t
}

func (n *Node) createDeadLetterTopic(ctx context.Context, name string) error {
	err := n.cluster.CreateTopics(ctx, []controller.NewTopic{{
		Name: name, Partitions: controller.UseDefault, ReplicationFactor: controller.UseDefault,
		Configs: []controller.ConfigValue{{Name: config.DeadLetterEnableKey, Value: new("true")}},
	}}, cluster.CreateTopicsOptions{})[0].Err
	if err != nil && !errors.As(err, new(*metadata.TopicExistsError)) {
		return err
	}
	return n.syncImage(ctx)
}

// syncImage waits until the local replicas have applied all metadata that was committed before the
// call.
func (n *Node) syncImage(ctx context.Context) error {
	if err := n.quorum.Barrier(ctx); err != nil {
		return err
	}
	return n.set.WaitApplied(ctx, n.quorum.Image().Index())
}
