package kafkaimport

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/node/kafkaimport/kraft"
)

var allBrokers = metadata.Resource{Type: metadata.ResourceBroker}

func topicResource(name string) metadata.Resource {
	return metadata.Resource{Type: metadata.ResourceTopic, Name: name}
}

// dynamicSettings returns the dynamic settings that were in effect on one of Kafka's brokers.
func dynamicSettings(s *kraft.State, broker metadata.BrokerID) map[string]string {
	values := map[string]string{}
	maps.Copy(values, s.Configs[allBrokers])
	maps.Copy(values, s.Configs[metadata.Resource{Type: metadata.ResourceBroker, Name: strconv.Itoa(int(broker))}])
	return values
}

// planDefaults makes the broker's dynamic settings the cluster's defaults. That includes the
// settings for this broker alone: they applied to these logs, and must also apply to the logs'
// future replicas on other brokers.
func (p *Plan) planDefaults() error {
	if p.kafka == nil {
		return nil
	}
	values := dynamicSettings(p.kafka, p.o.Self)
	// Kafka 4 stores this default automatically. Imported as an explicit setting, it would override
	// Karst's safer default.
	if _, static := p.o.Static["min.insync.replicas"]; !static && values["min.insync.replicas"] == "1" {
		delete(values, "min.insync.replicas")
	}
	var skipped []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		o, ok := config.Lookup(config.ScopeBroker, name)
		if !ok || o.Update != config.UpdateClusterWide || o.Treatment != config.SupportFull || o.Sensitive ||
			strings.HasPrefix(name, "listener.") || strings.HasPrefix(name, "karst.") ||
			!config.CopyPolicyOf(config.ScopeBroker, name).AppliesToRestore(true) {
			skipped = append(skipped, name) // only the name: the value may be a secret
			delete(values, name)
		}
	}
	if len(skipped) > 0 {
		p.note("these dynamic Kafka broker settings are not imported: %s", joinNames(skipped))
	}
	return p.planSettings(allBrokers, values)
}

// planGroups adds the settings of groups and of client metrics subscriptions to the plan.
func (p *Plan) planGroups() error {
	if p.kafka == nil {
		return nil
	}
	for _, r := range slices.SortedFunc(maps.Keys(p.kafka.Configs), compareResources) {
		if r.Type == metadata.ResourceTopic || r.Type == metadata.ResourceBroker {
			continue
		}
		if err := p.planSettings(r, p.kafka.Configs[r]); err != nil {
			return err
		}
	}
	return nil
}

func compareResources(a, b metadata.Resource) int {
	if a.Type != b.Type {
		return int(a.Type) - int(b.Type)
	}
	return strings.Compare(a.Name, b.Name)
}

func (p *Plan) planSettings(r metadata.Resource, values map[string]string) error {
	valid := p.validSettings(p.view, r, values)
	if len(valid) == 0 {
		return nil
	}
	return p.add(metadata.SetConfigs{Resource: r, Set: valid})
}

// validSettings returns all settings of a resource if they are valid together, and otherwise as
// many as are valid.
func (p *Plan) validSettings(view controller.View, r metadata.Resource, values map[string]string) map[string]string {
	scope := config.ScopeGroup // planDefaults has already filtered the broker settings
	if r.Type == metadata.ResourceTopic {
		scope = config.ScopeTopic
	}
	var all, valid []controller.ConfigOp
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if config.CopyPolicyOf(scope, name).AppliesToRestore(true) {
			all = append(all, controller.ConfigOp{Name: name, Op: controller.ConfigOpSet, Value: new(values[name])})
		}
	}
	if whole, err := view.AlterConfigs(controller.ConfigChange{Resource: r, Ops: all}); err == nil {
		return whole.Set
	}
	var set map[string]string
	for _, op := range all {
		more, err := view.AlterConfigs(controller.ConfigChange{Resource: r, Ops: append(valid, op)})
		if err != nil {
			p.note("the setting %s of %q is not imported: %v", op.Name, r.Name, err)
			continue
		}
		set, valid = more.Set, append(valid, op)
	}
	return set
}

// policyKnown reports whether the cleanup policy that a topic had under Kafka can be derived from
// the layers of settings. Kafka's static settings are not stored in its log directories, so Karst's
// static settings count only if the operator gave them: relying on a default that deletes records
// would be a guess. compacts indicates that Kafka's cleaner has compacted a topic that has no
// cleanup.policy of its own, which shows that the default policy did not apply.
func policyKnown(l config.Layers, compacts bool) bool {
	policy, _ := l.TopicValue("cleanup.policy")
	retention, _ := l.TopicValue("retention.ms")
	if policy.Source == config.SourceDefault && compacts {
		return false
	}
	return !strings.Contains(policy.Value, "delete") || retention.Source != config.SourceDefault
}

// samePolicy reports whether two sets of settings have the same cleanup and retention, and so
// remove the same records.
func samePolicy(a, b config.Layers) bool {
	return !slices.ContainsFunc(config.Options(config.ScopeTopic), func(o config.Option) bool {
		had, _ := a.TopicValue(o.Name)
		return config.CopyPolicyOf(o.Scope, o.Name) == config.CopyRetentionSetting && !b.TopicValueEquals(o.Name, had.Value)
	})
}

// kafkaLayers returns the settings that Kafka had for a topic, as far as they are known.
func kafkaLayers(s *kraft.State, o Options, topic string) config.Layers {
	return config.Layers{Topic: s.Configs[topicResource(topic)], Broker: dynamicSettings(s, o.Self), Static: o.Static}
}
