package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// The preview of a mirror warns of configurations that would work without an error but may not be
// what the user expects. None of them causes a request to be rejected, because each can be
// intentional. A check that cannot run also results in a warning, so a preview without warnings has
// passed all checks.

func warningf(format string, args ...any) kctlmsg.MirrorNote {
	return kctlmsg.MirrorNote{Kind: kctlmsg.MirrorNoteWarning, Text: fmt.Sprintf(format, args...)}
}

// previewWarnings returns the warnings about a new mirror.
func (s *Service) previewWarnings(ctx context.Context, source *source, m *metadata.Mirror, found sourceListing,
) []kctlmsg.MirrorNote {
	notes := slices.Concat(s.filterWarnings(ctx, source, m, found, m.Settings),
		source.hiddenTopicWarnings(ctx, cmp.Or(m.Settings[mirror.TopicsInclude], ".*")))
	hidden, err := source.aclWarnings(ctx, m, found)
	notes = append(notes, hidden...)
	if err != nil {
		notes = append(notes, warningf("cannot determine whether an ACL hides topics from the mirror's user: %v; "+
			"check that the topic list is complete", err))
	}
	settings, err := source.brokerSettings(ctx, found.broker)
	if err != nil {
		return append(notes, warningf("the source's broker settings, such as offsets.retention.minutes, were not "+
			"compared with this cluster's: %v", err))
	}
	return append(notes, mirror.RiskyBrokerSettings(settings, s.o.Cluster.ControllerView().ConfigLayers())...)
}

// filterWarnings warns if the mirror leaves out the source's schemas, and of each pattern among the
// given exclusions that matches nothing at the source. Such a pattern may be misspelt, and the
// mirror would then copy what it was meant to keep out.
func (s *Service) filterWarnings(ctx context.Context, source *source, m *metadata.Mirror, found sourceListing,
	given map[string]string,
) []kctlmsg.MirrorNote {
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	notes := mirror.ObservedResources{View: s.o.Cluster.ControllerView(), Others: found.others}.SchemaNotes()
	for _, kind := range []struct {
		setting, what string
		names         func(context.Context) ([]string, error)
	}{
		{mirror.TopicsExclude, "topic", func(context.Context) ([]string, error) {
			return topicNames(slices.Concat(found.topics, found.others)), nil
		}},
		{mirror.GroupsExclude, "group", source.groupNames},
		{mirror.ACLsExclude, "ACL resource", source.aclResourceNames},
		{mirror.PropertiesExclude, "topic setting", func(ctx context.Context) ([]string, error) {
			return source.topicSettingNames(ctx, found.topics)
		}},
	} {
		patterns := mirror.CustomExclusions(given[kind.setting])
		if len(patterns) == 0 {
			continue
		}
		names, err := kind.names(ctx)
		if err != nil {
			notes = append(notes, warningf("cannot determine what %s matches on the source: %v", kind.setting, err))
			continue
		}
		for _, p := range mirror.UnmatchedPatterns(patterns, names) {
			notes = append(notes, warningf("%q in %s matches no %s on the source; a pattern is a regular expression "+
				"that must match the full name (use .* for any text)", p, kind.setting, kind.what))
		}
	}
	return notes
}

func (s *source) groupNames(ctx context.Context) ([]string, error) {
	groups, err := sourcecluster.ListGroups(ctx, s.client)
	return slices.Collect(maps.Keys(groups)), err
}

func (s *source) aclResourceNames(ctx context.Context) (names []string, _ error) {
	acls := sourcecluster.ACLs(ctx, s.client)
	for _, b := range mirror.FilterACLs(acls.Value()) {
		names = append(names, b.Name)
	}
	return names, acls.Err()
}

// topicSettingNames returns the names of the settings that the first few of the topics have. The
// source shows its defaults too, so those are the names that any topic has.
func (s *source) topicSettingNames(ctx context.Context, topics []mirror.SourceTopic) (names []string, _ error) {
	some := slices.Clone(topics[:min(len(topics), sourcecluster.TopicsPerRequest)])
	err := s.loadTopicSettings(ctx, some)
	for _, t := range some {
		names = slices.AppendSeq(names, maps.Keys(t.Settings))
	}
	return names, err
}

// brokerSettings returns the settings of one of the source's brokers.
func (s *source) brokerSettings(ctx context.Context, broker int32) (map[string]mirror.SourceSetting, error) {
	name := strconv.Itoa(int(broker))
	read, err := sourcecluster.Settings(ctx, s.client, kmsg.ConfigResourceTypeBroker, []string{name})
	if err = cmp.Or(err, read[name].Err()); errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return nil, errors.New("the mirror's user needs DescribeConfigs on the source cluster")
	}
	return read[name].Value(), err
}

// isTiered reports whether the source may keep records of a topic outside its brokers' disks, where
// it does not report their size.
func isTiered(t mirror.SourceTopic) bool {
	return slices.ContainsFunc([]string{"remote.storage.enable", "confluent.tier.enable", "redpanda.remote.write"},
		func(name string) bool { return t.Settings[name].Value == "true" })
}

// tieredNotes explains for each tiered topic why its size is unknown. sizes are the sizes on the
// source's local disks.
func tieredNotes(topics []mirror.SourceTopic, sizes map[mirror.TopicPartition]int64) (notes []kctlmsg.MirrorNote) {
	for _, t := range topics {
		if !isTiered(t) {
			continue
		}
		n := warningf("topic %s uses tiered storage on the source, so its size is unknown, and all of its data will "+
			"be stored on this cluster's local disks", t.Name)
		if size, ok := sumOverPartitions(sizes, t); ok {
			n.Text += "; its local segments alone use " + humanize.Size(size)
		}
		n.Topic = t.Name
		notes = append(notes, n)
	}
	return notes
}
