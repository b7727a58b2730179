package cluster

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// maxAutoCreate bounds the queue of topics to create. Further topics are dropped, and their
	// clients ask again.
	maxAutoCreate     = 1000
	autoCreateTimeout = 10 * time.Second
)

// autoCreator queues the topics that are to be created automatically, without duplicates.
type autoCreator struct {
	mu struct {
		sync.Mutex
		waiting []controller.NewTopic
		known   map[string]func(name string) // queued or in-progress topics, with their callbacks
	}
	wake chan struct{} // capacity 1
}

func newAutoCreator() *autoCreator {
	a := &autoCreator{wake: make(chan struct{}, 1)}
	a.mu.known = map[string]func(string){}
	return a
}

// AutoCreateTopics creates topics in the background, with the default numbers of partitions and
// replicas. It reports no failure: clients poll the metadata until the topic exists. The caller
// checks auto.create.topics.enable and the client's permissions. created may be nil.
func (a *Admin) AutoCreateTopics(names []string, created func(name string)) {
	im := a.log.quorum.Image()
	for _, name := range names {
		if _, exists := im.CollidingTopic(name); exists || metadata.CheckTopicName(name) != nil {
			continue
		}
		a.createLater(controller.DefaultTopic(name), created)
	}
}

// CreateTopicAsync creates one topic in the background. Internal topics are created this way on
// first use.
func (a *Admin) CreateTopicAsync(t controller.NewTopic) { a.createLater(t, nil) }

func (a *Admin) createLater(t controller.NewTopic, created func(name string)) {
	if !a.auto.add(t, created) {
		a.metrics.autoCreateDropped.Inc()
	}
}

func (a *autoCreator) add(t controller.NewTopic, created func(name string)) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := a.mu.known[t.Name]; ok {
		return true
	}
	if len(a.mu.known) >= maxAutoCreate {
		return false
	}
	a.mu.known[t.Name] = created
	a.mu.waiting = append(a.mu.waiting, t)
	timeutil.Wake(a.wake)
	return true
}

func (a *autoCreator) takeQueued() []controller.NewTopic {
	a.mu.Lock()
	defer a.mu.Unlock()
	topics := a.mu.waiting
	a.mu.waiting = nil
	return topics
}

func (a *autoCreator) notifyCreated(name string) {
	a.mu.Lock()
	created := a.mu.known[name]
	a.mu.Unlock()
	if created != nil {
		created(name)
	}
}

func (a *autoCreator) markDone(topics []controller.NewTopic) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, t := range topics {
		delete(a.mu.known, t.Name)
	}
}

func (a *Admin) runAutoCreate(ctx context.Context) {
	for {
		select {
		case <-a.auto.wake:
		case <-ctx.Done():
			return
		}
		topics := a.auto.takeQueued()
		a.autoCreate(ctx, topics)
		a.auto.markDone(topics)
	}
}

func (a *Admin) autoCreate(ctx context.Context, topics []controller.NewTopic) {
	ctx, cancel := context.WithTimeout(ctx, autoCreateTimeout)
	defer cancel()
	for i, r := range a.CreateTopics(ctx, topics, CreateTopicsOptions{}) {
		switch {
		case r.Err == nil:
			a.auto.notifyCreated(topics[i].Name)
			a.logger.Info("topic created on first use", "topic", topics[i].Name)
		case !errors.As(r.Err, new(*metadata.TopicExistsError)):
			a.logger.Debug("topic not created on first use", "topic", topics[i].Name, "err", r.Err)
		}
	}
}
