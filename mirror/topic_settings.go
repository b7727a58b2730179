package mirror

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/protocol/private"
)

// A copy gets the settings that are in effect for the topic at the source, including those that
// come from the defaults of the source's brokers. If only the topic's own settings were copied,
// this cluster's default retention of seven days would delete what the source keeps for ever. A new
// value that would delete more records than the present one is applied only after
// karst.mirror.delete.delay.ms, so that one mistake at the source does not empty the copy too. A
// value that is not valid here is skipped and reported, and does not stop the copy.

const (
	// A cut-over freezes a topic at the source by setting MaxMessageBytes to FrozenBytes. Only
	// transaction markers and tiny records fit then. With a smaller value, Kafka could not end a
	// transaction.
	MaxMessageBytes = "max.message.bytes"
	FrozenBytes     = "78"

	cleanupPolicy  = "cleanup.policy"
	retentionMs    = "retention.ms"
	retentionBytes = "retention.bytes"
	// oldDifference is the setting that Kafka before 4.0 has in place of timestampAfter and
	// timestampBefore.
	oldDifference   = "message.timestamp.difference.max.ms"
	timestampAfter  = "message.timestamp.after.max.ms"
	timestampBefore = "message.timestamp.before.max.ms"
)

// alwaysCopied lists the settings that are copied even if their values are defaults of the source's
// brokers. Any other setting is copied only if it is set on the topic in one of the two clusters.
var alwaysCopied = []string{
	cleanupPolicy, retentionMs, retentionBytes, "delete.retention.ms", "min.compaction.lag.ms",
	"max.compaction.lag.ms", "min.cleanable.dirty.ratio", "message.timestamp.type", timestampAfter,
	timestampBefore, MaxMessageBytes, "segment.bytes", "segment.ms", "compression.type",
}

// keepAll has the values with which a topic keeps all its records. A copy gets them if the source
// does not report one of these settings, or reports a value that is not valid here.
var keepAll = map[string]string{cleanupPolicy: "delete", retentionMs: "-1", retentionBytes: "-1"}

// firstSettings returns the settings with which a new copy begins, before the source's are added.
// With them it has no retention limit if the source's retention is excluded from copying.
func firstSettings(chosen map[string]string) map[string]string {
	settings := map[string]string{retentionMs: keepAll[retentionMs], retentionBytes: keepAll[retentionBytes]}
	maps.Copy(settings, chosen)
	return settings
}

// SourceSetting is the value that is in effect for a topic's setting at the source.
type SourceSetting = private.SourceSetting

// isOperationalSetting reports whether a setting is about how a cluster operates the topic, such as
// its replication or backup, and not about the records. Such settings are never copied.
func isOperationalSetting(name string) bool {
	return name == "min.insync.replicas" || name == "unclean.leader.election.enable" ||
		name == "karst.backup" || name == config.RegistryOwner || strings.HasSuffix(name, ".throttled.replicas")
}

func isTieringSetting(name string) bool {
	return strings.HasPrefix(name, "remote.") || strings.HasPrefix(name, "local.retention.")
}

// wantedSettings returns the settings that the copy should have, and a reason for each of the
// source's settings that is skipped. local.Topic has the settings that are set on the copy now.
func wantedSettings(source map[string]SourceSetting, names Filter, local config.Layers,
) (want map[string]string, skipped []string) {
	want = map[string]string{}
	maps.Copy(want, keepAll)
	maps.DeleteFunc(want, func(name, _ string) bool { return !names.Match(name) })
	source = withTimestampLimits(source)
	for _, name := range slices.Sorted(maps.Keys(source)) {
		s := source[name]
		_, setHere := local.Topic[name]
		setHere = setHere && !strings.HasPrefix(name, "karst.")
		if !names.Match(name) || isOperationalSetting(name) || !s.Own && !setHere && !slices.Contains(alwaysCopied, name) {
			continue
		}
		if name == MaxMessageBytes && s.Value == FrozenBytes {
			continue
		}
		value, err := localValue(name, s.Value)
		if err != nil {
			skipped = append(skipped, fmt.Sprintf("%s=%s is not copied: %v", name, s.Value, err))
			continue
		}
		want[name] = value
	}
	skipped = append(skipped, liftIneffectiveLimits(want, source, local)...)
	return want, append(skipped, dropConflicts(want, local)...)
}

// liftIneffectiveLimits sets the retention in want to unlimited if the source's cleanup policy
// ignores retention and the copy's policy does not. The two policies differ if the source's is
// excluded from copying or is not valid here.
func liftIneffectiveLimits(want map[string]string, source map[string]SourceSetting, local config.Layers,
) (skipped []string) {
	policy, copied := want[cleanupPolicy]
	if !copied {
		have, _ := local.TopicValue(cleanupPolicy)
		policy = have.Value
	}
	if theirs, told := source[cleanupPolicy]; !told || hasRetention(theirs.Value) || !hasRetention(policy) {
		return nil
	}
	for _, name := range []string{retentionBytes, retentionMs} {
		if value, ok := want[name]; ok && isRetentionLimit(name, value) {
			skipped = append(skipped, fmt.Sprintf("%s=%s is not copied: it deletes nothing at the source", name, value))
			want[name] = keepAll[name]
		}
	}
	return skipped
}

func hasRetention(policy string) bool { return slices.Contains(policies(policy), "delete") }

// isRetentionLimit reports whether a setting makes retention delete records.
func isRetentionLimit(name, value string) bool {
	return (name == retentionMs || name == retentionBytes) && canonicalLimit(name, value) < math.MaxInt64
}

// canonicalLimit returns a value of retention.ms or retention.bytes as a number.
func canonicalLimit(name, value string) int64 {
	option, _ := config.Lookup(config.ScopeTopic, name)
	value, _ = option.Canonical(value) // localValue has validated the value
	return retentionLimit(value)
}

// withTimestampLimits replaces oldDifference by the two newer settings that limit timestamps. Like
// Kafka 3.6 to 3.9, it uses the old value where a newer setting is missing or unlimited.
func withTimestampLimits(source map[string]SourceSetting) map[string]SourceSetting {
	old, ok := source[oldDifference]
	if !ok {
		return source
	}
	source = maps.Clone(source)
	delete(source, oldDifference)
	for _, name := range []string{timestampAfter, timestampBefore} {
		if s, ok := source[name]; !ok || s.Value == strconv.FormatInt(math.MaxInt64, 10) {
			source[name] = old
		}
	}
	return source
}

// localValue returns a value of the source as this cluster writes it, or why it cannot be copied.
func localValue(name, value string) (string, error) {
	o, ok := config.Lookup(config.ScopeTopic, name)
	switch {
	case isTieringSetting(name):
		return "", errors.New("tiering is local to each cluster, so its settings are not copied")
	case !ok || o.Treatment == config.Hidden:
		return "", errors.New("there is no such setting for topics in this cluster")
	}
	return o.Spelling(value)
}

// dropConflicts removes from want the values that are valid on their own but conflict with the
// topic's other settings.
func dropConflicts(want map[string]string, local config.Layers) (skipped []string) {
	set := map[string]string{}
	maps.Copy(set, local.Topic)
	all := maps.Clone(set)
	maps.Copy(all, want)
	if maps.Equal(all, set) || config.CheckTopic(local, all) == nil {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		tried := maps.Clone(set)
		tried[name] = want[name]
		if _, policy := keepAll[name]; policy {
			set = tried
		} else if err := config.CheckTopic(local, tried); err != nil {
			skipped = append(skipped, fmt.Sprintf("%s=%s is not copied: %v", name, want[name], err))
			delete(want, name)
		} else {
			set = tried
		}
	}
	return skipped
}

// dueSettings divides the wanted values that differ here into those to set now and those that wait
// for the delete delay. The delay of a value runs from when it was first seen, as long as the
// source keeps that value.
//
// If the source changes to a cleanup policy without retention, the old policy stays here during the
// delay, and must not delete what the source now keeps. So retention becomes unlimited at once, and
// the source's limits are applied together with the new policy. The same holds for compaction, so a
// policy without it applies at once. If that brings a retention, the limits wait for the delay.
func dueSettings(want map[string]string, local config.Layers, before []metadata.PendingSetting,
	now time.Time, delay time.Duration,
) (set map[string]string, pending []metadata.PendingSetting) {
	set = map[string]string{}
	suspendLimits := false
	limitsAreNew := gainsRetention(want, local) && !deletesMore(cleanupPolicy, want[cleanupPolicy], local)
	for _, name := range slices.Sorted(maps.Keys(want)) { // cleanup.policy sorts before retention.*
		value := want[name]
		own, ok := local.Topic[name]
		lifted := (suspendLimits || limitsAreNew && delay > 0) && isRetentionLimit(name, value)
		if lifted && own != keepAll[name] {
			set[name] = keepAll[name]
		}
		if ok && own == value && !lifted {
			continue
		}
		p := metadata.PendingSetting{Name: name, Value: value, SeenMillis: now.UnixMilli()}
		for _, old := range before {
			if old.Name == name && old.Value == value {
				p = old
			}
		}
		if lifted || deletesMore(name, value, local) && delay > 0 && now.Sub(time.UnixMilli(p.SeenMillis)) < delay {
			pending = append(pending, p)
			if name == cleanupPolicy {
				have, _ := local.TopicValue(name)
				suspendLimits = hasRetention(have.Value) && !hasRetention(value)
			}
		} else {
			set[name] = value
		}
	}
	return set, pending
}

// deletesMore reports whether a new value may delete records that the local one keeps: it is a
// shorter or smaller retention, or another cleanup policy that has compaction.
func deletesMore(name, value string, local config.Layers) bool {
	if _, policy := keepAll[name]; !policy {
		return false
	}
	have, _ := local.TopicValue(name)
	option, _ := config.Lookup(config.ScopeTopic, name)
	value, _ = option.Canonical(value) // localValue has validated the value
	if name == cleanupPolicy {
		return slices.Contains(policies(value), "compact") && !slices.Equal(policies(value), policies(have.Value))
	}
	return retentionLimit(value) < retentionLimit(have.Value)
}

func policies(list string) []string {
	return slices.Compact(slices.Sorted(slices.Values(config.SplitList(list))))
}

func retentionLimit(value string) int64 {
	n, err := strconv.ParseInt(value, 10, 64)
	if err != nil || n < 0 {
		return math.MaxInt64
	}
	return n
}
