package mirror

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// An adopted topic has the settings that its users gave it, and a failback copies only what a user
// has changed on the standby. An adoption therefore declines (does not apply) two kinds of the
// source's values. A value that no user has changed on the standby remains declined for as long as
// the source has it. A retention that is shorter than the local one remains declined until the
// source lowers it further.
//
// A cleanup policy that ends local compaction is applied, but is also listed among the declined
// values. That indicates to the cutover that the source may have records which have been removed
// locally.

// adoption is what the source reports about the settings that a topic had when the source stopped
// mirroring it. It is used while that topic is being adopted. The zero value means that the source
// reported nothing.
type adoption struct {
	kctlmsg.EndedSettings
	restored bool // the local topic comes from a backup, so what the source has copied is newer
}

func (d *differ) adoptionOf(t *metadata.Topic) *adoption {
	o, _ := d.Origins.Topic(t.Name)
	if _, copied := d.mirrorTopicAtSource(t); !copied || o.Settings == nil {
		return &adoption{}
	}
	return &adoption{*o.Settings, d.Origins.Restored}
}

// unset removes from local.Topic the settings that a user has unset at the source. A value that
// retains more records than this cluster's default is kept, but is marked as set by the mirror.
func (a *adoption) unset(source map[string]SourceSetting, s Settings, local config.Layers) {
	defaults := local
	defaults.Topic = nil
	for name := range a.Stored {
		now, reported := source[name]
		own, set := local.Topic[name]
		if !reported || now.Explicit || !set || !s.copiesSetting(name) ||
			config.ParseStoredValue(own).Origin == config.OriginRetentionRaisedByRestore {
			continue
		}
		if then, _ := defaults.TopicValue(name); keepsMore(name, own, then.Value) {
			local.Topic[name] = storedAs(config.OriginMirrorSource, own)
		} else {
			delete(local.Topic, name)
		}
	}
}

// declines reports whether a wanted value would override the local users' choice for a setting,
// although no user has changed that setting at the source.
func (a *adoption) declines(name, wanted string, source SourceSetting, local config.Layers) bool {
	text, set := local.Topic[name]
	own, want := config.ParseStoredValue(text), config.ParseStoredValue(wanted)
	chosen := set && own.Origin.ChosenByUser()
	switch then, had := a.Stored[name]; {
	case isFreeze(name, own.Value), had && set && !source.Explicit: // the latter was unset at the source
		return false
	case config.ValueOrigin(source.SynonymValue) == config.OriginMirrorGuard:
		return true
	case want.Origin == config.OriginMirrorGuard: // the local retention would delete what the source's policy keeps
		return false
	case !a.FailedOver || local.TopicValueEquals(name, wanted) && chosen == want.Origin.ChosenByUser():
		return false
	case a.restored && (source.Explicit || chosen):
		return false
	case want.Origin.ChosenByUser():
		return had && config.ParseStoredValue(then).Origin.ChosenByUser() && config.ParseStoredValue(then).Value == want.Value
	case source.Explicit || chosen:
		return true
	default: // each site has its own defaults, but a failback must not delete what the source retains
		have, _ := local.TopicValue(name)
		return !keepsMore(name, wanted, have.Value)
	}
}

// keepsMore reports whether a value of a setting may keep records that the other value removes.
func keepsMore(name, value, other string) bool {
	if name == cleanupPolicy {
		return !slices.Equal(policies(value), policies(other))
	}
	return config.CopyPolicyOf(config.ScopeTopic, name) == config.CopyRetentionSetting &&
		canonicalLimit(name, value) > canonicalLimit(name, other)
}

// decline removes from want the values that an adopted topic does not apply, and returns them. Only
// an adoption adds to the previously declined values; in later polls, a is nil.
func decline(want map[string]string, source map[string]SourceSetting, local config.Layers,
	before []metadata.DelayedMirrorSetting, a *adoption,
) (declined []metadata.DelayedMirrorSetting) {
	policy, _ := local.TopicValue(cleanupPolicy)
	for _, name := range slices.Sorted(maps.Keys(source)) { // cleanup.policy sorts before retention.*
		value, wanted := want[name]
		then, was := findSetting(before, name)
		isNew := a != nil && config.ParseStoredValue(local.Topic[name]).Origin != config.OriginMirrorGuard
		// A local retention limit that has had no effect so far must not be activated by a new
		// cleanup policy.
		activates := (name == retentionMs || name == retentionBytes) && gainsRetention(want, local)
		switch {
		case was && isFreeze(name, source[name].Value):
			value = then.Value
		case !wanted:
			continue
		case isRetentionLimit(name, value) && (activates || deletesMore(name, value, local)) &&
			(isNew || was && canonicalLimit(name, value) >= canonicalLimit(name, then.Value)):
			value = storedAs(config.OriginUser, value)
		case name == cleanupPolicy && was && then.Value == storedAs(config.OriginUser, value):
			value = then.Value
		case !activates && (value == then.Value || isNew && a.declines(name, value, source[name], local)):
			if isNew && name == cleanupPolicy && local.TopicValueEquals(name, value) && setterOf(source[name]) != config.OriginMirrorGuard {
				value = storedAs(config.OriginUser, value)
			}
		case name == cleanupPolicy && !compacts(value) &&
			(indicatesCompaction(then) || a != nil && compacts(policy.Value)):
			declined = append(declined, metadata.DelayedMirrorSetting{Name: name, Value: value})
			continue
		default:
			continue
		}
		declined = append(declined, metadata.DelayedMirrorSetting{Name: name, Value: value})
		delete(want, name)
		if activates { // a standby of this topic would decline a guard
			want[name] = storedAs(config.OriginInherited, retainAll[name])
		}
	}
	return declined
}

// indicatesCompaction reports whether a declined cleanup policy means that only this site may have
// compacted the topic. A policy that both sites had at the time of the adoption is stored without a
// config.ValueOrigin, because only its setter was declined.
func indicatesCompaction(policy metadata.DelayedMirrorSetting) bool {
	return config.ParseStoredValue(policy.Value).Origin != config.OriginUser && !compacts(policy.Value)
}

// CompactedTo returns the offset below which records may have replaced earlier ones, in a partition
// whose leader has compacted up to cleanedTo. If the adoption has ended compaction, another replica
// may have compacted further.
func CompactedTo(cleanedTo int64, adopted metadata.MirrorTopicAdoption) int64 {
	if policy, noted := findSetting(adopted.Declined, cleanupPolicy); noted && indicatesCompaction(policy) {
		return math.MaxInt64
	}
	return cleanedTo
}

// declinedReasons explains the declined values that differ from the local ones.
func declinedReasons(declined []metadata.DelayedMirrorSetting, local config.Layers) (reasons []string) {
	for _, s := range declined {
		have, _ := local.TopicValue(s.Name)
		value := config.ParseStoredValue(s.Value)
		why := "the topic keeps the longer retention that it already had in this cluster"
		if value.Origin != config.OriginUser || s.Name == cleanupPolicy {
			why = "the setting was not changed by a user on the source, so the topic keeps " + s.Name + "=" + have.Text
		} else if local.Topic[s.Name] == storedAs(config.OriginInherited, retainAll[s.Name]) {
			why = "the limit could delete records that this cluster has retained so far, so the setting remains " +
				"unlimited"
		}
		if !local.TopicValueEquals(s.Name, s.Value) {
			reasons = append(reasons, fmt.Sprintf("%s=%s is not copied: %s", s.Name, value.Value, why))
		}
	}
	return reasons
}
