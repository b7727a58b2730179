package configload

import (
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/config"
)

// checkEmptyProtections reports the protections that an empty value disables, whatever its source.
// Earlier releases ran with such values, so they are treated like the misread values of
// ambiguous_values.go. b is nil if the settings have other errors.
func (l *misreadChecker) checkEmptyProtections(b *config.Broker) {
	if b == nil {
		return
	}
	if l.o.EmptyFileName {
		l.reportMisreadValue(config.ProblematicSetting{
			Name: "--config", Reason: "the value is empty, so no configuration file is read",
			Fix: "specify a file, or remove the flag",
		})
	}
	sources := map[string]string{}
	for name, variable := range l.env.empty {
		// An empty variable overrides nothing, but a default may have taken the place of its value.
		if !l.given(name) {
			sources[name] = variable
		}
	}
	for name, s := range l.raw {
		if l.given(name) && !l.has(name) {
			sources[name] = s.source
		}
	}
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		if problem, found := b.CheckEmptySetting(name, sources[name]); found {
			l.reportMisreadValue(problem)
		}
	}
}
