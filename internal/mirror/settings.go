package mirror

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/spelling"
)

// The settings of a mirror that choose what it copies. The names are those of KIP-1279.
const (
	TopicsInclude     = "topics.include"
	TopicsExclude     = "topics.exclude"
	GroupsInclude     = "groups.include"
	GroupsExclude     = "groups.exclude"
	ACLsInclude       = "acls.include"
	ACLsExclude       = "acls.exclude"
	PropertiesExclude = "topic.properties.exclude"
)

var filterDefaults = map[string]string{
	TopicsInclude: ".*", TopicsExclude: "__.*", GroupsInclude: ".*", GroupsExclude: "",
	ACLsInclude: ".*", ACLsExclude: "", PropertiesExclude: "",
}

// compiledDefaults holds filterDefaults in compiled form, because every poll parses the settings.
var compiledDefaults = sync.OnceValue(func() map[string]*regexp.Regexp {
	compiled := map[string]*regexp.Regexp{}
	for name, list := range filterDefaults {
		compiled[name], _ = compile(SplitPatterns(list)) // the defaults are valid
	}
	return compiled
})

// Settings are the filters of a mirror. Package internal/security/clientauth reads its other settings.
type Settings struct {
	Topics, Groups Filter
	ACLs           Filter // by the name of the resource
	Properties     Filter // by the name of the topic setting
}

// ParseSettings compiles the filters among a mirror's settings. It rejects any setting that is
// neither a filter nor a setting of the connection to the source.
func ParseSettings(values map[string]string) (Settings, error) {
	compiled := map[string]*regexp.Regexp{}
	all := maps.Clone(filterDefaults)
	maps.Copy(all, values)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if _, ok := filterDefaults[name]; !ok {
			if err := checkNonFilterSetting(name); err != nil {
				return Settings{}, err
			}
			continue
		}
		if all[name] == filterDefaults[name] {
			compiled[name] = compiledDefaults()[name]
			continue
		}
		var err error
		if compiled[name], err = compile(SplitPatterns(all[name])); err != nil {
			return Settings{}, fmt.Errorf("%s: %w", name, err)
		}
	}
	return Settings{
		Topics:     Filter{compiled[TopicsInclude], compiled[TopicsExclude]},
		Groups:     Filter{compiled[GroupsInclude], compiled[GroupsExclude]},
		ACLs:       Filter{compiled[ACLsInclude], compiled[ACLsExclude]},
		Properties: Filter{exclude: compiled[PropertiesExclude]},
	}, nil
}

func checkNonFilterSetting(name string) error {
	names := append(slices.Sorted(maps.Keys(filterDefaults)), "bootstrap.servers", "security.protocol")
	if slices.Contains(names, name) || strings.HasPrefix(name, "sasl.") || strings.HasPrefix(name, "ssl.") ||
		name == "enable.ssl.certificate.verification" {
		return nil
	}
	nearest := slices.MinFunc(names, func(a, b string) int {
		return spelling.EditDistance(name, a, 4) - spelling.EditDistance(name, b, 4)
	})
	if spelling.EditDistance(name, nearest, 4) <= 3 {
		return fmt.Errorf("unknown mirror setting %q; did you mean %s?", name, nearest)
	}
	return fmt.Errorf("unknown mirror setting %q; valid settings are %s, sasl.* and ssl.*", name, strings.Join(names, ", "))
}

// FollowsLogStart reports whether the local log start offset follows the source's. It does not if
// the user has excluded a retention setting from mirroring, because the mirror topic is then meant
// to retain records for longer than the source.
func (s Settings) FollowsLogStart() bool {
	return s.Properties.Match("retention.ms") && s.Properties.Match("retention.bytes")
}

// Filter selects names. The zero Filter selects all.
type Filter struct{ include, exclude *regexp.Regexp }

// NewFilter returns a filter for the names that one of the regular expressions matches in full.
// Without patterns it selects all names. Each argument may be a comma-separated list of patterns.
func NewFilter(patterns ...string) (Filter, error) {
	include, err := compile(SplitPatterns(strings.Join(patterns, ",")))
	return Filter{include: include}, err
}

// Match reports whether a name is included and not excluded.
func (f Filter) Match(name string) bool {
	return (f.include == nil || f.include.MatchString(name)) && !f.Excludes(name)
}

// Excludes reports whether an exclusion matches a name.
func (f Filter) Excludes(name string) bool { return f.exclude != nil && f.exclude.MatchString(name) }

// SplitPatterns splits a list at the commas outside of brackets, so that a{1,3} stays whole.
func SplitPatterns(list string) (patterns []string) {
	depth, begin := 0, 0
	for i := 0; i < len(list); i++ {
		switch list[i] {
		case '\\':
			i++
		case '{', '[', '(':
			depth++
		case '}', ']', ')':
			depth = max(0, depth-1)
		case ',':
			if depth == 0 {
				patterns, begin = append(patterns, strings.TrimSpace(list[begin:i])), i+1
			}
		}
	}
	patterns = append(patterns, strings.TrimSpace(list[begin:]))
	return slices.DeleteFunc(patterns, func(p string) bool { return p == "" })
}

var lookAround = lazyregexp.New(`\(\?<?[=!]`)

// compile joins patterns into one regular expression for whole names. It returns nil for none.
func compile(patterns []string) (*regexp.Regexp, error) {
	if len(patterns) == 0 {
		return nil, nil
	}
	for _, p := range patterns {
		if _, err := lazyregexp.CompileBounded(p); err != nil && lookAround().MatchString(p) {
			return nil, fmt.Errorf("%q uses look-ahead or look-behind, which is not supported; list the names to "+
				"exclude in a setting such as %s", p, TopicsExclude)
		} else if err != nil {
			return nil, fmt.Errorf("%q is not a valid regular expression (use .* to match any text): %w", p, err)
		}
	}
	return lazyregexp.CompileBounded("^(?:(?:" + strings.Join(patterns, ")|(?:") + "))$")
}
