package controller

import (
	"fmt"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/config"
)

// OutdatedSetting is a stored value that keeps the meaning which an earlier release gave it.
type OutdatedSetting struct {
	Resource string // as kctl config names it: "topic orders", "broker 2" or "broker default"
	config.Outdated
}

// OutdatedSettings lists the outdated settings of all topics, of the cluster's defaults and of this
// broker.
func OutdatedSettings(v View) (found []OutdatedSetting) {
	layers := v.Layers()
	for _, o := range layers.Outdated() {
		switch o.Source {
		case config.SourceBroker:
			found = append(found, OutdatedSetting{fmt.Sprint("broker ", v.Self), o})
		case config.SourceClusterDefault:
			found = append(found, OutdatedSetting{"broker default", o})
		}
	}
	for t := range v.Image.Topics() {
		layers.Topic = v.Image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
		if len(layers.Topic) == 0 {
			continue
		}
		own := slices.DeleteFunc(layers.Outdated(), func(o config.Outdated) bool { return o.Source != config.SourceTopic })
		for _, o := range own {
			found = append(found, OutdatedSetting{"topic " + t.Name, o})
		}
	}
	return found
}
