package cluster

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

// RegistryTopic creates, adopts and releases the topic of the schema registry.
type RegistryTopic struct {
	admin  *Admin
	config *config.Broker
}

// RegistryTopicOf returns the topic that the broker's settings name.
func RegistryTopicOf(a *Admin) RegistryTopic { return RegistryTopic{a, a.loop.config} }

// Create creates the topic with its mark, unless one of its name exists.
func (r RegistryTopic) Create(ctx context.Context) error {
	draw, err := r.admin.draw()
	if err != nil {
		return err
	}
	defer r.admin.backUpRegistryTopic(ctx)
	return r.admin.log.decide(ctx, func(v controller.View) (metadata.Command, error) {
		if _, exists := v.Image.Topic(r.config.RegistryTopic); exists {
			return nil, nil
		}
		factor := r.config.Groups.Replicas(len(v.Image.Brokers()))
		return controller.CreateRegistryTopic(v, r.config.RegistryTopic, factor, draw)
	})
}

// Mark sets or removes the mark. The errors are those of controller.MarkRegistryTopic and quorum.
func (r RegistryTopic) Mark(ctx context.Context, owned, dryRun bool) error {
	if err := r.admin.log.catchUp(ctx); err != nil {
		return err
	}
	if !dryRun {
		defer r.admin.backUpRegistryTopic(ctx)
	}
	return r.admin.log.decide(ctx, func(v controller.View) (metadata.Command, error) {
		cmd, err := controller.MarkRegistryTopic(v, r.config.RegistryTopic, owned)
		if err != nil || dryRun || len(cmd.Set)+len(cmd.Delete) == 0 {
			return nil, err
		}
		return cmd, nil
	})
}

// backUpRegistryTopic follows a change that has succeeded, and so reports no error of its own.
func (a *Admin) backUpRegistryTopic(ctx context.Context) {
	name := a.loop.config.RegistryTopic
	if err := a.log.decide(ctx, func(v controller.View) (metadata.Command, error) {
		if cmd, ok := controller.BackUpRegistryTopic(v, name); ok {
			return cmd, nil
		}
		return nil, nil
	}); err != nil {
		a.logger.Warn("the schemas are not backed up: set karst.backup=true on their topic", "topic", name, "err", err)
	}
}

// raiseRegistryTopic gives a marked topic the replicas of __consumer_offsets.
func raiseRegistryTopic(ctx context.Context, t *controllerTerm, now time.Time) {
	v, name := t.log.view(), t.config.RegistryTopic
	if !controller.OwnedByRegistry(v.Image, name) {
		return
	}
	if t.registrySize.shrank(v.Image, name, now) {
		t.raisedAt = 0
		return
	}
	t.raiseTopic(ctx, name, int(t.config.Groups.Replicas(len(v.Image.Brokers()))))
}
