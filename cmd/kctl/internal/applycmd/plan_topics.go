package applycmd

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/partitionops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// topicState is an existing topic, as it will be once its running reassignments have finished.
type topicState struct {
	partitions int32
	replicas   int // the replica count of the topic's first partition
	internal   bool
}

// topicStates returns the topics that the caller may describe.
func (c cluster) topicStates() (map[string]topicState, error) {
	ctx, cancel := c.withTimeout()
	defer cancel()
	topics, err := c.Topics(ctx, nil, true)
	if err != nil {
		return nil, err
	}
	reassignments, states := partitionops.ListReassignmentsOrWarn(ctx, c.Client), map[string]topicState{}
	for i, t := range topics {
		s := topicState{partitions: int32(len(t.Partitions)), internal: t.IsInternal}
		for _, p := range partitionops.WithReassignments(partitionops.RowsFromMetadata(topics[i:i+1]), reassignments) {
			s.replicas = cmp.Or(s.replicas, len(p.TargetReplicas()))
		}
		states[*t.Topic] = s
	}
	return states, nil
}

// explicitSettings returns the settings that are set on the resource itself, and not inherited. The
// value of a secret is nil.
func (c cluster) explicitSettings(r ops.ConfigResource) (map[string]*string, error) {
	ctx, cancel := c.withTimeout()
	defer cancel()
	rows, err := c.ConfigRows(ctx, r, nil)
	own := map[string]*string{}
	for _, row := range ops.OverriddenConfigRows(rows) {
		if !metadata.IsLevelSetting(row.Key) {
			own[row.Key] = row.Value
		}
	}
	return own, err
}

func isTopic(r ops.ConfigResource) bool { return r.Kind == kmsg.ConfigResourceTypeTopic }

// topicPlan gathers the requests for topics and settings.
type topicPlan struct {
	*plan
	have                        map[string]topicState
	create                      []kmsg.CreateTopicsRequestTopic
	grow                        []kmsg.CreatePartitionsRequestTopic
	creating, growing, altering stage
}

func (p *plan) planTopicsAndSettings() error {
	quiet, warnOfReassignments := p.cluster, func() {}
	quiet.Warn = func(format string, args ...any) { warnOfReassignments = func() { p.Warn(format, args...) } }
	have, err := quiet.topicStates()
	if err != nil {
		return err
	}
	t := &topicPlan{plan: p, have: have}
	listed := map[string]bool{}
	for _, topic := range p.want.topics {
		listed[topic.Name] = true
	}
	var defaults, unlisted []ops.ConfigResource
	for _, r := range p.want.resources {
		if !isTopic(r) {
			defaults = append(defaults, r) // they come first, because they decide what a topic inherits
		} else if !listed[r.Name] {
			unlisted = append(unlisted, r)
		}
	}
	err = exit.Join(exit.ForEach(defaults, t.planSettings), exit.ForEach(p.want.topics, t.planTopic),
		exit.ForEach(unlisted, t.planSettings))
	if err != nil {
		warnOfReassignments() // a hidden reassignment may explain a replica count mismatch
	}
	t.addStages()
	return err
}

func (p *topicPlan) planCreate(t manifestTopic) {
	req := kmsg.NewCreateTopicsRequestTopic()
	req.Topic, req.NumPartitions, req.ReplicationFactor = t.Name, cmp.Or(t.Partitions, -1), cmp.Or(t.ReplicationFactor, -1)
	r := ops.TopicResource(t.Name)
	made := step{resource: r.String(), action: "create", key: "partitions", stage: &p.creating}
	if t.Partitions > 0 { // else num.partitions of the brokers
		made.to = new(fmt.Sprint(t.Partitions))
	}
	p.steps = append(p.steps, made)
	for _, k := range slices.Sorted(maps.Keys(p.want.settings[r])) {
		v := p.want.settings[r][k]
		req.Configs = append(req.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: k, Value: &v})
		p.steps = append(p.steps, step{resource: r.String(), action: "set", key: k, to: &v, stage: &p.creating})
	}
	p.create = append(p.create, req)
}

func (p *topicPlan) planTopic(t manifestTopic) error {
	r := ops.TopicResource(t.Name)
	switch old, exists := p.have[t.Name]; {
	case !exists:
		p.planCreate(t)
		return nil
	case old.partitions == 0:
		return exit.Wrap(r.String(), kerr.LeaderNotAvailable)
	case t.Partitions > 0 && t.Partitions < old.partitions:
		return &exit.Error{Status: exit.PreconditionFailed, Text: fmt.Sprintf(
			"%s has %d partitions, but the file specifies %d; partitions cannot be removed", r, old.partitions, t.Partitions)}
	case t.ReplicationFactor > 0 && int(t.ReplicationFactor) != old.replicas:
		return &exit.Error{
			Status: exit.PreconditionFailed,
			Text: fmt.Sprintf("%s has %s, but the file specifies %d",
				r, humanize.Count(old.replicas, "replica"), t.ReplicationFactor),
			Advice: fmt.Sprintf("kctl partition reassign %s -r %d", humanize.ShellQuote(t.Name), t.ReplicationFactor),
		}
	case t.Partitions > old.partitions:
		p.grow = append(p.grow, kmsg.CreatePartitionsRequestTopic{Topic: t.Name, Count: t.Partitions})
		p.steps = append(p.steps, step{
			resource: r.String(), action: "add-partitions", key: "partitions",
			from: new(fmt.Sprint(old.partitions)), to: new(fmt.Sprint(t.Partitions)), stage: &p.growing,
		})
	}
	return p.planSettings(r)
}

func (p *topicPlan) planSettings(r ops.ConfigResource) error {
	own, err := p.explicitSettings(r)
	if err != nil {
		return err
	}
	want := maps.Clone(p.want.settings[r])
	named := slices.AppendSeq(slices.Clone(p.want.keptKeys[r]), maps.Keys(want))
	pruned := slices.DeleteFunc(slices.Sorted(maps.Keys(own)), func(k string) bool {
		return !p.prune || slices.Contains(named, k)
	})
	if len(pruned) > 0 && isTopic(r) {
		ctx, cancel := p.withTimeout()
		defer cancel()
		chosen, err := configops.ConfigsKeptOnReplace(ctx, p.Client, r.Name, named)
		if err != nil {
			return err
		}
		maps.Copy(want, chosen)
	}
	for _, k := range slices.Sorted(maps.Keys(want)) {
		if own[k] == nil || ops.CanonicalConfigValue(r.Scope(), k, *own[k]) != ops.CanonicalConfigValue(r.Scope(), k, want[k]) {
			p.alter("set", r.Set(want[k], k)[0], own)
		}
	}
	for _, a := range r.Unset(pruned...) {
		if _, stays := want[a.Key]; !stays {
			p.alter("unset", a, own)
		}
	}
	return nil
}

func (p *topicPlan) alter(action string, a ops.ConfigAlteration, own map[string]*string) {
	if value, set := own[a.Key]; set {
		a.From = cmp.Or(value, new(ops.HiddenValue))
	}
	p.changes = append(p.changes, a)
	p.steps = append(p.steps, step{
		resource: a.Resource.String(), action: action, key: a.Key, from: a.From, to: a.Resource.DisplayValue(a.Key, a.To),
		stage: &p.altering,
	})
}

func (p *topicPlan) addStages() {
	if len(p.changes) > 0 {
		accept := p.addStage(&p.altering)
		p.altering.Change = configops.AlterConfigsChange(p.Client, p.changes, func(accepted []ops.ConfigAlteration) {
			for _, a := range accepted {
				accept(a.Resource)
			}
		}, p.create...)
	}
	if len(p.create) > 0 {
		p.creating.Change = p.TopicCreation(p.create, p.outcomeHandler(p.addStage(&p.creating)))
	}
	if len(p.grow) > 0 {
		p.growing.Change = p.PartitionAddition(p.grow, p.outcomeHandler(p.addStage(&p.growing)))
	}
}

// addStage adds a stage in which the brokers accept or reject each resource individually. The
// returned function marks a resource as accepted.
func (p *topicPlan) addStage(x *stage) (accept func(ops.ConfigResource)) {
	accepted := map[string]bool{}
	x.accepted = func(s step) bool { return accepted[s.resource] }
	p.stages = append(p.stages, x)
	return func(r ops.ConfigResource) { accepted[r.String()] = true }
}

func (c cluster) outcomeHandler(accept func(ops.ConfigResource)) func(ops.TopicOutcome) error {
	return func(t ops.TopicOutcome) error {
		if errors.Is(t.Err, kerr.TopicAlreadyExists) {
			return c.explainExisting(t)
		}
		if t.Err == nil {
			accept(ops.TopicResource(t.Topic))
		}
		return t.Failure()
	}
}

// explainExisting returns the error for a topic that already exists although the comparison did not
// see it. Either the caller is not authorized to describe it, or it was created since then, perhaps
// with other settings.
func (c cluster) explainExisting(t ops.TopicOutcome) error {
	ctx, cancel := c.withTimeout()
	defer cancel()
	if _, err := c.Topics(ctx, []string{t.Topic}, true); operr.IsDenied(err) {
		return &exit.Error{
			Status: exit.Denied,
			Text: "topic " + t.Topic + " already exists; comparing it with the manifest requires the Describe and " +
				"DescribeConfigs permissions on the topic",
		}
	}
	return &exit.Error{Text: "topic " + t.Topic, Err: t.Err, Advice: "run the command again"}
}
