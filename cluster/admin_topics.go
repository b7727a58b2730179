package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// CreateTopicsOptions are the options of one CreateTopics request.
type CreateTopicsOptions struct {
	ValidateOnly bool // validate the topics without creating them
}

// CreateTopicResult is one topic as it was created, or would be with ValidateOnly.
type CreateTopicResult struct {
	Topic   *metadata.Topic
	Configs map[string]string // the settings that the topic was created with
	Err     error             // an error of package controller, metadata or quorum
}

// CreateTopics creates topics, each of which succeeds or fails independently. When it returns, this
// node's image has the topics.
func (a *Admin) CreateTopics(ctx context.Context, topics []controller.NewTopic, o CreateTopicsOptions) []CreateTopicResult {
	results := make([]CreateTopicResult, len(topics))
	if err := a.log.awaitLatestImage(ctx); err != nil {
		for i := range results {
			results[i].Err = err
		}
		return results
	}
	var budget int64 = controller.MaxPartitionsPerRequest
	cmds := make([]metadata.Command, 0, len(topics))
	at := make([]int, 0, len(topics))
	view := a.log.view()
	for i, t := range topics {
		cmd, err := a.createTopic(view, t, &budget)
		if err != nil {
			results[i].Err = err
			continue
		}
		results[i].Configs = cmd.Configs
		cmds, at = append(cmds, cmd), append(at, i)
	}
	if o.ValidateOnly {
		a.fillDryRunResults(view.Image, cmds, at, results)
		return results
	}
	for n, err := range a.log.propose(ctx, cmds) {
		r := &results[at[n]]
		r.Err = err
		if err == nil {
			r.Topic, _ = a.log.quorum.Image().TopicByID(cmds[n].(metadata.CreateTopic).ID)
			if r.Topic == nil { // the topic was deleted again meanwhile
				r.Err = &metadata.UnknownTopicError{Name: topics[at[n]].Name}
			}
		}
	}
	if slices.ContainsFunc(results, func(r CreateTopicResult) bool { return controller.BackupsEnabled(r.Configs) }) {
		a.backUpRegistryTopic(ctx)
	}
	return results
}

// fillErrors sets every element of errs to err.
func fillErrors(err error, errs []error) []error {
	for i := range errs {
		errs[i] = err
	}
	return errs
}

// createTopic returns the command that creates one topic. budget is the number of partitions that
// the request may still create.
func (a *Admin) createTopic(v controller.View, t controller.NewTopic, budget *int64) (metadata.CreateTopic, error) {
	inputs, err := a.randomPlacement()
	if err != nil {
		return metadata.CreateTopic{}, err
	}
	if t, err = v.ApplyTopicPolicy(t); err != nil {
		return metadata.CreateTopic{}, err
	}
	var unplaced int64
	if asked := int64(t.Partitions); asked > *budget && asked <= controller.MaxPartitionsPerRequest {
		t.Partitions, unplaced = 1, asked-1 // a topic over the budget is only validated, not placed
	}
	cmd, err := v.CreateTopic(t, inputs)
	if err == nil {
		err = controller.CheckNotRegistryOwned(cmd.Configs)
	}
	if err != nil {
		return cmd, err
	}
	requested := int64(len(cmd.Partitions)) + unplaced
	if *budget -= requested; *budget < 0 {
		*budget = 0
		return cmd, &controller.TooManyPartitionsError{Requested: requested, Max: controller.MaxPartitionsPerRequest}
	}
	return cmd, nil
}

// fillDryRunResults fills in the results of a dry run, by applying the commands to a throwaway
// image.
func (a *Admin) fillDryRunResults(im *metadata.Image, cmds []metadata.Command, at []int, results []CreateTopicResult) {
	for n, cmd := range cmds {
		r := &results[at[n]]
		var d metadata.Delta
		if im, d, r.Err = im.Apply(im.Index(), cmd); r.Err == nil {
			r.Topic = d.Topics[0].After
		}
	}
}

// DeleteTopics deletes topics by id. An unknown id fails with a *metadata.UnknownTopicIDError.
func (a *Admin) DeleteTopics(ctx context.Context, ids []uuid.UUID) []error {
	errs := make([]error, len(ids))
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return fillErrors(err, errs)
	}
	var cmds []metadata.Command
	var at []int
	view := a.log.view()
	im, protection := view.Image, controller.TopicProtectionOf(view.ConfigLayers())
	for i, id := range ids {
		if t, ok := im.TopicByID(id); !ok {
			errs[i] = &metadata.UnknownTopicIDError{ID: id}
		} else if controller.OwnedByRegistry(im, t.Name) {
			errs[i] = &controller.RegistryOwnedError{Topic: t.Name, Restriction: "it cannot be deleted"}
		} else if errs[i] = protection.CheckDeletion(t.Name); errs[i] == nil {
			cmds, at = append(cmds, metadata.DeleteTopic{ID: id}), append(at, i)
		}
	}
	for n, err := range a.log.propose(ctx, cmds) {
		errs[at[n]] = err
	}
	return errs
}

// CreatePartitions adds partitions to topics. Each topic succeeds or fails independently.
func (a *Admin) CreatePartitions(ctx context.Context, topics []controller.NewPartitions, validateOnly bool) []error {
	errs := make([]error, len(topics))
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return fillErrors(err, errs)
	}
	var budget int64 = controller.MaxPartitionsPerRequest
	for i, t := range topics {
		errs[i] = a.createPartitions(ctx, t, validateOnly, &budget)
	}
	return errs
}

func (a *Admin) createPartitions(ctx context.Context, t controller.NewPartitions, validateOnly bool,
	budget *int64,
) error {
	inputs, err := a.randomPlacement()
	if err != nil {
		return err
	}
	left := *budget
	return a.log.decideAndPropose(ctx, func(v controller.View) (metadata.Command, error) {
		topic, ok := v.Image.Topic(t.Name)
		if ok && metadata.IngestOf(topic) != nil {
			return nil, &metadata.IngestingError{Topic: t.Name, Ingest: *metadata.IngestOf(topic)}
		}
		if controller.OwnedByRegistry(v.Image, t.Name) {
			return nil, &controller.RegistryOwnedError{Topic: t.Name, Restriction: "partitions cannot be added to it"}
		}
		if ok && t.Assignment == nil { // check the count before placing the partitions
			if added := int64(t.Count) - int64(len(topic.Partitions)); added > left {
				return nil, &controller.TooManyPartitionsError{Requested: added, Max: controller.MaxPartitionsPerRequest}
			}
		}
		cmd, err := v.CreatePartitions(t, inputs)
		if err == nil {
			err = v.CheckPartitionLimit(t.Name, int(t.Count))
		}
		if err != nil {
			return nil, err
		}
		added := int64(len(cmd.New))
		if added > left {
			return nil, &controller.TooManyPartitionsError{Requested: added, Max: controller.MaxPartitionsPerRequest}
		}
		*budget = left - added
		if validateOnly {
			return nil, nil
		}
		return cmd, nil
	})
}

// AlterConfigs changes settings. Each resource succeeds or fails independently. A resource that
// appears twice fails both times with a *controller.RequestError.
func (a *Admin) AlterConfigs(ctx context.Context, changes []controller.ConfigChange, validateOnly bool) []error {
	errs := make([]error, len(changes))
	if err := a.log.awaitLatestImage(ctx); err != nil {
		return fillErrors(err, errs)
	}
	times := map[metadata.Resource]int{}
	for _, ch := range changes {
		times[ch.Resource]++
	}
	// The protection from before the request applies to all of it, so that one request cannot both
	// remove a topic's protection and shorten its retention.
	view, backups := a.log.view(), false
	protection := controller.TopicProtectionOf(view.ConfigLayers())
	alter := func(ch controller.ConfigChange) error {
		if validateOnly { // later resources are validated as if this one had changed
			cmd, err := alterConfigs(view, ch, protection)
			if err == nil {
				view, err = view.WithConfigs(cmd)
			}
			return err
		}
		return a.log.decideAndPropose(ctx, func(v controller.View) (metadata.Command, error) {
			cmd, err := alterConfigs(v, ch, protection)
			if err != nil || len(cmd.Set)+len(cmd.Delete) == 0 {
				return nil, err
			}
			backups = backups || controller.BackupsEnabled(cmd.Set)
			return cmd, nil
		})
	}
	for i, ch := range changes {
		if times[ch.Resource] > 1 {
			errs[i] = &controller.RequestError{Reason: fmt.Sprintf("Each resource must appear at most once; %q "+
				"appears more than once.", ch.Resource.Name)}
			continue
		}
		errs[i] = alter(ch)
	}
	// Retry the policy violations, because a request may move a retention setting between a topic
	// and the cluster default, and may list the two resources in either order.
	for i, ch := range changes {
		if len(changes) > 1 && errors.As(errs[i], new(*controller.PolicyError)) {
			errs[i] = alter(ch)
		}
	}
	if backups {
		a.backUpRegistryTopic(ctx)
	}
	return errs
}

// alterConfigs returns the command for a client's change of settings.
func alterConfigs(v controller.View, ch controller.ConfigChange, protection controller.TopicProtection,
) (metadata.SetConfigs, error) {
	cmd, err := v.AlterConfigs(ch)
	if err == nil {
		cmd, err = controller.CheckRegistryTopicChange(v, cmd, ch)
	}
	if err == nil {
		err = protection.CheckRetention(v, cmd)
	}
	return cmd, err
}
