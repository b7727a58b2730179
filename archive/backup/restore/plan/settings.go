package plan

import (
	"errors"
	"maps"
	"math"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

const retentionMs = "retention.ms"

// inherited lists the settings that a restored topic keeps even if they were only defaults of the
// old brokers. This cluster may have other defaults: its retention of seven days, for example,
// would delete records that the old cluster kept for ever.
var inherited = []string{
	"cleanup.policy", retentionMs, "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms",
	"max.message.bytes", "message.timestamp.type",
}

// needsStore reports whether a setting is one that a cluster without an object store refuses.
func needsStore(name string) bool { return name == "remote.storage.enable" || name == "karst.backup" }

// restoredSettings returns the settings for the restored topic. The parameter here has this
// cluster's defaults. ageMillis is the backup's age, which is added to retention.ms so that no
// record expires on arrival.
func (t Topic) restoredSettings(here config.Layers, hasStore bool, ageMillis int64) map[string]string {
	set := map[string]string{}
	maps.Copy(set, t.In.Image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name}))
	maps.DeleteFunc(set, func(name, _ string) bool { // a throttle names the old cluster's brokers
		return strings.HasSuffix(name, ".throttled.replicas") || !hasStore && needsStore(name)
	})
	if metadata.IsOwn(t.Name) {
		return set
	}
	for _, name := range inherited {
		was, known := t.In.Defaults[name]
		now, _ := here.TopicValue(name)
		if _, own := set[name]; !own && known && was != now.Value {
			set[name] = was
		}
	}
	here.Topic = set
	retention, _ := here.TopicValue(retentionMs)
	if ms, err := strconv.ParseInt(retention.Value, 10, 64); err == nil && ms >= 0 {
		set[retentionMs] = strconv.FormatInt(ms+min(ageMillis, math.MaxInt64-ms), 10)
	}
	return set
}

// widenRetention makes room for the records that a topic gets beyond the backup whose settings it
// has. The old cluster has kept them, perhaps by a retention that was raised after that backup.
func (p *planner) widenRetention(t Topic, c metadata.CreateTopic, s config.TopicConfig, adopted []metadata.Pointer) {
	if !s.Retention.Delete || metadata.IsOwn(t.Name) {
		return
	}
	var bytes, ageMillis int64
	for i, pointer := range adopted {
		part := p.Source.Part(t.ID, int32(i))
		if part.Later.End > part.Cut.End {
			pointer = part.Later.Pointer
		}
		if pointer.End <= part.Cut.End {
			continue
		}
		bytes = max(bytes, pointer.Bytes, part.LeftBytes(0))
		if pointer.OldestMillis >= 0 {
			ageMillis = max(ageMillis, p.NowMillis-pointer.OldestMillis)
		}
	}
	raise := func(name string, to int64) {
		c.Configs[name] = strconv.FormatInt(to, 10)
		p.warnf(c.Name, "%s gets a higher %s until you set it back: with the records from after the backup, the "+
			"backup's value would delete some on arrival.", c.Name, name)
	}
	if limit := s.Retention.Bytes; limit >= 0 && bytes > limit {
		raise("retention.bytes", limit+bytes)
		if s.Archive.Tiered { // the limit of the disks must not rise with it
			c.Configs["local.retention.bytes"] = strconv.FormatInt(s.Archive.LocalBytes, 10)
		}
	}
	if limit := s.Retention.Age.Milliseconds(); s.Retention.Age >= 0 && ageMillis > limit {
		raise(retentionMs, limit-p.ageMillis+ageMillis)
	}
}

// fitSettings changes the settings of a restored topic until this cluster can use them, and warns
// of each change. The old cluster may have run with a conflict, since a broker's default can change
// after a topic has set its own value. Keeping the conflict would not do: a broker then ignores all
// settings of the topic, its retention too.
func (p *planner) fitSettings(topic string, configs map[string]string) config.TopicConfig {
	const minLag, maxLag = "min.compaction.lag.ms", "max.compaction.lag.ms"
	layers := p.View.Layers()
	for layers.Topic = configs; ; {
		settings, err := config.ParseTopic(layers)
		limit, _ := layers.TopicValue(maxLag)
		invalid, isInvalid := errors.AsType[*config.ValueError](err)
		if isInvalid {
			_, isInvalid = configs[invalid.Name]
		}
		switch {
		case err == nil:
			return settings
		case isInvalid:
			delete(configs, invalid.Name)
			p.warnf(topic, "%s is restored without its setting %s: %v.", topic, invalid.Name, err)
		case settings.Compaction.MinLag > settings.Compaction.MaxLag && configs[minLag] != limit.Value:
			configs[minLag] = limit.Value
			p.warnf(topic, "%s gets %s=%s, because %v.", topic, minLag, limit.Value, err)
		default:
			p.warnf(topic, "The settings of %s do not fit this cluster's: %v.", topic, err)
			return settings
		}
	}
}

// clusterSettings returns the commands that restore the cluster-wide broker settings, the settings
// of groups and of client metrics, and the revoked logins. from is the backup's metadata, and here
// is this cluster's. A setting that this cluster already has keeps its value.
func clusterSettings(from, here *metadata.Image, hasStore bool) (cs []metadata.Command) {
	for r := range from.ConfigResources() {
		_, noID := strconv.Atoi(r.Name)
		if r.Type == metadata.ResourceTopic || r.Type == metadata.ResourceBroker && noID == nil {
			continue
		}
		set := maps.Clone(from.Configs(r))
		maps.DeleteFunc(set, func(name, _ string) bool {
			_, have := here.Configs(r)[name]
			return have || name == metadata.LevelSetting || !hasStore && needsStore(name)
		})
		if len(set) > 0 {
			cs = append(cs, metadata.SetConfigs{Resource: r, Set: set})
		}
	}
	// New JSON keys must get the bytes of the restored ones.
	defaults := metadata.Resource{Type: metadata.ResourceBroker}
	if from.Configs(defaults)[config.FoundedLevel] == "" && here.Configs(defaults)[config.FoundedLevel] != "" {
		cs = append(cs, metadata.SetConfigs{Resource: defaults, Delete: []string{config.FoundedLevel}})
	}
	cs = append(cs, metadata.LoginsOf(from).MissingFrom(here)...)
	// Mark the features that the old cluster used as in use here too. Older releases cannot read
	// the data that those features have written to the internal topics and the settings.
	for _, f := range []metadata.Feature{
		metadata.ConsumerGroups, metadata.ShareGroups, metadata.StreamsGroups, metadata.Revocations,
	} {
		if from.Security().InUse(f) {
			cs = append(cs, metadata.UseFeature{Feature: f})
		}
	}
	return cs
}

// addSecurity adds the backup's users, ACLs, quotas and tokens that this cluster lacks. A user who
// already exists here gets none of the backup's passwords, not even for another SASL mechanism.
func (p *planner) addSecurity(from, here *metadata.Security) error {
	users, kept := map[string]bool{}, map[string]bool{}
	for c := range here.Users.All() {
		kept[c.User] = false
	}
	var add metadata.AlterSecurity
	for c := range from.Users.All() {
		if noted, exists := kept[c.User]; !exists {
			add.Put, users[c.User] = append(add.Put, c), true
		} else if !noted {
			kept[c.User] = true
			p.notef("", "The user %q exists here, and keeps its password.", c.User)
		}
	}
	p.Users = len(users)
	for b := range from.ACLs.All() {
		if !here.ACLs.Has(b) {
			add.Put = append(add.Put, metadata.ACL(b))
			p.ACLs++
		}
	}
	quotas, tokens := missingRecords(from.Quotas, here.Quotas), missingRecords(from.Tokens, here.Tokens)
	p.Quotas, p.Tokens = len(quotas), len(tokens)
	if add.Put = append(append(add.Put, quotas...), tokens...); len(add.Put) == 0 {
		return nil
	}
	return p.addCommands(add)
}

func missingRecords[T metadata.Record](from, here metadata.Table[T]) (records []metadata.Record) {
	for r := range from.All() {
		if _, ok := here.Get(r); !ok {
			records = append(records, r)
		}
	}
	return records
}
