package configops

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// peers holds the retention defaults of each broker. Karst's brokers agree on what is deleted: all
// use the default that retains the most. Without peers, as in Kafka, a broker uses its own
// defaults.
type peers map[int32]settings

func (all peers) after(changes []ops.ConfigAlteration) (out []config.PeerSettings) {
	for id, described := range all {
		l := layersOf(described, changes, "", id)
		out = append(out, config.PeerSettings{Broker: l.Broker, Static: l.Static})
	}
	return out
}

// peersOf returns the defaults of all brokers, including those that are down. A broker that is down
// is assumed to have the static configuration of a live one, apart from the differences that the
// live broker reports.
func (p *lossPlanner) peersOf(ctx context.Context, cluster health.Cluster, views map[int32]*brokerView) peers {
	live := slices.Min(slices.Collect(maps.Keys(views)))
	if views[live].broker == nil {
		return nil
	}
	var differences []kctlmsg.DefaultSettingMismatch
	if len(views) < len(cluster.Brokers) {
		logs, err := kctlmsg.DescribeLogs.Call(ctx, ops.BestEffortRequestor(p.Kafka.Broker(int(live))), kctlmsg.EmptyRequest{})
		if err == nil && logs.Expiry != nil {
			differences = logs.Expiry.Mismatches
		}
	}
	all := peers{}
	for _, b := range cluster.Brokers {
		if v := views[b.ID]; v != nil {
			all[b.ID] = v.broker
			continue
		}
		all[b.ID] = nil
		for name, value := range layersOf(views[live].broker, nil, "", live).Static {
			all.add(b.ID, name, value, kmsg.ConfigSourceStaticBrokerConfig)
		}
		for _, d := range differences {
			value, known := d.Values[b.ID]
			if slices.Contains(d.Dynamic, b.ID) {
				all.add(b.ID, d.Names[0], value, kmsg.ConfigSourceDynamicBrokerConfig)
			} else if known {
				all.add(b.ID, d.Names[0], value, kmsg.ConfigSourceStaticBrokerConfig)
			}
		}
	}
	return all
}

// peersFromTopic returns a single peer whose defaults are a topic's effective values. That needs no
// permission on the cluster, but is valid only if no default changes and no topic setting is unset.
func peersFromTopic(topic settings) peers {
	all := peers{}
	for _, s := range topic {
		if o, _ := config.Lookup(config.ScopeTopic, s.Name); len(o.Synonyms) > 0 && s.Value != nil {
			all.add(0, o.Synonyms[0], *s.Value, kmsg.ConfigSourceDynamicBrokerConfig)
		}
	}
	return all
}

func (all peers) add(id int32, name, value string, source kmsg.ConfigSource) {
	synonyms := []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{{Name: name, Value: &value, Source: source}}
	all[id] = append(all[id], kmsg.DescribeConfigsResponseResourceConfig{ConfigSynonyms: synonyms})
}
