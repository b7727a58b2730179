package cluster

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// RegistryTopic creates, adopts and releases the topic of the schema registry.
type RegistryTopic struct {
	admin  *Admin
	config *config.Broker
}

// RegistryTopicOf returns the schema registry's topic, with the name from this broker's settings.
func RegistryTopicOf(a *Admin) RegistryTopic { return RegistryTopic{a, a.loop.config} }

// Create creates the topic and marks it as owned by the registry, unless a topic of that name
// exists.
func (r RegistryTopic) Create(ctx context.Context) error {
	inputs, err := r.admin.randomPlacement()
	if err != nil {
		return err
	}
	defer r.admin.backUpRegistryTopic(ctx)
	return r.admin.log.decideAndPropose(ctx, func(v controller.View) (metadata.Command, error) {
		if _, exists := v.Image.Topic(r.config.RegistryTopic); exists {
			return nil, nil
		}
		factor := r.config.Groups.OffsetsTopicReplicationFactor(len(v.Image.Brokers()))
		return controller.CreateRegistryTopic(v, r.config.RegistryTopic, factor, inputs)
	})
}

// SetOwned adds or removes the setting that marks the topic as owned by the registry. Errors: those
// of controller.MarkRegistryTopic and of package quorum.
func (r RegistryTopic) SetOwned(ctx context.Context, owned, dryRun bool) error {
	if err := r.admin.log.awaitLatestImage(ctx); err != nil {
		return err
	}
	if !dryRun {
		defer r.admin.backUpRegistryTopic(ctx)
	}
	return r.admin.log.decideAndPropose(ctx, func(v controller.View) (metadata.Command, error) {
		cmd, err := controller.MarkRegistryTopic(v, r.config.RegistryTopic, owned)
		if err != nil || dryRun || len(cmd.Set)+len(cmd.Delete) == 0 {
			return nil, err
		}
		return cmd, nil
	})
}

// backUpRegistryTopic turns on backups of the registry's topic if any other topic is backed up. It
// only logs a failure, because the user's own change has already succeeded.
func (a *Admin) backUpRegistryTopic(ctx context.Context) {
	name := a.loop.config.RegistryTopic
	if err := a.log.decideAndPropose(ctx, func(v controller.View) (metadata.Command, error) {
		if cmd, ok := controller.BackUpRegistryTopic(v, name); ok {
			return cmd, nil
		}
		return nil, nil
	}); err != nil {
		a.logger.Warn("schemas are not being backed up; set karst.backup=true on the schemas topic", "topic", name, "err", err)
	}
}

// addRegistryTopicReplicas raises the replication factor of the registry's topic to that of
// __consumer_offsets, if the registry owns the topic.
func (t *controllerTerm) addRegistryTopicReplicas(ctx context.Context, now time.Time) {
	v, name := t.log.view(), t.config.RegistryTopic
	if !controller.OwnedByRegistry(v.Image, name) {
		return
	}
	if t.registryRemovals.recentlyLostReplica(v.Image, name, now) {
		t.raisedAt = 0
		return
	}
	t.addTopicReplicas(ctx, name, int(t.config.Groups.OffsetsTopicReplicationFactor(len(v.Image.Brokers()))))
}
