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
)

// A topic's settings are copied as they are in force, the defaults of the source's brokers
// included. Otherwise this cluster's seven days would delete what the source keeps for ever. A
// value that would delete more than the present one waits for the delay, so that one mistake at the
// source does not empty the copy too.

const (
	// MaxMessageBytes set to FrozenBytes freezes a topic: only markers and tiny records fit. With a
	// smaller value, Kafka could not end a transaction.
	MaxMessageBytes = "max.message.bytes"
	FrozenBytes     = "78"

	cleanupPolicy  = "cleanup.policy"
	retentionMs    = "retention.ms"
	retentionBytes = "retention.bytes"
	// oldDifference is what Kafka before 4.0 has in place of the two limits for timestamps.
	oldDifference   = "message.timestamp.difference.max.ms"
	timestampAfter  = "message.timestamp.after.max.ms"
	timestampBefore = "message.timestamp.before.max.ms"
)

// alwaysCopied are copied even if they come from the source's brokers. The others are copied if the
// topic has a value of its own on either side.
var alwaysCopied = []string{
	cleanupPolicy, retentionMs, retentionBytes, "delete.retention.ms", "min.compaction.lag.ms",
	"max.compaction.lag.ms", "min.cleanable.dirty.ratio", "message.timestamp.type", timestampAfter,
	timestampBefore, MaxMessageBytes, "segment.bytes", "segment.ms", "compression.type",
}

// keepAll replaces a policy that the source does not tell, or that is not valid here.
var keepAll = map[string]string{cleanupPolicy: "delete", retentionMs: "-1", retentionBytes: "-1"}

// SourceSetting is a topic's setting as it is in force at the source.
type SourceSetting struct {
	Value string
	Own   bool // set on the topic itself
}

// aboutReplicas reports whether a setting describes this cluster and not the records.
func aboutReplicas(name string) bool {
	return name == "min.insync.replicas" || name == "unclean.leader.election.enable" ||
		name == "karst.backup" || name == config.RegistryOwner || strings.HasSuffix(name, ".throttled.replicas")
}

func aboutTiering(name string) bool {
	return strings.HasPrefix(name, "remote.") || strings.HasPrefix(name, "local.retention.")
}

// wantedSettings returns the values that the copy should have, and the reason for each one that it
// skips. local.Topic are the copy's own settings now.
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
		if !names.Match(name) || aboutReplicas(name) || !s.Own && !setHere && !slices.Contains(alwaysCopied, name) {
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

// liftIneffectiveLimits lifts the limits that have no effect under the source's policy, but would under
// the copy's. The two differ if the source's is excluded or not valid here.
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
		if value, ok := want[name]; ok && isLimit(name, value) {
			skipped = append(skipped, fmt.Sprintf("%s=%s is not copied: it deletes nothing at the source", name, value))
			want[name] = keepAll[name]
		}
	}
	return skipped
}

func hasRetention(policy string) bool { return slices.Contains(policies(policy), "delete") }

// isLimit reports whether a setting makes retention delete records.
func isLimit(name, value string) bool {
	if name != retentionMs && name != retentionBytes {
		return false
	}
	option, _ := config.Lookup(config.ScopeTopic, name)
	value, _ = option.Canonical(value) // it has passed Spelling
	return retentionLimit(value) < math.MaxInt64
}

// withTimestampLimits translates the old limit where the new ones are missing or unlimited, as
// Kafka 3.6 to 3.9 do.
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

func localValue(name, value string) (string, error) {
	o, ok := config.Lookup(config.ScopeTopic, name)
	switch {
	case aboutTiering(name):
		return "", errors.New("tiering is local")
	case !ok || o.Treatment == config.Hidden:
		return "", errors.New("there is no such setting here")
	}
	return o.Spelling(value)
}

// dropConflicts removes from want the values that are valid alone, but not with the others.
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

// dueSettings divides the differences into those to set now and those that wait. A waiting value
// keeps its time for as long as the source keeps the value.
//
// While a policy without retention waits, the old one must not delete what the source now keeps. So
// the limits are lifted at once, and return with the policy.
func dueSettings(want map[string]string, local config.Layers, before []metadata.PendingSetting,
	now time.Time, delay time.Duration,
) (set map[string]string, pending []metadata.PendingSetting) {
	set = map[string]string{}
	suspendLimits := false
	for _, name := range slices.Sorted(maps.Keys(want)) { // the policy comes before the limits
		value := want[name]
		own, ok := local.Topic[name]
		lifted := suspendLimits && isLimit(name, value)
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

// deletesMore reports whether a value is a shorter retention than the local one, or another policy.
func deletesMore(name, value string, local config.Layers) bool {
	if _, policy := keepAll[name]; !policy {
		return false
	}
	have, _ := local.TopicValue(name)
	option, _ := config.Lookup(config.ScopeTopic, name)
	value, _ = option.Canonical(value) // it has passed Spelling
	if name == cleanupPolicy {
		return !slices.Equal(policies(value), policies(have.Value))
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
