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
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A mirror topic gets the settings that are in effect for the topic at the source, including those
// that come from the defaults of the source's brokers. If only the topic-level overrides were
// copied, this cluster's default retention of seven days would delete records that the source
// retains indefinitely. A new value that would delete more records than the current one is applied
// only after karst.mirror.delete.delay.ms, so that one mistake at the source does not also empty
// the mirror topic. A number that is out of range locally is replaced by the nearest valid one, and
// any other invalid value is skipped. Both cases are reported, and neither stops mirroring.
//
// config.CopyPolicyOf determines which settings are mirrored. Each value is stored together with
// its config.ValueOrigin, so that the end of mirroring and a failback can identify the values that
// users have chosen. The settings maps in this package hold values in that stored form.

const (
	// A cutover freezes a topic at the source by setting MaxMessageBytes to FrozenMaxMessageBytes.
	// Only transaction markers and tiny records fit within that limit. With a smaller value, Kafka
	// could not end a transaction.
	MaxMessageBytes       = "max.message.bytes"
	FrozenMaxMessageBytes = "78"

	cleanupPolicy  = "cleanup.policy"
	retentionMs    = "retention.ms"
	retentionBytes = "retention.bytes"
	// timestampDifference is the setting that Kafka before 4.0 has in place of timestampAfter and
	// timestampBefore.
	timestampDifference = "message.timestamp.difference.max.ms"
	timestampAfter      = "message.timestamp.after.max.ms"
	timestampBefore     = "message.timestamp.before.max.ms"
)

// retainAll has the values with which a topic retains all its records. A mirror topic gets them if
// the source does not report one of these settings, or reports a value that is not valid locally.
var retainAll = map[string]string{cleanupPolicy: "delete", retentionMs: "-1", retentionBytes: "-1"}

func guard(name string) string { return storedAs(config.OriginMirrorGuard, retainAll[name]) }

// storedAs returns the stored form of a value with the given setter. value may already be in stored
// form.
func storedAs(as config.ValueOrigin, value string) string {
	return config.StoredValue{Value: config.ParseStoredValue(value).Value, Origin: as}.Text()
}

func isFreeze(name, value string) bool {
	return name == MaxMessageBytes && value == FrozenMaxMessageBytes
}

// initialSettings returns the settings with which a new mirror topic begins, before the source's
// are added. They ensure that it has no retention limit if the source's retention is excluded from
// mirroring.
func initialSettings(chosen map[string]string) map[string]string {
	settings := map[string]string{retentionMs: guard(retentionMs), retentionBytes: guard(retentionBytes)}
	maps.Copy(settings, chosen)
	return settings
}

// SourceSetting is the value that is in effect for a topic's setting at the source.
type SourceSetting = kctlmsg.SourceSetting

// setterOf returns the config.ValueOrigin with which a mirror topic stores a value of its source.
func setterOf(s SourceSetting) config.ValueOrigin {
	switch as := config.ValueOrigin(s.SynonymValue); {
	case as == config.OriginMirrorGuard:
		return as
	case s.Explicit && as.ChosenByUser():
		return config.OriginMirrorSource
	}
	return config.OriginInherited
}

func (s Settings) copiesSetting(name string) bool {
	return s.Properties.Match(name) && config.CopyPolicyOf(config.ScopeTopic, name).AppliesToMirror()
}

// OverwritesTopicSetting reports whether the mirror reverts a local change to the named setting of
// a mirror topic, whatever value the source has.
func (s Settings) OverwritesTopicSetting(name string) bool {
	return s.copiesSetting(name) && config.CopyPolicyOf(config.ScopeTopic, name) != config.CopyIfSetAllowOverride
}

// settingsPlan is the result of a poll for the settings of an existing mirror topic.
type settingsPlan struct {
	after             config.Layers
	pending, declined []metadata.DelayedMirrorSetting
	skipped           []string // why values of the source are not copied
}

// planSettings compares a mirror topic's settings with the source's. a is nil unless the topic is
// being adopted now.
func (p SourceSnapshot) planSettings(source map[string]SourceSetting, mt *metadata.MirrorTopic, a *adoption) settingsPlan {
	local := p.topicLayers(mt.Name)
	if a != nil {
		a.unset(source, p.Settings, local)
	}
	want, skipped := wantedSettings(source, p.Settings, local)
	plan := settingsPlan{after: local, declined: decline(want, source, local, mt.Adopted.Declined, a)}
	skipped = append(skipped, dropConflicts(want, local)...)
	plan.after.Topic, plan.pending = dueSettings(want, local, mt.Pending, p.Now, p.Delay)
	plan.skipped = append(skipped, declinedReasons(plan.declined, plan.after)...)
	return plan
}

// topicLayers returns the settings that apply to a local topic. The caller may change its Topic.
func (p SourceSnapshot) topicLayers(name string) config.Layers {
	local := p.View.ConfigLayers()
	local.Topic = storedSettings(p.View.Image, name)
	if t, ok := p.View.Image.Topic(name); ok {
		local.DefaultMinISR = t.DefaultMinISR()
	}
	return local
}

// storedSettings returns a topic's settings in a new map.
func storedSettings(im *metadata.Image, topic string) map[string]string {
	return maps.Collect(maps.All(im.Configs(topicResource(topic))))
}

// settingsChange returns the command that gives a topic these settings, unless it has them.
func settingsChange(im *metadata.Image, topic string, after map[string]string) []metadata.Command {
	r := topicResource(topic)
	if maps.Equal(im.Configs(r), after) {
		return nil
	}
	c := metadata.SetConfigs{Resource: r, Set: maps.Clone(after)}
	for _, name := range slices.Sorted(maps.Keys(im.Configs(r))) {
		if value, stays := after[name]; !stays {
			c.Delete = append(c.Delete, name)
		} else if value == im.Configs(r)[name] {
			delete(c.Set, name)
		}
	}
	return []metadata.Command{c}
}

// wantedSettings returns the values that the mirror topic should have, and a reason for each of the
// source's settings that is skipped. local.Topic has the settings that are currently set on the
// mirror topic.
func wantedSettings(source map[string]SourceSetting, mirror Settings, local config.Layers,
) (want map[string]string, skipped []string) {
	want = map[string]string{}
	for name, value := range retainAll {
		if mirror.copiesSetting(name) {
			want[name] = storedAs(config.OriginInherited, value)
		}
	}
	source = withTimestampLimits(source)
	for _, name := range slices.Sorted(maps.Keys(source)) {
		s, carry := source[name], config.CopyPolicyOf(config.ScopeTopic, name)
		if carry == config.CopyOnRestoreWithObjectStore && s.Explicit && mirror.Properties.Match(name) && !local.TopicValueEquals(name, s.Value) {
			skipped = append(skipped,
				fmt.Sprintf("%s=%s is not copied: tiered storage and backups are configured separately in each cluster",
					name, s.Value))
		}
		own, setHere := local.Topic[name]
		setHere = setHere && (carry != config.CopyIfSetAllowOverride || config.ParseStoredValue(own).Origin != config.OriginUser)
		if !mirror.copiesSetting(name) || isFreeze(name, s.Value) || !s.Explicit && !setHere && !carry.IncludesBrokerDefault() {
			continue
		}
		value, err := localValue(name, s.Value)
		if err != nil {
			skipped = append(skipped, fmt.Sprintf("%s=%s is not copied: %v", name, s.Value, err))
			continue
		}
		want[name] = storedAs(setterOf(s), value)
	}
	if compacts(want[cleanupPolicy]) && local.TopicValueEquals("remote.storage.enable", "true") {
		skipped = append(skipped, fmt.Sprintf("%s=%s is not copied: the topic uses tiered storage in this cluster, "+
			"so it cannot be compacted", cleanupPolicy, source[cleanupPolicy].Value))
		delete(want, cleanupPolicy)
	}
	return want, append(skipped, liftIneffectiveLimits(want, source, local)...)
}

// liftIneffectiveLimits sets the retention in want to unlimited if the source's cleanup policy
// ignores retention and the mirror topic's policy does not. The two policies differ if the source's
// is excluded from mirroring or is not valid locally.
func liftIneffectiveLimits(want map[string]string, source map[string]SourceSetting, local config.Layers,
) (skipped []string) {
	policy, copied := want[cleanupPolicy]
	if !copied {
		have, _ := local.TopicValue(cleanupPolicy)
		policy = have.Value
	}
	if theirs, reported := source[cleanupPolicy]; !reported || hasRetention(theirs.Value) || !hasRetention(policy) {
		return nil
	}
	for _, name := range []string{retentionBytes, retentionMs} {
		if value, ok := want[name]; ok && isRetentionLimit(name, value) {
			skipped = append(skipped,
				fmt.Sprintf("%s=%s is not copied: the limit has no effect with the source's cleanup.policy, but "+
					"would delete records in this cluster",
					name, source[name].Value))
			want[name] = guard(name)
		}
	}
	return skipped
}

func compacts(policy string) bool { return slices.Contains(policies(policy), "compact") }

func hasRetention(policy string) bool { return slices.Contains(policies(policy), "delete") }

// gainsRetention reports whether the wanted cleanup policy includes "delete" and the local one does
// not.
func gainsRetention(want map[string]string, local config.Layers) bool {
	have, _ := local.TopicValue(cleanupPolicy)
	return hasRetention(want[cleanupPolicy]) && !hasRetention(have.Value)
}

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

// withTimestampLimits replaces timestampDifference by the two newer settings that limit timestamps. Like
// Kafka 3.6 to 3.9, it uses the old value where a newer setting is missing or unlimited.
func withTimestampLimits(source map[string]SourceSetting) map[string]SourceSetting {
	old, ok := source[timestampDifference]
	if !ok {
		return source
	}
	source = maps.Clone(source)
	delete(source, timestampDifference)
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
	if !ok || o.Treatment == config.SupportHidden {
		return "", errors.New("this cluster has no such topic setting")
	}
	return o.StoredText(nearestValue(o, value))
}

// unlimitedIfNegative are the limits that some sources turn off with -1, unlike Kafka.
var unlimitedIfNegative = []string{
	deleteRetentionMs, "max.compaction.lag.ms", "segment.ms", "segment.bytes", "flush.ms", "flush.messages",
	MaxMessageBytes, timestampAfter, timestampBefore,
}

// nearestValue returns, for an integer outside a setting's range, the nearest valid value that
// retains at least as much. It returns any other value unchanged.
func nearestValue(o config.Option, value string) string {
	n, err := strconv.ParseInt(value, 10, 64) // beyond 64 bits, n is the nearest number
	bounds := strings.Split(strings.Trim(o.Valid, "[]"), ",")
	lowest, noRange := strconv.ParseInt(bounds[0], 10, 64)
	if errors.Is(err, strconv.ErrSyntax) || noRange != nil || o.Type != config.TypeInt && o.Type != config.TypeLong {
		return value
	}
	if _, err := o.StoredText(value); err == nil {
		return value
	}
	highest := int64(math.MaxInt64)
	if given, err := strconv.ParseInt(bounds[len(bounds)-1], 10, 64); err == nil {
		highest = given
	} else if o.Type == config.TypeInt {
		highest = math.MaxInt32
	}
	if n < 0 && slices.Contains(unlimitedIfNegative, o.Name) {
		n = highest
	}
	return strconv.FormatInt(min(max(n, lowest), highest), 10)
}

// dropConflicts removes from want the values that are valid on their own but conflict with the
// topic's other settings. A longer retention stays, and so does the policy, which wantedSettings
// has checked.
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
		if _, keeps := retainAll[name]; name == cleanupPolicy || keeps && !deletesMore(name, want[name], local) {
			set = tried
		} else if err := config.CheckTopic(local, tried); err != nil {
			skipped = append(skipped,
				fmt.Sprintf("%s=%s is not copied: %v", name, strings.TrimSpace(want[name]), err))
			delete(want, name)
		} else {
			set = tried
		}
	}
	return skipped
}

// dueSettings returns the settings that the mirror topic gets now, and the wanted values that must
// wait for the delete delay. The delay of a value runs from when it was first seen, as long as the
// source keeps that value.
//
// If the source changes to a cleanup policy without "delete", the old policy remains in effect
// locally during the delay, and must not delete what the source now retains. Retention therefore
// becomes unlimited immediately, and the source's limits are applied together with the new policy.
// The same reasoning applies to compaction, so a policy without "compact" is applied immediately.
// If that policy enables retention, the retention limits wait for the delay.
func dueSettings(want map[string]string, local config.Layers, before []metadata.DelayedMirrorSetting,
	now time.Time, delay time.Duration,
) (after map[string]string, pending []metadata.DelayedMirrorSetting) {
	after = maps.Clone(local.Topic)
	suspendLimits := false
	limitsAreNew := gainsRetention(want, local) && !deletesMore(cleanupPolicy, want[cleanupPolicy], local)
	for _, name := range slices.Sorted(maps.Keys(want)) { // cleanup.policy sorts before retention.*
		text, set := local.Topic[name]
		own, value := config.ParseStoredValue(text), config.ParseStoredValue(want[name])
		notTheMirrors := set && (own.Origin == config.OriginUser || own.Origin == config.OriginRetentionRaisedByRestore)
		p := pendingSetting(name, value, before, now)
		switch {
		case (suspendLimits || limitsAreNew && delay > 0) && isRetentionLimit(name, value.Value):
			after[name], pending = guard(name), append(pending, p)
		case deletesMore(name, value.Value, local) && delay > 0 && now.Sub(time.UnixMilli(p.SeenMillis)) < delay:
			pending = append(pending, p)
			have, _ := local.TopicValue(name)
			if !notTheMirrors {
				after[name] = storedAs(config.OriginMirrorGuard, have.Value)
			}
			if name == cleanupPolicy {
				suspendLimits = hasRetention(have.Value) && !hasRetention(value.Value)
			}
		case notTheMirrors && !value.Origin.ChosenByUser() && own.Value == value.Value: // it remains a topic-level override
		case !value.Origin.ChosenByUser() && !config.CopyPolicyOf(config.ScopeTopic, name).IncludesBrokerDefault():
			delete(after, name)
		default:
			after[name] = want[name]
		}
	}
	return after, pending
}

// pendingSetting returns the entry for a value that is waiting for the delete delay. A value that a
// user has chosen is stored in it without a config.ValueOrigin.
func pendingSetting(name string, value config.StoredValue, before []metadata.DelayedMirrorSetting, now time.Time,
) metadata.DelayedMirrorSetting {
	p := metadata.DelayedMirrorSetting{Name: name, Value: value.Value, SeenMillis: now.UnixMilli()}
	if !value.Origin.ChosenByUser() {
		p.Value = value.Text()
	}
	if old, ok := findSetting(before, name); ok && config.ParseStoredValue(old.Value).Value == value.Value {
		p.SeenMillis = old.SeenMillis
	}
	return p
}

func findSetting(settings []metadata.DelayedMirrorSetting, name string) (metadata.DelayedMirrorSetting, bool) {
	for _, s := range settings {
		if s.Name == name {
			return s, true
		}
	}
	return metadata.DelayedMirrorSetting{}, false
}

// deletesMore reports whether a new value may delete records that the local one keeps: it is a
// shorter or smaller retention, or another cleanup policy that has compaction.
func deletesMore(name, value string, local config.Layers) bool {
	if _, policy := retainAll[name]; !policy {
		return false
	}
	have, _ := local.TopicValue(name)
	option, _ := config.Lookup(config.ScopeTopic, name)
	value, _ = option.Canonical(value) // localValue has validated the value
	if name == cleanupPolicy {
		return compacts(value) && !slices.Equal(policies(value), policies(have.Value))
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
