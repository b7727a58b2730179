// Package configops implements the changes that can delete records: config changes, trims and topic
// deletions. Each first reports how many records it deletes, and which groups have not consumed
// them.
//
// The estimate relies on Kafka's protocol, with the user's own permissions. That protocol does not
// show segment boundaries, so the counts are those of the records that become eligible for
// deletion; a segment actually remains while any of its records is retained. Whatever cannot be
// measured is reported as unknown, and counts as a loss.
package configops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/ops/mirrorops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
)

// AlterConfigsChange returns the change that alters settings. The callback accepted receives the
// alterations that the brokers have not rejected. created are the topics that the same command
// creates.
func AlterConfigsChange(c ops.Client, changes []ops.ConfigAlteration, accepted func([]ops.ConfigAlteration),
	created ...kmsg.CreateTopicsRequestTopic,
) ops.Change {
	var sent []ops.ConfigAlteration
	ch := ops.ChangeWithDryRun(func(ctx context.Context, dry bool) (err error) {
		if err := rejectPartialChange(ctx, c, changes); err != nil {
			return err
		}
		mirrorops.WarnOfConfigOverwrites(ctx, c, changes)
		WarnOfReducedSafety(ctx, c, changes)
		groupops.WarnOfIgnoredAutoOffsetReset(ctx, c, changes)
		sent, err = ops.AlterConfigs(ctx, c, changes, ops.AlterOptions{Dry: dry, NoWait: true})
		accepted(sent)
		WarnOfUnusableDLQTopic(ctx, c, sent, created...)
		c.WarnOfIneffectiveConfigs(ctx, sent)
		return ops.PartialFailure(len(sent), err)
	}, func(ctx context.Context) error {
		WarnOfIneffectiveSettings(c, sent)
		defer warnOfLongWaits(ctx, c, sent)
		return c.WaitForConfigAlterations(ctx, sent)
	})
	ch.Losses = func(ctx context.Context) ([]string, error) { return DescribeDataLoss(ctx, c, changes), nil }
	ch.Precheck = func(ctx context.Context) error {
		if taken, err := validate(ctx, c, changes); len(taken) == 0 {
			return err
		}
		return nil
	}
	ch.ApprovalWord, ch.Explicit = "delete", true
	first := changes[0].Resource
	if isTopic(first) && !slices.ContainsFunc(changes, func(a ops.ConfigAlteration) bool { return a.Resource != first }) {
		ch.ApprovalWord = first.Name
	}
	return ch
}

// validate returns the changes that the brokers would accept.
func validate(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) ([]ops.ConfigAlteration, error) {
	c.Warn = func(string, ...any) {} // the change itself warns
	return ops.AlterConfigs(ctx, c, changes, ops.AlterOptions{Dry: true})
}

// rejectPartialChange returns an error if the brokers would accept a change to a default and reject
// a change to a setting that overrides it, or the reverse. The losses and warnings assume that both
// are applied.
func rejectPartialChange(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) error {
	ofOther := func(a ops.ConfigAlteration) bool { return a.Resource != changes[0].Resource }
	if !slices.ContainsFunc(changes, isOfBrokers) || !slices.ContainsFunc(changes, ofOther) {
		return nil
	}
	taken, err := validate(ctx, c, changes)
	for _, key := range slices.Concat(topicKeys, config.ProtectiveTopicSettings()) {
		o, _ := config.Lookup(config.ScopeTopic, key) // they all exist
		unrelated := func(a ops.ConfigAlteration) bool { return a.Key != key && !slices.Contains(o.Synonyms, a.Key) }
		all, some := slices.DeleteFunc(slices.Clone(changes), unrelated), slices.DeleteFunc(slices.Clone(taken), unrelated)
		if len(some) > 0 && len(some) < len(all) && slices.ContainsFunc(all, isOfBrokers) {
			return operr.Wrap("no settings were changed, because only some of the changes to "+key+
				" and to its broker default would succeed, and they must be applied together", err)
		}
	}
	return nil
}

func isOfBrokers(a ops.ConfigAlteration) bool {
	return a.Resource.Kind == kmsg.ConfigResourceTypeBroker
}

// WarnOfIneffectiveSettings warns of values that brokers store without effect: they do not know the
// setting, or accept it only for compatibility with Kafka's tools.
func WarnOfIneffectiveSettings(c ops.Client, changes []ops.ConfigAlteration) {
	for _, a := range changes {
		switch o, known := config.Lookup(a.Resource.Scope(), a.Key); {
		case a.Op == kmsg.IncrementalAlterConfigOpDelete:
		case !known && isOfBrokers(a):
			c.Warn("%s is not a Karst broker setting, and has no effect on Karst brokers", a.Key)
		case known && o.Treatment != config.SupportFull:
			c.Warn("%s has no effect on Karst brokers (%s)", a.Key, o.Reason)
		}
	}
}

func isTopic(r ops.ConfigResource) bool { return r.Kind == kmsg.ConfigResourceTypeTopic }

const (
	// planTimeout prevents an unhealthy cluster from delaying the change that is meant to free its
	// disks.
	planTimeout = 10 * time.Second
	maxLines    = 20
)

// DescribeDataLoss describes what the changes would delete now, with one line for each topic.
func DescribeDataLoss(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) []string {
	return append(topicLosses(ctx, c, changes, nil), deadLetterLosses(ctx, c, changes)...)
}

// topicLosses describes the records that the changes would delete. It excludes those that accepted,
// a subset of the changes, would delete alone.
func topicLosses(ctx context.Context, c ops.Client, changes, accepted []ops.ConfigAlteration) (lines []string) {
	harmless := func(a ops.ConfigAlteration) bool { return !mayShorten(a) }
	changes = slices.DeleteFunc(slices.Clone(changes), harmless)
	accepted = slices.DeleteFunc(slices.Clone(accepted), harmless)
	if len(changes) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, min(planTimeout, c.Timeout/2))
	defer cancel()
	p := lossPlanner{Client: c, changes: changes}
	tightenings, unseen, err := p.tightenings(ctx)
	var acceptedTightenings map[string]tightening
	if err == nil && len(accepted) > 0 {
		acceptedTightenings, _, err = (&lossPlanner{Client: c, changes: accepted}).tightenings(ctx)
	}
	if err != nil {
		return []string{"cannot determine which records this deletes: " + operr.Text(err)}
	}
	var losses []*loss
	for _, topic := range slices.Sorted(maps.Keys(tightenings)) {
		if rest := tightenings[topic].beyond(acceptedTightenings[topic]); rest != (tightening{}) {
			losses = append(losses, &loss{tightening: rest, topic: topic})
		}
	}
	losses = p.measure(ctx, losses)
	for _, l := range losses[:min(len(losses), maxLines)] {
		lines = append(lines, l.String())
	}
	if more := len(losses) - maxLines; more > 0 {
		lines = append(lines, humanize.Count(more, "more topic")+" may also lose records")
	}
	if unseen {
		lines = append(lines, "this may also delete records in topics that you are not authorized to describe")
	}
	return lines
}

// lossPlanner estimates the losses of some changes.
type lossPlanner struct {
	ops.Client
	changes []ops.ConfigAlteration
	topics  []kmsg.MetadataResponseTopic // the visible topics that may be affected
	usage   map[string]*ops.TopicUsage   // usage by topic; nil until needed
}

// tightenings returns how the changes shorten the retention of each topic. Where each broker uses
// its own defaults, the strictest result counts, since any replica may become the leader. unseen
// means that a default gets shorter for topics that are hidden from the user.
func (p *lossPlanner) tightenings(ctx context.Context) (tightenings map[string]tightening, unseen bool, _ error) {
	var names []string
	for _, a := range p.changes {
		if isTopic(a.Resource) {
			names = append(names, a.Resource.Name)
		}
	}
	defaults, asked := len(names) < len(p.changes), slices.Compact(slices.Sorted(slices.Values(names)))
	if defaults {
		asked = nil
	}
	meta, err := p.Metadata(ctx, asked)
	if err != nil {
		return nil, false, err
	}
	partitions, holders := 0, map[string][]int32{}
	for _, t := range meta.Topics {
		if t.ErrorCode == 0 {
			p.topics, names, partitions = append(p.topics, t), append(names, *t.Topic), partitions+len(t.Partitions)
		}
		for _, partition := range t.Partitions {
			holders[*t.Topic] = append(holders[*t.Topic], partition.Replicas...)
		}
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	views, err := p.describe(ctx, meta.Brokers, names)
	if err != nil {
		return nil, false, err
	}
	var all peers
	seesAll, needsDefaults := false, p.needsDefaults()
	if needsDefaults {
		if cluster, err := p.BestEffort().SurveyCluster(ctx); err == nil {
			all, seesAll = p.peersOf(ctx, cluster, views), cluster.Partitions.Total <= partitions
		}
	}
	tightenings, held := map[string]tightening{}, false
	for id, v := range views {
		shorter := defaults && tighteningOf(v.broker, p.changes, "", id, all) != tightening{}
		held = held || defaults && !shorter && tighteningOf(v.broker, p.changes, "", id, nil) != tightening{}
		unseen = unseen || shorter && !seesAll
		for _, name := range names {
			settings, described := v.topics[name]
			replies := slices.ContainsFunc(holders[name], func(id int32) bool { return views[id] != nil })
			switch {
			case replies && !slices.Contains(holders[name], id):
			case described && needsDefaults:
				tightenings[name] = tightenings[name].combine(tighteningOf(slices.Concat(v.broker, settings), p.changes, name, id, all))
			case described:
				tightenings[name] = tightenings[name].combine(tighteningOf(settings, p.changes, name, id, peersFromTopic(settings)))
			case shorter: // a change of the topic itself is rejected if its settings cannot be read
				tightenings[name] = tightenings[name].combine(tightening{unknown: true})
			}
		}
	}
	if held {
		p.Warn("the new default deletes no records yet: another broker has a higher retention default, and " +
			"the cluster uses the highest one. After the change, " +
			"`kctl doctor --only settings-differ` shows each broker's value")
	}
	return tightenings, unseen, nil
}

// needsDefaults reports whether a default changes, or takes the place of a topic's own setting.
func (p *lossPlanner) needsDefaults() bool {
	return slices.ContainsFunc(p.changes, func(a ops.ConfigAlteration) bool { return !isTopic(a.Resource) || a.To == nil })
}

// brokerView holds the settings as one broker describes them.
type brokerView struct {
	broker settings
	topics map[string]settings
}

// describe queries all brokers concurrently, and fails only if none responds.
func (p *lossPlanner) describe(ctx context.Context, brokers []kmsg.MetadataResponseBroker, topics []string,
) (map[int32]*brokerView, error) {
	ctx, cancel := context.WithTimeout(ctx, ops.ResponseTimeout)
	defer cancel()
	changesBrokers := slices.ContainsFunc(p.changes, func(a ops.ConfigAlteration) bool { return !isTopic(a.Resource) })
	needsDefaults := p.needsDefaults()
	replies, errs := make([]*kmsg.DescribeConfigsResponse, len(brokers)), make([]error, len(brokers))
	var asking sync.WaitGroup
	for i, b := range brokers {
		req := &kmsg.DescribeConfigsRequest{IncludeSynonyms: true}
		if needsDefaults { // Apache Kafka leaves log.retention.hours out of a topic's synonyms
			req.Resources = ops.BrokerResource(b.NodeID).DescribeRequest(brokerKeys()).Resources
		}
		for _, name := range topics {
			req.Resources = append(req.Resources, ops.TopicResource(name).DescribeRequest(topicKeys).Resources...)
		}
		to := ops.ChunkingRequestor(p.Kafka.Broker(int(b.NodeID)))
		if needsDefaults && !changesBrokers { // whoever may change settings may also read them
			to = ops.BestEffortRequestor(to)
		}
		asking.Go(func() { replies[i], errs[i] = req.RequestWith(ctx, to) })
	}
	asking.Wait()
	views := map[int32]*brokerView{}
	for i, b := range brokers {
		if errs[i] != nil {
			continue
		}
		v := &brokerView{topics: map[string]settings{}}
		for _, r := range replies[i].Resources {
			if r.ResourceType != kmsg.ConfigResourceTypeTopic {
				v.broker = r.Configs
			} else if r.ErrorCode == 0 {
				v.topics[r.ResourceName] = r.Configs
			}
		}
		views[b.NodeID] = v
	}
	if len(views) == 0 {
		return nil, cmp.Or(append(errs, operr.ErrMissingFromResponse)...)
	}
	return views, nil
}

// DescribeIndirectDataLoss is DescribeDataLoss without the records that the stated changes alone
// would delete. The other changes are those that the user has only implied, by omitting a setting
// from a manifest.
func DescribeIndirectDataLoss(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration, stated func(ops.ConfigAlteration) bool,
) (lines []string) {
	c.Warn = func(string, ...any) {} // the change itself warns
	implied := slices.DeleteFunc(slices.Clone(changes), stated)
	if slices.ContainsFunc(implied, mayShorten) {
		accepted := slices.DeleteFunc(slices.Clone(changes), func(a ops.ConfigAlteration) bool { return !stated(a) })
		lines = topicLosses(ctx, c, changes, accepted)
	}
	return append(lines, deadLetterLosses(ctx, c, implied)...)
}

// beyond returns the rules of c that are stricter than those of accepted.
func (c tightening) beyond(accepted tightening) tightening {
	if !c.ms.below(accepted.ms) {
		c.ms = limit{}
	}
	if !c.bytes.below(accepted.bytes) {
		c.bytes = limit{}
	}
	c.compacts, c.untiers = c.compacts && !accepted.compacts, c.untiers && !accepted.untiers
	return c
}
