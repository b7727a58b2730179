package configops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/group/share"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// deadLetterTopicOf returns the dead-letter topic that an alteration sets for a group, or "" if it
// unsets it. ok is false for alterations of other settings.
func deadLetterTopicOf(a ops.ConfigAlteration) (topic string, ok bool) {
	ok = a.Resource.Scope() == config.ScopeGroup && a.Key == config.DeadLetterTopicKey
	return strings.TrimSpace(*cmp.Or(a.To, new(""))), ok
}

// WarnOfUnusableDLQTopic warns if the changes set a dead-letter topic that cannot be used. That is
// no reason to reject them, because the user may create or fix the topic next. created are the
// topics that the same command creates.
func WarnOfUnusableDLQTopic(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration,
	created ...kmsg.CreateTopicsRequestTopic,
) {
	ctx, cancel := context.WithTimeout(ctx, min(planTimeout, c.Timeout/4))
	defer cancel()
	for _, a := range changes {
		topic, ok := deadLetterTopicOf(a)
		if !ok || topic == "" {
			continue
		}
		described, err := describe(ctx, c.BestEffort(), ops.TopicResource(topic))
		layers, exists := layersOf(described, changes, topic, anyBroker), err == nil
		for _, t := range created {
			if t.Topic != topic {
				continue
			}
			exists = true
			for _, setting := range t.Configs {
				layers.Topic[setting.Name] = *cmp.Or(setting.Value, new(""))
			}
		}
		if !exists && !errors.Is(err, kerr.UnknownTopicOrPartition) && !errors.Is(err, kerr.InvalidTopicException) {
			c.Warn("%s: cannot check whether the dead-letter topic is usable: %s", a.Resource, operr.Text(err))
			continue
		}
		conf, known := deadLetterConfig(ctx, c, changes)
		conf.Topic = topic
		topics, _ := topicsOf(ctx, c, a.Resource.Name) // after an error, the group's diagnosis reports the problem later
		read := slices.ContainsFunc(topics, func(t kctlmsg.TopicProgress) bool { return t.Topic == topic })
		if t := share.CheckDeadLetterTopic(conf, layers, exists, read); t.Fault != "" {
			s := health.DiagnoseDeadLetterTopic(a.Resource.Name, t)
			if !known {
				s.Text += " This assumes the default broker settings, because the actual settings cannot be read."
			}
			c.Warn("%s: %s Advice: %s", a.Resource, s.Text, s.Advice)
		}
	}
}

// deadLetterConfig returns the brokers' dead-letter settings as they are after the changes, or the
// defaults if they are unknown.
func deadLetterConfig(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) (_ config.DeadLetters, known bool) {
	var described settings
	if ids, err := c.Brokers(ctx); err == nil && len(ids) > 0 {
		described, _ = describe(ctx, c.BestEffort(), ops.BrokerResource(ids[0]))
	}
	return config.ParseGroup(layersOf(described, changes, "", anyBroker)).Share.DeadLetters, len(described) > 0
}

// topicsOf returns a group's progress in its topics. whole is false if the result may be
// incomplete.
func topicsOf(ctx context.Context, c ops.Client, group string) (topics []kctlmsg.TopicProgress, whole bool) {
	ctx, cancel := context.WithTimeout(ctx, min(ops.ResponseTimeout, c.Timeout/4))
	defer cancel()
	q := kctlmsg.GroupLagsRequest{Progress: true, Groups: []string{group}}
	lags, err := kctlmsg.GroupLags.Call(ctx, ops.BestEffortRequestor(c.Kafka), q)
	if len(lags.Progress) == 0 {
		return nil, err == nil && !lags.Partial
	}
	p := lags.Progress[0]
	return p.Topics, p.AtMs != 0 && !p.Hidden && !p.Unsure
}

// mayHaveDeadLetterTopic reports false if a group is known to have no dead-letter topic.
func mayHaveDeadLetterTopic(ctx context.Context, c ops.Client, group ops.ConfigResource) bool {
	rows, err := c.BestEffort().ConfigRows(ctx, group, []string{config.DeadLetterTopicKey})
	return err != nil || slices.ContainsFunc(rows, func(r ops.ConfigRow) bool { return r.Value != nil && *r.Value != "" })
}

// deadLetterLosses describes the failed records that are waiting for a dead-letter topic which the
// changes unset.
func deadLetterLosses(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) (lines []string) {
	for _, a := range changes {
		if topic, ok := deadLetterTopicOf(a); !ok || topic != "" || !mayHaveDeadLetterTopic(ctx, c, a.Resource) {
			continue
		}
		topics, whole := topicsOf(ctx, c, a.Resource.Name)
		if !whole {
			lines = append(lines, fmt.Sprintf("%s will discard any failed records that are waiting for the "+
				"dead-letter topic; their number is unknown",
				a.Resource))
		}
		for _, t := range topics {
			if t.Queue.Kept > 0 {
				lines = append(lines, fmt.Sprintf("%s will discard %s from %s without writing to a dead-letter topic",
					a.Resource,
					humanize.Count(t.Queue.Kept, "failed record"), t.Topic))
			}
		}
	}
	return lines
}
