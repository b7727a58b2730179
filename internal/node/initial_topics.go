package node

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster"
	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// initialTopicsTimeout is how long startup waits for the other brokers of a new cluster to
	// register.
	initialTopicsTimeout = 3 * time.Second
	initialTopicsRetry   = time.Second
)

// createInitialTopics creates the topics of karst.create.topics before serving clients, which might
// auto-create them with other settings. A topic that cannot be created yet, such as one that needs
// more brokers, is retried in the background.
func (n *Node) createInitialTopics(ctx context.Context, parts *components) error {
	pending := slices.Clone(n.o.Config.InitialTopics)
	if len(pending) == 0 {
		return nil
	}
	n.enterPhase("creating the topics listed in karst.create.topics")
	limited, cancel := context.WithTimeout(ctx, initialTopicsTimeout)
	defer cancel()
	for len(n.quorum.Image().Brokers()) < int(n.o.Config.Cluster.BootstrapExpect) && timeutil.Sleep(limited.Done(), 20*time.Millisecond) {
	}
	pending = slices.DeleteFunc(pending, func(t config.InitialTopic) bool {
		err := n.ensureTopic(ctx, t)
		if err != nil {
			n.log.Warn("cannot create a topic listed in karst.create.topics yet; retrying", "topic", t.Name, "err", err)
		}
		return err == nil
	})
	parts.start("initial topics", func(ctx context.Context) error {
		backoff := timeutil.Backoff{First: initialTopicsRetry, Max: 10 * initialTopicsRetry}
		for round := 0; len(pending) > 0 && timeutil.Sleep(ctx.Done(), backoff.Delay(round)); round++ {
			pending = slices.DeleteFunc(pending, func(t config.InitialTopic) bool { return n.ensureTopic(ctx, t) == nil })
		}
		return nil
	}, nil)
	if err := n.set.WaitApplied(ctx, n.quorum.Image().Index()); err != nil {
		return errors.Join(err, n.server.Close())
	}
	return nil
}

func (n *Node) ensureTopic(ctx context.Context, t config.InitialTopic) (err error) {
	work := taskhealth.Task{Kind: taskhealth.KindInitialSetup, Topic: t.Name, Name: `topic "` + t.Name + `" in karst.create.topics`}
	defer func() { n.failures.Report(work, err) }()
	if _, exists := n.quorum.Image().Topic(t.Name); exists {
		return nil
	}
	topic := controller.NewTopic{Name: t.Name, Partitions: t.Partitions, ReplicationFactor: t.Replicas}
	if t.CleanupPolicy != "" {
		topic.Configs = []controller.ConfigValue{{Name: "cleanup.policy", Value: &t.CleanupPolicy}}
	}
	err = n.cluster.CreateTopics(ctx, []controller.NewTopic{topic}, cluster.CreateTopicsOptions{})[0].Err
	if errors.As(err, new(*metadata.TopicExistsError)) {
		return nil // another broker was faster
	}
	return err
}
