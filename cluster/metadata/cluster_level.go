package metadata

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// ClusterLevel is the cluster level, which is like Kafka's metadata.version. A broker stops at a
// command that it cannot decode, so a new metadata format needs a level that all brokers support.
//
// The level never decreases, and brokers that do not support it are rejected. It therefore rises
// only when a user first uses a format that needs it: an upgrade alone must not prevent a rollback.
type ClusterLevel int32

const (
	// UnknownLevel is the level of a broker that has not reported one since it registered.
	UnknownLevel ClusterLevel = 0
	// MinLevel is the level of the oldest release that can run beside this one.
	MinLevel ClusterLevel = 6
	// UndeleteLevel is the level of the brokers that retain deleted topics and can restore them.
	UndeleteLevel ClusterLevel = 7
)

// LevelSetting stores the cluster level among the defaults for all brokers.
const LevelSetting = "karst.cluster.level"

// IsLevelSetting reports whether a name among the defaults for all brokers stores a level, which
// users cannot change.
func IsLevelSetting(name string) bool {
	return name == LevelSetting || name == config.InitialClusterLevelKey
}

// levelFeature is a capability that only brokers of a certain cluster level or higher support.
type levelFeature struct {
	level ClusterLevel
	name  string
	// usedBy reports whether a command uses the feature.
	usedBy func(Command) bool
}

// levelFeatures lists the formats that need a level above MinLevel.
var levelFeatures = []levelFeature{
	{UndeleteLevel, "restoring a deleted topic", func(c Command) bool {
		alter, ok := c.(AlterRestore)
		return ok && alter.Restore.IsUndelete()
	}},
}

var allBrokers = Resource{Type: ResourceBroker}

// AvoidImpairedSetting is the setting that lets the cluster avoid impaired brokers and links.
const AvoidImpairedSetting = "karst.impaired.avoid.enable"

// SupportedLevel returns the highest level that this build supports.
func SupportedLevel() ClusterLevel {
	level := MinLevel
	for _, f := range levelFeatures {
		level = max(level, f.level)
	}
	return level
}

// setLevel returns the command that stores the cluster level.
func setLevel(l ClusterLevel) SetConfigs {
	return SetConfigs{Resource: allBrokers, Set: map[string]string{LevelSetting: strconv.Itoa(int(l))}}
}

// SetInitialLevels returns the command that records the levels of a new cluster.
func SetInitialLevels() SetConfigs {
	c := setLevel(MinLevel)
	c.Set[config.InitialClusterLevelKey] = strconv.Itoa(int(SupportedLevel()))
	return c
}

// Level returns the cluster level. Brokers below MinLevel cannot connect, so it is at least that,
// whatever an older release has stored.
func (im *Image) Level() ClusterLevel { return max(MinLevel, im.storedLevel()) }

func (im *Image) storedLevel() ClusterLevel {
	n, _ := strconv.ParseInt(im.Configs(allBrokers)[LevelSetting], 10, 32) // 0 if there is none
	return ClusterLevel(n)
}

// RaiseToMinLevel returns the command that raises the stored level to MinLevel, if it is lower. The
// previous release uses the stored level, and would otherwise disable features after a rollback.
func (im *Image) RaiseToMinLevel() []Command {
	if im.storedLevel() < MinLevel {
		return []Command{setLevel(MinLevel)}
	}
	return nil
}

// CheckPeerLevel returns an error if a broker does not support the cluster level, so that it must
// not connect. Release 0.1.0 let users store any level, so the stored one may be too high for
// everyone.
func (im *Image) CheckPeerLevel(id BrokerID, supports ClusterLevel) error {
	if level := min(im.Level(), SupportedLevel()); supports < level {
		return fmt.Errorf("the cluster is at level %d, but broker %d supports only level %d; start it with the same "+
			"version as the other brokers", level, id, supports)
	}
	return nil
}

// SupportedLevels maps each broker to the highest cluster level that it supports.
type SupportedLevels map[BrokerID]ClusterLevel

// BrokersBelow lists the members that are not known to support a level, in order.
func (s SupportedLevels) BrokersBelow(level ClusterLevel) []BrokerID {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(id BrokerID) bool { return s[id] >= level })
}

// CheckLevel returns the commands that must be committed before c is proposed. If c uses a feature
// above the cluster level, they raise the level, or the error is a *LevelError if a broker is not
// known to support it. support is called only for such a feature.
func (im *Image) CheckLevel(c Command, support func() SupportedLevels) (raise []Command, _ error) {
	var need levelFeature
	for _, f := range levelFeatures {
		if f.level > max(need.level, im.Level()) && f.usedBy(c) {
			need = f
		}
	}
	if need.level == UnknownLevel {
		return nil, nil
	}
	if unsupported := support().BrokersBelow(need.level); len(unsupported) > 0 {
		return nil, &LevelError{Feature: need.name, Need: need.level, Have: im.Level(), Unsupported: unsupported}
	}
	return []Command{setLevel(need.level)}, nil
}

// LevelError rejects a feature that not all brokers support.
type LevelError struct {
	Feature     string
	Need, Have  ClusterLevel
	Unsupported []BrokerID
}

func (e *LevelError) Error() string {
	names := make([]string, len(e.Unsupported))
	for i, id := range e.Unsupported {
		names[i] = fmt.Sprintf("broker %d", id)
	}
	return fmt.Sprintf("%s requires cluster level %d, but the cluster is at level %d; start %s with a version that "+
		"supports it", e.Feature, e.Need, e.Have, strings.Join(names, " and "))
}
