package kafkatools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/configops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/internal/ops/partitionops"
)

func topicsTool(*ui.Session) Tool {
	return Tool{
		name: "kafka-topics", usage: "create, list, describe, alter and delete topics (Kafka-compatible)",
		errorPrefix: "Error while executing topic command",
		options: commonOptions(
			toolOption{"create", switchOption, "create a topic"},
			toolOption{"list", switchOption, "list topics"},
			toolOption{"describe", switchOption, "describe topics"},
			toolOption{"alter", switchOption, "add partitions to topics"},
			toolOption{"delete", switchOption, "delete topics"},
			toolOption{"topic", valueOption, "topic `NAME`; treated as a regular expression with --list, " +
				"--describe, --alter and --delete"},
			toolOption{"topic-id", valueOption, "`ID` of the topic to describe"},
			toolOption{"partitions", valueOption, "number of partitions (`N`)"},
			toolOption{"replication-factor", valueOption, "replication factor (`N`)"},
			toolOption{"replica-assignment", valueOption, "broker IDs as `B:B,B:B`; colons separate replicas, and " +
				"commas separate partitions"},
			toolOption{"config", valueOption, "setting for the new topic as `KEY=VALUE`; repeatable"},
			toolOption{"delete-config", valueOption, "`KEY`, accepted without effect; use kafka-configs"},
			toolOption{"if-not-exists", switchOption, "do not fail if the topic already exists"},
			toolOption{"if-exists", switchOption, "do not fail if the topic does not exist"},
			toolOption{"exclude-internal", switchOption, "exclude internal topics"},
			toolOption{"under-replicated-partitions", switchOption, "describe only under-replicated partitions"},
			toolOption{"unavailable-partitions", switchOption, "describe only partitions without a leader"},
			toolOption{"under-min-isr-partitions", switchOption, "describe only partitions below min.insync.replicas"},
			toolOption{"at-min-isr-partitions", switchOption, "describe only partitions exactly at min.insync.replicas"},
			toolOption{"topics-with-overrides", switchOption, "describe only topics with configuration overrides"},
			toolOption{"partition-size-limit-per-response", valueOption, "`N`, accepted without effect"},
		),
		examples: []string{
			"kctl kafka-topics --bootstrap-server localhost:9092 --create --topic orders --partitions 6",
			"kctl kafka-topics --bootstrap-server localhost:9092 --describe --topic orders",
		},
		run: runTopics,
	}
}

func runTopics(a *toolCall) error {
	return a.dispatch(subcommands{
		"create": createTopic, "list": listTopics, "describe": describeTopics, "alter": alterTopics,
		"delete": deleteTopics,
	})
}

func listTopics(ctx context.Context, a *toolCall, l *admin.Client) error {
	topics, err := selectedTopics(ctx, a, l, false)
	for _, t := range topics {
		a.print("%s", *t.Topic)
	}
	return err
}

func createTopic(ctx context.Context, a *toolCall, l *admin.Client) error {
	t := kmsg.NewCreateTopicsRequestTopic()
	t.Topic = a.value("topic")
	partitions, err := numberOr[int32](a, "partitions", -1)
	if err != nil {
		return err
	}
	replicas, err := numberOr[int16](a, "replication-factor", -1)
	if err != nil {
		return err
	}
	t.NumPartitions, t.ReplicationFactor = partitions, replicas
	if v := a.value("replica-assignment"); v != "" {
		if t.ReplicaAssignment, err = kafkaAssignment(v); err != nil {
			return err
		}
	}
	configs := properties{}
	for _, c := range a.values["config"] {
		key, value, ok := strings.Cut(c, "=")
		if !ok {
			return exit.Usagef("--config %s: expected KEY=VALUE", c)
		}
		if err := config.CheckAmbiguousDuration(key, value); err != nil {
			return err
		}
		a.put(configs, "config", key, value)
	}
	for _, key := range slices.Sorted(maps.Keys(configs)) {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: new(configs[key])})
	}
	if strings.ContainsAny(t.Topic, "._") {
		a.print("WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. To avoid issues " +
			"it is best to use either, but not both.")
	}
	outcomes, err := l.CreateTopics(ctx, false, t)
	if err != nil || len(outcomes) == 0 {
		return cmp.Or(err, operr.ErrMissingFromResponse)
	}
	err = outcomes[0].Err
	if errors.Is(err, kerr.TopicAlreadyExists) && a.has("if-not-exists") {
		return nil
	}
	if err != nil {
		return err
	}
	a.print("Created topic %s.", t.Topic)
	return l.WaitForNewTopics(ctx, []string{t.Topic})
}

// kafkaAssignment parses a replica assignment such as 1:2,2:3. Commas separate the partitions, and
// colons the brokers of one partition.
func kafkaAssignment(s string) ([]kmsg.CreateTopicsRequestTopicReplicaAssignment, error) {
	var out []kmsg.CreateTopicsRequestTopicReplicaAssignment
	for i, part := range strings.Split(s, ",") {
		r := kmsg.NewCreateTopicsRequestTopicReplicaAssignment()
		r.Partition = int32(i)
		for b := range strings.SplitSeq(part, ":") {
			id, err := strconv.ParseInt(strings.TrimSpace(b), 10, 32)
			if err != nil {
				return nil, exit.Usagef("--replica-assignment %s: %q is not a broker id", s, b)
			}
			r.Replicas = append(r.Replicas, int32(id))
		}
		out = append(out, r)
	}
	return out, nil
}

// selectedTopics returns the topics selected by --topic (an anchored regular expression) or
// --topic-id. If the parameter must is true, an empty result is an error unless --if-exists is
// given.
func selectedTopics(ctx context.Context, a *toolCall, l *admin.Client, must bool,
) ([]kmsg.MetadataResponseTopic, error) {
	topics, err := l.Topics(ctx, nil, !a.has("exclude-internal"))
	if err != nil {
		return nil, err
	}
	pattern, id := a.value("topic"), a.value("topic-id")
	if id != "" {
		topics = slices.DeleteFunc(topics, func(t kmsg.MetadataResponseTopic) bool { return ops.TopicID(t.TopicID) != id })
		if len(topics) == 0 && !a.has("if-exists") {
			return nil, fmt.Errorf("TopicId '%s' does not exist as expected", id)
		}
		return topics, nil
	}
	if pattern == "" {
		return topics, nil
	}
	re, err := topicPattern(pattern)
	if err != nil {
		return nil, err
	}
	topics = slices.DeleteFunc(topics, func(t kmsg.MetadataResponseTopic) bool { return !re.MatchString(*t.Topic) })
	if len(topics) == 0 && must && !a.has("if-exists") {
		return nil, toolError("Topic '%s' does not exist as expected", pattern)
	}
	if must && !a.has("if-exists") {
		warnOfUnmatched(a, pattern, topics)
	}
	return topics, nil
}

// warnOfUnmatched warns of each element of a list such as a,b or a|b that matches no topic.
func warnOfUnmatched(a *toolCall, list string, selected []kmsg.MetadataResponseTopic) {
	if strings.ContainsAny(list, "([{") { // a separator inside brackets does not end an element
		return
	}
	for element := range strings.FieldsFuncSeq(list, func(r rune) bool { return r == ',' || r == '|' }) {
		re, err := topicPattern(element)
		matches := func(t kmsg.MetadataResponseTopic) bool { return re.MatchString(*t.Topic) }
		if err == nil && !slices.ContainsFunc(selected, matches) {
			a.s.Warn("%q in --topic matches no topic", element)
		}
	}
}

// topicPattern compiles a topic pattern as Kafka's tools do: it must match the whole name, and a
// comma means "or".
func topicPattern(pattern string) (*regexp.Regexp, error) {
	p := strings.Trim(strings.TrimSpace(pattern), `"'`)
	p = strings.ReplaceAll(strings.ReplaceAll(p, ",", "|"), " ", "")
	re, err := regexp.Compile("^(?:" + p + ")$")
	if err != nil {
		return nil, exit.Usagef("%s is an invalid regex", pattern)
	}
	return re, nil
}

func describeTopics(ctx context.Context, a *toolCall, l *admin.Client) error {
	topics, err := selectedTopics(ctx, a, l, true)
	if err != nil || len(topics) == 0 {
		return err
	}
	own, minISR, err := topicOverrides(ctx, l, topics)
	if err != nil {
		return err
	}
	var names []string
	for _, t := range topics {
		names = append(names, *t.Topic)
	}
	elr, moving := l.EligibleLeaders(ctx, names), partitionops.ListReassignmentsOrWarn(ctx, l.OpsClient())
	some := a.hasAny(partitionFilters)
	for _, t := range topics {
		if a.has("topics-with-overrides") && len(own[*t.Topic]) == 0 {
			continue
		}
		if !some {
			replicas := 0
			if len(t.Partitions) > 0 {
				replicas = len(partitionops.ExcludeBrokers(t.Partitions[0].Replicas,
					moving[ops.TopicPartition{Topic: *t.Topic, Partition: 0}].AddingReplicas))
			}
			a.print("Topic: %s\tTopicId: %s\tPartitionCount: %d\tReplicationFactor: %d\tConfigs: %s",
				*t.Topic, ops.TopicID(t.TopicID),
				len(t.Partitions), replicas, strings.Join(own[*t.Topic], ","))
		}
		if a.has("topics-with-overrides") {
			continue
		}
		for _, p := range t.Partitions {
			reassignment, isMoving := moving[ops.TopicPartition{Topic: *t.Topic, Partition: p.Partition}]
			if some && !a.wantsPartition(p, reassignment.AddingReplicas, minISR[*t.Topic]) {
				continue
			}
			leader := fmt.Sprint(p.Leader)
			if p.Leader < 0 {
				leader = "none"
			}
			eligible := "N/A"
			if elr != nil {
				eligible = output.JoinInts(elr[ops.TopicPartition{Topic: *t.Topic, Partition: p.Partition}])
			}
			isr := output.JoinInts(p.ISR)
			if isMoving {
				isr += fmt.Sprintf("\tAdding Replicas: %s\tRemoving Replicas: %s", output.JoinInts(reassignment.AddingReplicas),
					output.JoinInts(reassignment.RemovingReplicas))
			}
			a.print("\tTopic: %s\tPartition: %d\tLeader: %s\tReplicas: %s\tIsr: %s\tElr: %s\tLastKnownElr: ", *t.Topic, p.Partition, leader,
				output.JoinInts(p.Replicas), isr, eligible)
		}
	}
	return nil
}

const partitionFilters nameList = "under-replicated-partitions unavailable-partitions under-min-isr-partitions " +
	"at-min-isr-partitions"

// wantsPartition reports whether a partition fits any of the filters that are given.
func (a *toolCall) wantsPartition(p kmsg.MetadataResponseTopicPartition, adding []int32, minISR int) bool {
	live := len(p.Replicas) - len(p.OfflineReplicas)
	return a.has("under-replicated-partitions") && len(p.ISR) < len(partitionops.ExcludeBrokers(p.Replicas, adding)) ||
		a.has("unavailable-partitions") && (p.Leader < 0 || live == 0) ||
		a.has("under-min-isr-partitions") && (p.Leader < 0 || len(p.ISR) < minISR) ||
		a.has("at-min-isr-partitions") && len(p.ISR) == minISR
}

// topicOverrides returns each topic's non-default settings, and always min.insync.replicas, as
// KEY=VALUE.
func topicOverrides(ctx context.Context, l *admin.Client, topics []kmsg.MetadataResponseTopic) (map[string][]string, map[string]int,
	error,
) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, t := range topics {
		req.Resources = append(req.Resources,
			ops.ConfigResource{Kind: kmsg.ConfigResourceTypeTopic, Name: *t.Topic}.DescribeRequest(nil).Resources...)
	}
	resp, err := req.RequestWith(ctx, ops.ChunkingRequestor(l.Kafka))
	if err != nil {
		return nil, nil, err
	}
	own, minISR := map[string][]string{}, map[string]int{}
	for _, r := range resp.Resources {
		if err := exit.KafkaError(r.ErrorCode, r.ErrorMessage); err != nil {
			l.Session.Warn("cannot read the settings of topic %s: %s", r.ResourceName, exit.ErrorText(err))
		}
		for _, c := range r.Configs {
			if c.Name == "min.insync.replicas" {
				minISR[r.ResourceName], _ = strconv.Atoi(strings.TrimSpace(orNull(c.Value)))
			}
			if c.Source != kmsg.ConfigSourceDefaultConfig {
				own[r.ResourceName] = append(own[r.ResourceName], c.Name+"="+orNull(c.Value))
			}
		}
	}
	return own, minISR, nil
}

func alterTopics(ctx context.Context, a *toolCall, l *admin.Client) error {
	to, err := requiredNumber[int32](a, "partitions")
	if err != nil {
		return err
	}
	topics, err := selectedTopics(ctx, a, l, true)
	if err != nil || len(topics) == 0 {
		return err
	}
	var grown []kmsg.CreatePartitionsRequestTopic
	var names []string
	for _, t := range topics {
		r := kmsg.NewCreatePartitionsRequestTopic()
		r.Topic, r.Count = *t.Topic, to
		names = append(names, *t.Topic)
		if v := a.value("replica-assignment"); v != "" {
			all, err := kafkaAssignment(v)
			if err != nil {
				return err
			}
			for _, p := range all[min(len(t.Partitions), len(all)):] {
				as := kmsg.NewCreatePartitionsRequestTopicAssignment()
				as.Replicas = p.Replicas
				r.Assignment = append(r.Assignment, as)
			}
		}
		grown = append(grown, r)
	}
	if err := ops.TopicErrors(l.AddPartitions(ctx, false, grown...)); err != nil {
		return err
	}
	return l.WaitForTopics(ctx, names, int(to))
}

func deleteTopics(ctx context.Context, a *toolCall, l *admin.Client) error {
	topics, err := selectedTopics(ctx, a, l, true)
	if err != nil || len(topics) == 0 {
		return err
	}
	gone := map[string][16]byte{}
	for _, t := range topics {
		gone[*t.Topic] = t.TopicID
	}
	configops.WarnOfUnconsumedRecords(ctx, l.OpsClient(), slices.Sorted(maps.Keys(gone)), nil)
	if err := ops.TopicErrors(l.DeleteTopics(ctx, slices.Sorted(maps.Keys(gone))...)); err != nil {
		return err
	}
	return l.WaitForTopicDeletion(ctx, gone)
}
