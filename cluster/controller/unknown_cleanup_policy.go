package controller

import (
	"maps"
	"slices"
	"strings"
)

// When Kafka's data is imported and a topic's cleanup policy is unknown, the topic gets settings
// that delete nothing, and a marker setting. The marker is an option that has no effect without
// tiering.
const (
	unknownPolicyMark = "local.retention.bytes"
	unlimited         = "-1"
)

// WithUnknownCleanupPolicy returns a topic's settings with a policy that keeps every record, and
// with the marker that its real policy is unknown.
func WithUnknownCleanupPolicy(configs map[string]string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, configs)
	out[cleanupPolicy], out["retention.ms"], out["retention.bytes"] = "delete", unlimited, unlimited
	out[unknownPolicyMark] = unlimited
	return out
}

// HasUnknownCleanupPolicy reports whether a topic's own settings are still those of
// WithUnknownCleanupPolicy.
func HasUnknownCleanupPolicy(configs map[string]string) bool {
	tiered := strings.EqualFold(configs["remote.storage.enable"], "true")
	return !tiered && configs[unknownPolicyMark] == unlimited && maps.Equal(configs, WithUnknownCleanupPolicy(configs))
}

func isPolicySetting(name string) bool {
	return name == cleanupPolicy || name == "retention.ms" || name == "retention.bytes"
}

// clearUnknownPolicy removes the "cleanup policy unknown" marker from the new settings, after, if
// the operations set the policy explicitly, even to the values that it already had.
func clearUnknownPolicy(before, after map[string]string, ops []ConfigOp) {
	setsPolicy := slices.ContainsFunc(ops, func(op ConfigOp) bool { return isPolicySetting(op.Name) })
	if setsPolicy && HasUnknownCleanupPolicy(before) {
		delete(after, unknownPolicyMark)
	}
}
