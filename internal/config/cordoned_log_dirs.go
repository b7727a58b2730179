package config

import (
	"path/filepath"
	"slices"
	"strings"
)

const cordonOption = "cordoned.log.dirs"

// absolutePath returns the path of a log directory in a form that can be compared.
func absolutePath(dir string) string {
	if abs, err := filepath.Abs(dir); err == nil {
		return abs
	}
	return filepath.Clean(dir)
}

// CheckCordonedLogDirs rejects a change of a broker's settings that introduces an ineffective
// cordoned.log.dirs; see IneffectiveCordon. l holds the broker's other settings.
func CheckCordonedLogDirs(l Layers, before, after map[string]string) error {
	value := after[cordonOption]
	l.Broker = after
	if problem, idle := l.IneffectiveCordon(); idle && value != "" && value != before[cordonOption] {
		return problem
	}
	return nil
}

// IneffectiveCordon reports a cordoned.log.dirs that cannot have its intended effect, because it
// names an unknown directory or all directories. The controller ignores this setting when it places
// replicas, so the broker must keep one directory available for them.
func (l *Layers) IneffectiveCordon() (problem ProblematicSetting, found bool) {
	_, dirs := DataAndLogDirs(l.Static)
	open, p := slices.Clone(dirs), parser{layers: l, scope: ScopeBroker}
	for _, path := range p.list(cordonOption) {
		named := func(dir string) bool { return path == "*" || absolutePath(path) == absolutePath(dir) }
		if !slices.ContainsFunc(dirs, named) {
			return ProblematicSetting{
				Name: cordonOption, Reason: path + " is not in log.dirs (" + strings.Join(dirs, ",") + ")",
				Fix: "correct the path, or remove it",
			}, true
		}
		if open = slices.DeleteFunc(open, named); len(open) == 0 {
			return ProblematicSetting{
				Name: cordonOption, Reason: "all log directories are cordoned, but unlike Kafka, Karst still assigns " +
					"new replicas to this broker",
				Fix: "leave at least one directory uncordoned, or move the replicas away and remove the broker " +
					"with `kctl cluster decommission ID`",
			}, true
		}
	}
	return ProblematicSetting{}, false
}
