package plan

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

const retentionMs = "retention.ms"

// restoredSettings returns the settings for the restored topic. The parameter here has this
// cluster's defaults, which must not always apply: a default retention of seven days, for example,
// would delete records that the old brokers kept indefinitely. ageMillis is the backup's age, which
// is added to retention.ms so that no record expires as soon as it is restored.
func (t BackupTopic) restoredSettings(here config.Layers, hasStore bool, ageMillis int64) map[string]string {
	set := map[string]string{}
	for name, was := range t.Backup.Defaults {
		if config.CopyPolicyOf(config.ScopeTopic, name).IncludesBrokerDefault() && !metadata.IsKarstInternal(t.Name) {
			set[name] = config.StoredValue{Value: was, Origin: config.OriginInherited}.Text()
		}
	}
	for name, own := range t.Backup.Image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name}) {
		if config.CopyPolicyOf(config.ScopeTopic, name).AppliesToRestore(hasStore) {
			set[name] = own
		}
	}
	here.Topic = here.WithoutRedundantDefaults(set)
	policy, _ := here.TopicValue("cleanup.policy")
	retention, _ := here.TopicValue(retentionMs)
	expires := strings.Contains(policy.Value, "delete") && !metadata.IsKarstInternal(t.Name)
	if ms, err := strconv.ParseInt(retention.Value, 10, 64); err == nil && ms >= 0 && expires {
		raiseLimit(here.Topic, retentionMs, ms+min(ageMillis, math.MaxInt64-ms))
	}
	return here.Topic
}

// raiseLimit stores a higher retention limit, together with the original value. Reverting to that
// value deletes records, so it is left to the user, who is reminded by a finding.
func raiseLimit(set map[string]string, name string, to int64) {
	old := config.ParseStoredValue(set[name])
	raised := config.StoredValue{Value: strconv.FormatInt(to, 10), Origin: config.OriginRetentionRaisedByRestore, Before: old.Before}
	if old.Origin != config.OriginRetentionRaisedByRestore {
		option, _ := config.Lookup(config.ScopeTopic, name)
		raised.Before, _ = option.Canonical(old.Value) // "" if the topic has none
	}
	if raised.Value != old.Value {
		set[name] = raised.Text()
	}
}

// warnAboutWeakerDefaults reports each default of this cluster that gives a restored topic weaker
// guarantees than it had. Such settings are the operator's choice, so the restore does not override
// them.
func (p *planner) warnAboutWeakerDefaults(t BackupTopic, c metadata.CreateTopic) {
	layers := p.View.ConfigLayers()
	layers.Topic, layers.DefaultMinISR = c.Configs, metadata.DefaultMinISR(len(c.Partitions[0]))
	for _, name := range slices.Sorted(maps.Keys(t.Backup.Defaults)) {
		here, known := layers.TopicValue(name)
		if !known || here.Source == config.SourceTopic || slices.Contains(p.weaker, name) {
			continue
		}
		if harm := here.Option.DescribeLostGuarantee(here.Value, t.Backup.Defaults[name]); harm != "" {
			p.weaker = append(p.weaker, name)
			p.warnf("", "The old cluster had the default %s=%s, but this cluster's default is %s, so %s. To keep the "+
				"old value, set it on the restored topics or on the brokers.",
				name, t.Backup.Defaults[name], here.Value, harm)
		}
	}
}

// extendRetention raises a topic's retention to cover the records that it gets beyond the backup
// from which its settings come. The old cluster kept those records, perhaps because its retention
// was raised after that backup.
func (p *planner) extendRetention(t BackupTopic, c metadata.CreateTopic, s config.TopicConfig, adopted []metadata.ArchivePointer) {
	if !s.Retention.Delete || metadata.IsKarstInternal(t.Name) {
		return
	}
	var bytes, ageMillis int64
	for i, pointer := range adopted {
		part := p.Source.RangesOf(t.ID, int32(i))
		if part.Next.End > part.Base.End {
			pointer = part.Next.Pointer
		}
		if pointer.End <= part.Base.End {
			continue
		}
		bytes = max(bytes, pointer.Bytes, part.RemainingBytes(0))
		if pointer.OldestMillis >= 0 {
			ageMillis = max(ageMillis, p.NowMillis-pointer.OldestMillis)
		}
	}
	raise := func(name string, to int64) {
		raiseLimit(c.Configs, name, to)
		p.warnf(c.Name, "Topic %s is restored with a higher %s, because it includes records written after the "+
			"backup, and the original limit would delete some records immediately. The higher value applies until "+
			"you reset it.", c.Name, name)
	}
	if limit := s.Retention.Bytes; limit >= 0 && bytes > limit {
		raise("retention.bytes", limit+bytes)
		if s.Archive.Tiered { // the local limit must not rise with it
			raiseLimit(c.Configs, "local.retention.bytes", s.Archive.LocalBytes)
		}
	}
	if limit := s.Retention.Age.Milliseconds(); s.Retention.Age >= 0 && ageMillis > limit {
		raise(retentionMs, limit-p.ageMillis+ageMillis)
	}
}

// reconcileSettings changes the settings of a restored topic until this cluster can use them, and
// warns about each change. The old cluster may have run with conflicting settings, because a broker
// default can change after a topic has set its own value. The conflict cannot be kept, because a
// broker would then ignore all settings of the topic, including its retention.
func (p *planner) reconcileSettings(topic string, configs map[string]string) config.TopicConfig {
	const minLag, maxLag = "min.compaction.lag.ms", "max.compaction.lag.ms"
	layers := p.View.ConfigLayers()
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
			p.warnf(topic, "Topic %s is restored with %s=%s, because %v.", topic, minLag, limit.Value, err)
		default:
			p.warnf(topic, "The settings of topic %s are invalid in combination with this cluster's defaults: %v.",
				topic, err)
			return settings
		}
	}
}

// clusterSettings returns the commands that restore the cluster-wide broker settings, the settings
// of groups and of client metrics, and the revoked sessions. from is the backup's metadata, and
// here is this cluster's. A setting that this cluster already has keeps its value.
func clusterSettings(from, here *metadata.Image, hasStore bool) (cs []metadata.Command) {
	for r := range from.ConfigResources() {
		_, noID := strconv.Atoi(r.Name)
		if r.Type == metadata.ResourceTopic || r.Type == metadata.ResourceBroker && noID == nil {
			continue
		}
		set, scope := maps.Clone(from.Configs(r)), config.ScopeBroker
		if r.Type == metadata.ResourceGroup {
			scope = config.ScopeGroup
		}
		maps.DeleteFunc(set, func(name, _ string) bool {
			_, have := here.Configs(r)[name]
			return have || name == metadata.LevelSetting || !config.CopyPolicyOf(scope, name).AppliesToRestore(hasStore)
		})
		if len(set) > 0 {
			cs = append(cs, metadata.SetConfigs{Resource: r, Set: set})
		}
	}
	// New records with JSON keys must be encoded to the same bytes as the restored ones.
	defaults := metadata.Resource{Type: metadata.ResourceBroker}
	if from.Configs(defaults)[config.InitialClusterLevelKey] == "" && here.Configs(defaults)[config.InitialClusterLevelKey] != "" {
		cs = append(cs, metadata.SetConfigs{Resource: defaults, Delete: []string{config.InitialClusterLevelKey}})
	}
	cs = append(cs, metadata.AuthStateOf(from).CopyRevocationsTo(here)...)
	return cs
}

// addSecurity adds the backup's users, ACLs, quotas and tokens that this cluster does not have. A
// user who already exists here gets none of the backup's passwords, not even for another SASL
// mechanism.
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
			p.notef("", "User %q already exists in this cluster, and keeps its current password.", c.User)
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

func missingRecords[T metadata.SecurityRecord](from, here metadata.SecurityTable[T]) (records []metadata.SecurityRecord) {
	for r := range from.All() {
		if _, ok := here.Get(r); !ok {
			records = append(records, r)
		}
	}
	return records
}

// maxSecretsListed bounds the length of the warning, which is saved in the metadata.
const maxSecretsListed = 50

// warnAboutSecrets lists the secret settings that the old cluster had, and that no backup contains.
func (p *planner) warnAboutSecrets() {
	settings := p.Source.MetadataBackup().OmittedSecrets()
	if more := len(settings) - maxSecretsListed; more > 0 {
		settings = append(settings[:maxSecretsListed], fmt.Sprintf("and %d more", more))
	}
	if len(settings) > 0 {
		p.warnf("", "A backup holds no secret settings. Set these again if you need them: %s.",
			strings.Join(settings, ", "))
	}
}
