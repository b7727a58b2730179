package groupops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/util/humanize"
)

// startSetting determines where a share group begins in a topic that it has not consumed yet.
const startSetting = "share.auto.offset.reset"

// ShareGroupStartNotice describes the records that a share group skips if a member subscribes to
// topics now, and how to get them. It is empty if there are none.
func ShareGroupStartNotice(ctx context.Context, c ops.Client, group string, topics []string) string {
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	logs, unknown, err := logsWithoutStart(ctx, c, group, topics)
	if err != nil || len(logs)+len(unknown) == 0 { // the member will get the same error
		return ""
	}
	policy, known := startPolicy(ctx, c, group)
	conf := config.ParseGroup(config.Layers{Group: map[string]string{startSetting: policy}}).Share
	switch conf.OffsetReset {
	case "earliest":
		return ""
	case "by_duration": // without a response, the whole log is the upper bound
		young, _ := c.OffsetsAfterTimestamp(ctx, max(0, c.Now().Add(-conf.ResetDuration).UnixMilli()), topics)
		for i, l := range logs {
			if o, ok := young.Lookup(l.Topic, l.Partition); ok && o.Err == nil && o.Offset >= 0 {
				logs[i].End = o.Offset
			}
		}
	}
	var records int64
	where := map[string][]int32{}
	for _, tp := range unknown {
		where[tp.Topic] = append(where[tp.Topic], tp.Partition)
	}
	for _, l := range logs {
		if l.End > l.Start {
			records, where[l.Topic] = records+l.End-l.Start, append(where[l.Topic], l.Partition)
		}
	}
	if len(where) == 0 {
		return ""
	}
	count, why := "up to "+humanize.Count(records, "earlier record"), "because it has "+startSetting+"="+policy
	if len(unknown) > 0 {
		count = "an unknown number of earlier records"
	}
	if !known {
		why = "unless " + startSetting + " specifies otherwise"
	}
	names := slices.Sorted(maps.Keys(where))
	var flags string
	for _, name := range names {
		slices.Sort(where[name])
		flags += " --topic " + humanize.ShellQuote(name+":"+humanize.IDs(where[name]))
	}
	return fmt.Sprintf("group %s has not yet consumed from %s and will skip %s, %s; %s",
		group, strings.Join(names, ", "), count, why, adviseReset(group, flags))
}

func adviseReset(group, flags string) string {
	return "to deliver the earlier records (and redeliver the later ones), stop the group's consumers and run " +
		humanize.Command("`kctl share-group reset %s%s --to start --yes`", group, flags)
}

// startPolicy returns a group's startSetting, or its default if the user may not read it.
func startPolicy(ctx context.Context, c ops.Client, group string) (policy string, known bool) {
	policy = GroupConfigValue(ctx, c, group, startSetting)
	return cmp.Or(policy, "latest"), policy != ""
}

// GroupConfigValue returns the value of a group's setting, or "" if the user may not read it.
func GroupConfigValue(ctx context.Context, c ops.Client, group, key string) string {
	r := ops.ConfigResource{Kind: kmsg.ConfigResourceTypeGroupConfig, Name: group}
	rows, err := c.BestEffort().ConfigRows(ctx, r, []string{key})
	if err != nil || len(rows) == 0 || rows[0].Value == nil {
		return ""
	}
	return *rows[0].Value
}

// logsWithoutStart returns the non-empty logs in which the group has no start offset yet, so that
// startSetting applies. It separately returns the partitions whose leader does not respond.
func logsWithoutStart(ctx context.Context, c ops.Client, group string, topics []string,
) (logs []ops.LogRange, unknown []ops.TopicPartition, _ error) {
	starts, _, err := shareOffsets(ctx, c, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, nil, err
	}
	all, counts, err := reachableLogs(ctx, c, topics)
	for topic, n := range counts {
		for p := range n {
			start, listed := starts[topic][p]
			if listed && start.StartOffset >= 0 || !listed && len(starts[topic]) > 0 { // an added partition is read from its start
				continue
			}
			tp := ops.TopicPartition{Topic: topic, Partition: p}
			if l, ok := all[tp]; !ok {
				unknown = append(unknown, tp)
			} else if l.End > l.Start {
				logs = append(logs, l)
			}
		}
	}
	return logs, unknown, err
}

// WarnOfIgnoredAutoOffsetReset warns if share.auto.offset.reset is set for a share group that
// already has start offsets.
func WarnOfIgnoredAutoOffsetReset(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) {
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	for _, a := range changes {
		if a.Resource.Scope() != config.ScopeGroup || a.Key != startSetting || a.To == nil {
			continue
		}
		starts, _, _ := shareOffsets(ctx, c, a.Resource.Name) // the change does not depend on this
		begun := map[string]bool{}
		for topic, partitions := range starts {
			for _, p := range partitions {
				if p.StartOffset >= 0 {
					begun[topic] = true
				}
			}
		}
		if len(begun) == 0 {
			continue
		}
		advice := "use `kctl share-group reset` to change them"
		if *a.To == "earliest" {
			advice = adviseReset(a.Resource.Name, "")
		}
		c.Warn("group %s already has start offsets in %s, and %s does not affect existing offsets; %s",
			a.Resource.Name, strings.Join(slices.Sorted(maps.Keys(begun)), ", "), startSetting, advice)
	}
}
