package mirrorconfig

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/configprovider"
	"github.com/karstlog/karst/internal/util/properties"
)

// A MirrorMaker 2 file describes several clusters and the replication flows between them, and a
// setting can be defined at several levels. A mirror is a single flow, so the file is reduced to
// the settings that apply to that flow. Any setting with which the mirror would produce different
// topics or records than MirrorMaker is rejected or reported.

// mirrorMakerNames pairs the names of MirrorMaker's filter settings with a mirror's names for them.
// MirrorMaker's deprecated names come first, so that its current names win.
var mirrorMakerNames = [][2]string{
	{"topics", mirror.TopicsInclude},
	{"topics.blacklist", mirror.TopicsExclude},
	{"topics.exclude", mirror.TopicsExclude},
	{"groups", mirror.GroupsInclude},
	{"groups.blacklist", mirror.GroupsExclude},
	{"groups.exclude", mirror.GroupsExclude},
	{"config.properties.blacklist", mirror.PropertiesExclude},
	{"config.properties.exclude", mirror.PropertiesExclude},
}

const identityPolicy = "org.apache.kafka.connect.mirror.IdentityReplicationPolicy"

// flow is one direction of replication between two clusters of a MirrorMaker file.
type flow struct{ source, target string }

func (f flow) String() string { return f.source + "->" + f.target }

// mirrorMaker is a parsed configuration of connect-mirror-maker.sh, or of a MirrorMaker connector
// in Kafka Connect.
type mirrorMaker struct {
	lines map[string]properties.Property // by name; the last line of a name wins
	used  map[string]bool
	flow  flow
	warn  func(format string, args ...any)
}

func isMirrorMakerFile(lines []properties.Property) bool {
	return slices.ContainsFunc(lines, func(l properties.Property) bool {
		return l.Name == "clusters" || strings.HasPrefix(l.Name, "source.cluster.") ||
			strings.HasSuffix(l.Name, ".enabled") && strings.Contains(l.Name, "->")
	})
}

// fromMirrorMaker converts a MirrorMaker file into the equivalent settings of a mirror. It also
// returns the address of the flow's target cluster.
func fromMirrorMaker(lines []properties.Property, mirrorName string, warn func(string, ...any),
) (own []properties.Property, target string, err error) {
	m := &mirrorMaker{lines: map[string]properties.Property{}, used: map[string]bool{}, warn: warn}
	for _, l := range properties.MaskPossibleSecrets(lines, func(name string) bool { return name == "clusters" || isFilter(name) }) {
		if l.Masked {
			warn("%s: %s", l.Name, properties.MaskedPropertyHint)
		} else {
			m.lines[l.Name] = l
		}
	}
	if err := m.chooseFlow(mirrorName); err != nil {
		return nil, "", err
	}
	if err := m.checkRecordsAndNames(); err != nil {
		return nil, "", err
	}
	filters, err := m.filters()
	if err != nil {
		return nil, "", err
	}
	own = slices.Concat(m.connection(), filters)
	target = cmp.Or(m.value(m.flow.target+".bootstrap.servers"), m.value("target.cluster.bootstrap.servers"))
	m.reportUnused()
	return own, target, nil
}

// isFilter reports whether a name is that of a filter, with or without the prefix of a flow.
func isFilter(name string) bool {
	if _, target, ofFlow := strings.Cut(name, "->"); ofFlow {
		_, name, _ = strings.Cut(target, ".")
	}
	return slices.ContainsFunc(mirrorMakerNames, func(pair [2]string) bool { return pair[0] == name })
}

func (m *mirrorMaker) value(name string) string {
	m.used[name] = true
	return strings.TrimSpace(m.lines[name].Value)
}

// setting returns a setting for one flow: the line with the flow's prefix, or else the line that
// applies to all flows.
func (m *mirrorMaker) setting(f flow, name string) (properties.Property, bool) {
	own := f.String() + "." + name
	m.used[name], m.used[own] = true, true
	l, ok := m.lines[own]
	if !ok {
		l, ok = m.lines[name]
	}
	l.Value = strings.TrimSpace(l.Value)
	return l, ok
}

func (m *mirrorMaker) settingEquals(f flow, name, value string) bool {
	l, ok := m.setting(f, name)
	return ok && strings.EqualFold(l.Value, value)
}

// chooseFlow selects the only enabled flow, or else the flow whose source alias is the mirror's
// name.
func (m *mirrorMaker) chooseFlow(mirrorName string) error {
	if _, ok := m.lines["clusters"]; !ok {
		if m.value("source.cluster.bootstrap.servers") == "" {
			return errors.New("the file looks like a MirrorMaker configuration, but has neither a \"clusters\" nor a " +
				"\"source.cluster.bootstrap.servers\" property")
		}
		m.flow.source = cmp.Or(m.value("source.cluster.alias"), "source")
		m.flow.target = cmp.Or(m.value("target.cluster.alias"), "target")
		return nil
	}
	clusters := strings.Fields(strings.ReplaceAll(m.value("clusters"), ",", " "))
	var enabled []flow
	for _, source := range clusters {
		for _, target := range clusters {
			if f := (flow{source, target}); source != target && m.settingEquals(f, "enabled", "true") {
				enabled = append(enabled, f)
			}
		}
	}
	chosen := enabled
	if len(enabled) > 1 {
		chosen = slices.DeleteFunc(slices.Clone(enabled), func(f flow) bool { return f.source != mirrorName })
	}
	switch {
	case len(enabled) == 0:
		return fmt.Errorf("no replication flow is enabled between the clusters %s; add SOURCE->TARGET.enabled = true",
			strings.Join(clusters, ", "))
	case len(chosen) != 1:
		return fmt.Errorf("the file enables the replication flows %v, but a mirror supports only one; to select a "+
			"flow, use its source cluster alias as the mirror name, or disable the other flows", enabled)
	}
	m.flow = chosen[0]
	for _, f := range enabled {
		if f == (flow{m.flow.target, m.flow.source}) {
			m.warn("replication flow %s is ignored, because a topic cannot be writable in both clusters", f)
		} else if f != m.flow {
			m.warn("replication flow %s is ignored, because a mirror supports only one flow; create a separate "+
				"mirror for it", f)
		}
	}
	return nil
}

// checkRecordsAndNames rejects MirrorMaker settings that transform records or rename topics.
func (m *mirrorMaker) checkRecordsAndNames() error {
	for _, name := range []string{"transforms", "topic.filter.class", "group.filter.class"} {
		if l, _ := m.setting(m.flow, name); l.Value != "" && !strings.Contains(l.Value, ".mirror.Default") {
			return fmt.Errorf("line %d: %s is not supported, because a mirror does not run Java classes and copies "+
				"records unchanged", l.Line, name)
		}
	}
	policy, _ := m.setting(m.flow, "replication.policy.class")
	separator, given := m.setting(m.flow, "replication.policy.separator")
	if !given {
		separator.Value = "."
	}
	isDefault := policy.Value == "" || strings.HasSuffix(policy.Value, ".DefaultReplicationPolicy")
	switch {
	case strings.HasSuffix(policy.Value, "IdentityReplicationPolicy"):
	case isDefault && separator.Value == "" && m.settingEquals(m.flow, "source.cluster.alias", ""): // an empty prefix
	case policy.Value == "":
		m.warn("MirrorMaker would name the destination topics %s%sTOPIC, but a mirror keeps the original topic names",
			m.flow.source,
			separator.Value)
	default:
		return fmt.Errorf("line %d: this replication.policy.class renames topics, but a mirror keeps the original "+
			"names; to mirror the topics without renaming them, set the class to %s",
			policy.Line, identityPolicy)
	}
	return nil
}

// connection returns the client properties for the source cluster. Properties with a more specific
// prefix take precedence.
func (m *mirrorMaker) connection() []properties.Property {
	source, f := m.flow.source+".", m.flow.String()+"."
	found := map[string]properties.Property{}
	for _, prefix := range []string{
		"", "source.cluster.", source, f + "source.cluster.", source + "admin.", "consumer.", "source.consumer.",
		source + "consumer.", f + "consumer.", f + "source.consumer.",
	} {
		for written, l := range m.lines {
			if name, ok := strings.CutPrefix(written, prefix); ok && isConnection(name) {
				l.Name, m.used[written] = name, true
				found[name] = l
			}
		}
	}
	return slices.SortedFunc(maps.Values(found), func(a, b properties.Property) int { return a.Line - b.Line })
}

func isConnection(name string) bool {
	return clientauth.IsConnectionSetting(name) || strings.HasPrefix(name, configprovider.ProvidersSetting)
}

func (m *mirrorMaker) filters() ([]properties.Property, error) {
	line := func(name, value string) properties.Property { return properties.Property{Name: name, Value: value} }
	lines := []properties.Property{line(mirror.TopicsExclude, mirror.MirrorMakerExcludes)}
	for _, pair := range mirrorMakerNames {
		if l, ok := m.setting(m.flow, pair[0]); ok {
			l.Name = pair[1]
			lines = append(lines, l)
		}
	}
	switch l, given := m.setting(m.flow, "sync.topic.acls.enabled"); {
	case strings.EqualFold(l.Value, "false"):
		lines = append(lines, line(mirror.ACLsExclude, ".*"))
	case given && !strings.EqualFold(l.Value, "true"):
		return nil, fmt.Errorf("line %d: sync.topic.acls.enabled must be true or false", l.Line)
	}
	// Without offset sync, MirrorMaker's consumers find their offsets in its checkpoint topics. A
	// Karst mirror writes no checkpoints.
	if m.settingEquals(m.flow, "sync.group.offsets.enabled", "false") {
		m.warn("sync.group.offsets.enabled=false has no effect; to prevent group offsets from being copied, "+
			"set %s=.*",
			mirror.GroupsExclude)
	}
	if m.settingEquals(m.flow, "sync.topic.configs.enabled", "false") {
		m.warn("sync.topic.configs.enabled=false has no effect; to prevent topic settings from being copied, "+
			"set %s=.*",
			mirror.PropertiesExclude)
	}
	if l, ok := m.setting(m.flow, "replication.factor"); ok {
		m.warn("line %d: replication.factor has no effect; topics use this cluster's default.replication.factor",
			l.Line)
	}
	return lines, nil
}

// reportUnused warns about the settings of the flow and of its source that have no effect.
func (m *mirrorMaker) reportUnused() {
	var rest []string
	for name := range m.lines {
		otherFlow := strings.Contains(name, "->") && !strings.HasPrefix(name, m.flow.String()+".")
		ofTarget := strings.HasPrefix(name, m.flow.target+".") || strings.HasPrefix(name, "target.")
		if !m.used[name] && !otherFlow && !ofTarget {
			rest = append(rest, name)
		}
	}
	warnOfNoEffect(m.warn, rest)
}
