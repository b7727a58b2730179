package mirror

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// A filter excludes topics, groups and ACLs from a mirror, so a value that a template or a script
// has left empty or unresolved must not widen the selection. Such a value is rejected when the user
// submits it. ParseSettings does not reject it, because a mirror that has already stored one must
// keep working unchanged.

// MatchNone is a pattern that matches no name.
const MatchNone = "^$"

// placeholder finds $NAME, ${NAME} and {{NAME}}. As patterns they are valid, and match no name.
var placeholder = lazyregexp.New(`^\$.|[^\\]\$\{|\{\{`)

// IsExclusion reports whether a setting is an exclude filter.
func IsExclusion(setting string) bool { return strings.HasSuffix(setting, ".exclude") }

// CheckFilterChanges rejects changes to a mirror's settings that contain an empty or unresolved
// filter. stored is nil for a new mirror. An empty value restores the default, and is accepted only
// if it replaces a filter that already selects every name.
func CheckFilterChanges(stored, changes map[string]string) error {
	changes = maps.Clone(changes)
	maps.DeleteFunc(changes, func(name, value string) bool {
		if IsExclusion(name) {
			return value == "" && stored[name] == ""
		}
		return value == "" && stored[name] == ".*"
	})
	if faults := InvalidFilters(changes); len(faults) > 0 {
		return fmt.Errorf("%s; specify the patterns, or use .* for all names or %s for none", faults[0].Text, MatchNone)
	}
	return nil
}

// InvalidFilter is a filter that is empty or unresolved.
type InvalidFilter struct{ Setting, Text string }

// InvalidFilters finds the empty and unresolved filters among a mirror's settings.
func InvalidFilters(settings map[string]string) (faults []InvalidFilter) {
	for _, name := range slices.Sorted(maps.Keys(filterDefaults)) {
		value, given := settings[name]
		patterns := SplitPatterns(value)
		switch i := slices.IndexFunc(patterns, placeholder().MatchString); {
		case given && len(patterns) == 0:
			faults = append(faults, InvalidFilter{name, name + " is empty"})
		case i >= 0:
			text := fmt.Sprintf("%s contains the unresolved variable %.100q", name, patterns[i])
			if !strings.Contains(patterns[i], "{") && strings.HasPrefix(name, "groups.") { // such as $Default of Event Hubs
				text += fmt.Sprintf(" (to match a group with that name, use %.100s)", humanize.ShellQuote(`\`+patterns[i]))
			}
			faults = append(faults, InvalidFilter{name, text})
		}
	}
	return faults
}

// MirrorMakerExcludes is the default of MirrorMaker's topics.exclude.
const MirrorMakerExcludes = `mm2.*\.internal,.*\.replica,__.*`

// VendorTopicsPattern matches the topics that some vendors' brokers write to themselves. Those
// writes cannot be stopped, so mirroring such a topic would block a cutover, or cause late writes
// after it.
const VendorTopicsPattern = "(_confluent-metrics|_confluent-telemetry.*|_redpanda.*)"

// VendorTopicsToExclude returns the source's topics because of which a new mirror adds
// VendorTopicsPattern to its topics.exclude. It returns none if the user has chosen the topics. The
// pattern is not part of the default, because existing mirrors use the default too. It is stored
// only in the mirrors that need it.
func VendorTopicsToExclude(topics []string, settings map[string]string) []string {
	exclude := settings[TopicsExclude]
	if !includesAll(settings[TopicsInclude]) || exclude != "" && exclude != MirrorMakerExcludes {
		return nil
	}
	f, _ := NewFilter(VendorTopicsPattern) // the pattern is valid
	return slices.DeleteFunc(slices.Clone(topics), func(name string) bool { return !f.Match(name) })
}

// CustomExclusions returns the patterns of an exclude list that target particular names. It omits
// the default patterns, and those that match all names or none.
func CustomExclusions(list string) []string {
	usual := append(SplitPatterns(MirrorMakerExcludes), ".*", MatchNone, VendorTopicsPattern)
	return slices.DeleteFunc(SplitPatterns(list), func(p string) bool { return slices.Contains(usual, p) })
}

// UnmatchedPatterns returns the patterns that match none of the names. The patterns must be valid.
func UnmatchedPatterns(patterns, names []string) []string {
	return slices.DeleteFunc(slices.Clone(patterns), func(p string) bool {
		f, _ := NewFilter(p) // the pattern is valid
		return slices.ContainsFunc(names, f.Match)
	})
}

// WithExclusion returns the topics.exclude of a mirror's settings, or its default, with one more
// pattern.
func WithExclusion(settings map[string]string, added string) string {
	return cmp.Or(settings[TopicsExclude], filterDefaults[TopicsExclude]) + "," + added
}
