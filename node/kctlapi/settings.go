package kctlapi

import (
	"fmt"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/config"
	"github.com/karstlog/karst/protocol/private"
)

// outdatedSettings lists the values that keep the meaning of an earlier release, for kctl doctor.
// DescribeConfigs shows them like any others.
func (h *Handlers) outdatedSettings() (all []private.LegacySetting) {
	add := func(resource string, o config.Outdated) {
		all = append(all, private.LegacySetting{Resource: resource, Name: o.Name, Reason: o.Reason, Fix: o.Fix, Set: o.Set})
	}
	for _, o := range h.o.Config.Outdated {
		o.Set = "" // a command would hide the value in the broker's file, but not correct it
		add(fmt.Sprint("broker ", h.o.ID), o)
	}
	v := h.o.Cluster.View()
	for _, s := range append(controller.OutdatedJSON(v, h.o.Config), controller.OutdatedSettings(v)...) {
		add(s.Resource, s.Outdated)
	}
	return all[:min(len(all), maxProblems)]
}
