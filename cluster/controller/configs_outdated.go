package controller

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/config"
)

// OutdatedSetting is a stored value that keeps the meaning which an earlier release gave it.
type OutdatedSetting struct {
	Resource string // as kctl config names it: "topic orders", "broker 2" or "broker default"
	config.ProblematicSetting
}

// OutdatedSettings lists the outdated settings of all topics, of the cluster's defaults and of this
// broker.
func OutdatedSettings(v View) (found []OutdatedSetting) {
	layers := v.ConfigLayers()
	for _, o := range layers.LegacyZeroSettings() {
		switch o.Source {
		case config.SourceBroker:
			found = append(found, OutdatedSetting{fmt.Sprint("broker ", v.Self), o})
		case config.SourceClusterDefault:
			found = append(found, OutdatedSetting{"broker default", o})
		}
	}
	if o, idle := layers.IneffectiveCordon(); idle {
		found = append(found, OutdatedSetting{fmt.Sprint("broker ", v.Self), o})
	}
	for t := range v.Image.Topics() {
		layers.Topic = v.Image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
		if len(layers.Topic) == 0 {
			continue
		}
		own := slices.DeleteFunc(layers.LegacyZeroSettings(), func(o config.ProblematicSetting) bool { return o.Source != config.SourceTopic })
		for _, o := range own {
			found = append(found, OutdatedSetting{"topic " + t.Name, o})
		}
	}
	return found
}

// OutdatedJSONSettings reports an upgraded cluster that still treats JSON as earlier releases did,
// because config.ConfluentJSONKey has not been set explicitly. It applies only to a broker that has
// a REST Proxy port or schemas.
func OutdatedJSONSettings(v View, b *config.Broker) []OutdatedSetting {
	layers := v.ConfigLayers()
	value, _ := layers.BrokerValue(config.ConfluentJSONKey)
	_, hasSchemas := v.Image.Topic(b.RegistryTopic)
	if value.Value == "true" || value.Source != config.SourceDefault ||
		!hasSchemas && b.RESTPort.Addr == "" {
		return nil
	}
	return []OutdatedSetting{{"broker default", config.ProblematicSetting{
		Name: config.ConfluentJSONKey, Set: config.ConfluentJSONKey + "=false",
		Reason: "the behavior from before the upgrade is still in effect: the REST Proxy API preserves the sender's " +
			"formatting of JSON keys and ignores fields that have no effect, and JSON Schema patterns that require " +
			"backtracking are skipped",
		Fix: "set it to true to match Confluent's behavior; some JSON keys will then map to different partitions, " +
			"and more requests will be rejected",
	}}}
}
