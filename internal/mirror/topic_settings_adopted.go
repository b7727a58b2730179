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

// An adopted topic has settings that its users gave it, and a return carries only what a user has
// changed at the standby. So the adoption declines two kinds of the source's values. One that no
// user has changed there stays declined for as long as the source has it. A retention that is
// shorter than the local one stays declined until the source lowers it further.
//
// A cleanup policy that ends the local compaction is taken, and yet listed among the declined
// values. That tells the cut-over that the source may have records which are gone here.

// adoption is what the source says about the end of its copy of a topic that is being adopted. The
// zero value says nothing.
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

// unset removes from local.Topic what a user has unset at the source. A value that keeps more
// records than this cluster's default is only handed over to the mirror.
func (a *adoption) unset(source map[string]SourceSetting, s Settings, local config.Layers) {
	defaults := local
	defaults.Topic = nil
	for name := range a.Stored {
		now, reported := source[name]
		own, set := local.Topic[name]
		if !reported || now.Explicit || !set || !s.copiesSetting(name) || config.ParseStored(own).Origin == config.OriginRaisedByRestore {
			continue
		}
		if then, _ := defaults.TopicValue(name); keepsMore(name, own, then.Value) {
			local.Topic[name] = storedAs(config.OriginMirrorSource, own)
		} else {
			delete(local.Topic, name)
		}
	}
}

// declines reports whether a wanted value would replace what users have made of a setting here,
// although no user has changed it at the source.
func (a *adoption) declines(name, wanted string, source SourceSetting, local config.Layers) bool {
	text, set := local.Topic[name]
	own, want := config.ParseStored(text), config.ParseStored(wanted)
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
		return had && config.ParseStored(then).Origin.ChosenByUser() && config.ParseStored(then).Value == want.Value
	case source.Explicit || chosen:
		return true
	default: // each site has its own defaults, but the return must not delete what the source's keeps
		have, _ := local.TopicValue(name)
		return !keepsMore(name, wanted, have.Value)
	}
}

// keepsMore reports whether a value of a setting may keep records that the other value removes.
func keepsMore(name, value, other string) bool {
	if name == cleanupPolicy {
		return !slices.Equal(policies(value), policies(other))
	}
	return config.CarryPolicyOf(config.ScopeTopic, name) == config.CarryRetention &&
		canonicalLimit(name, value) > canonicalLimit(name, other)
}

// decline removes from want the values that an adopted topic does not take, and returns them. Only
// an adoption adds to those that were declined before; a is nil afterwards.
func decline(want map[string]string, source map[string]SourceSetting, local config.Layers,
	before []metadata.PendingSetting, a *adoption,
) (declined []metadata.PendingSetting) {
	policy, _ := local.TopicValue(cleanupPolicy)
	for _, name := range slices.Sorted(maps.Keys(source)) { // cleanup.policy sorts before retention.*
		value, wanted := want[name]
		then, was := findSetting(before, name)
		isNew := a != nil && config.ParseStored(local.Topic[name]).Origin != config.OriginMirrorGuard
		// A local limit that has had no effect must not get one from a new policy.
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
			declined = append(declined, metadata.PendingSetting{Name: name, Value: value})
			continue
		default:
			continue
		}
		declined = append(declined, metadata.PendingSetting{Name: name, Value: value})
		delete(want, name)
		if activates { // a standby of this topic would decline a guard
			want[name] = storedAs(config.OriginInherited, retainAll[name])
		}
	}
	return declined
}

// indicatesCompaction reports whether a declined cleanup policy says that only this site may have
// compacted. One that both sites had at the adoption has no mark: only its setter is declined.
func indicatesCompaction(policy metadata.PendingSetting) bool {
	return config.ParseStored(policy.Value).Origin != config.OriginUser && !compacts(policy.Value)
}

// CompactedTo returns the offset below which records may have replaced earlier ones, in a partition
// whose leader has compacted up to reach. If the adoption has ended the compaction, another replica
// may have come further.
func CompactedTo(cleanedTo int64, adopted metadata.Adoption) int64 {
	if policy, noted := findSetting(adopted.Declined, cleanupPolicy); noted && indicatesCompaction(policy) {
		return math.MaxInt64
	}
	return cleanedTo
}

// declinedReasons explains the declined values that differ from the local ones.
func declinedReasons(declined []metadata.PendingSetting, local config.Layers) (reasons []string) {
	for _, s := range declined {
		have, _ := local.TopicValue(s.Name)
		value := config.ParseStored(s.Value)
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
