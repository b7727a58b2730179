// Package mirrorconfig converts a user's mirror configuration into the settings that a broker
// accepts. The input can be client properties, a MirrorMaker 2 file, a kctl profile or command-line
// flags, and is collected in a [UserSettings] value. Keystores, files and environment variables are
// resolved here, because a broker never opens a path that a request names.
package mirrorconfig

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/configprovider"
	"github.com/karstlog/karst/internal/util/properties"
	"github.com/karstlog/karst/internal/util/textfile"
)

// filterNames are the settings that choose what a mirror copies.
var filterNames = []string{
	mirror.TopicsInclude, mirror.TopicsExclude, mirror.GroupsInclude, mirror.GroupsExclude,
	mirror.ACLsInclude, mirror.ACLsExclude, mirror.PropertiesExclude,
}

// UserSettings holds the settings that a user has specified for a mirror. The files and environment
// variables that they refer to have not been read yet.
type UserSettings struct {
	Connection map[string]string // client properties
	Filters    map[string]string
	// ConnectionComplete is set if Connection comes from a file or a profile. Any stored connection
	// setting that is missing from Connection must then be removed.
	ConnectionComplete bool
	// MirrorMaker is set if the settings come from a MirrorMaker 2 file. Target is the address of
	// the target cluster in that file, if it has one.
	MirrorMaker bool
	Target      string

	origins     map[string][]ui.ValueOrigin // of the values in Connection
	projectFile admin.UntrustedProfileFile  // the project file that chose the source or destination
}

// New returns empty UserSettings.
func New() UserSettings {
	return UserSettings{Connection: map[string]string{}, Filters: map[string]string{}, origins: map[string][]ui.ValueOrigin{}}
}

// ReadFile reads the file that --mirror-config names. If it is a MirrorMaker file with several
// replication flows, the mirror's name selects one.
func ReadFile(s *ui.Session, file, mirrorName string) (UserSettings, error) {
	text, err := s.ReadText(file)
	if err != nil {
		return UserSettings{}, err
	}
	g, err := parse(s, ui.InputDisplayName(file), string(text), mirrorName)
	for name := range g.Connection {
		g.origins[name] = s.PropertyOrigins(file, name)
	}
	return g, ui.InputError(file, err)
}

func parse(s *ui.Session, file, text, mirrorName string) (UserSettings, error) {
	g := New()
	warn := func(format string, args ...any) { s.Warn("%s: %s", file, fmt.Sprintf(format, args...)) }
	lines, err := parseProperties(text)
	if err != nil {
		return g, err
	}
	if g.MirrorMaker = isMirrorMakerFile(lines); g.MirrorMaker {
		lines, g.Target, err = fromMirrorMaker(lines, mirrorName, warn)
	}
	if err != nil {
		return g, err
	}
	var client, filters []properties.Property
	for _, l := range lines {
		name := strings.ToLower(l.Name)
		if slices.Contains(filterNames, name) {
			l.Name = name
			filters = append(filters, l)
			continue
		}
		// A misspelt filter would copy everything.
		if hint := exit.DidYouMean(name, filterNames); hint != "" && !admin.IsClientProperty(name) {
			return g, fmt.Errorf("line %d: unknown mirror setting %s%s", l.Line, l.Name, hint)
		}
		client = append(client, l)
	}
	values, err := admin.ResolveClientConfig(s, file, append(admin.DefaultConfigProviders(client), client...))
	if err := cmp.Or(err, admin.CheckEmptyProperties(values)); err != nil {
		return g, err
	}
	resolver := configprovider.Resolver{Settings: values, Getenv: s.Getenv, ReadFile: s.ReadText}
	for _, l := range filters {
		switch value, err := filterValue(l, resolver, warn); {
		case err != nil:
			return g, err
		case value == "" && mirror.IsExclusion(l.Name):
			warn("line %d: an empty %s has no effect; to exclude nothing, set it to the pattern %s",
				l.Line, l.Name, mirror.MatchNone)
		default:
			g.Filters[l.Name] = value
		}
	}
	if g.MirrorMaker && !mirror.CopiesOnlyExclusiveACLs(g.Filters) && g.Filters[mirror.ACLsInclude] == "" {
		// MirrorMaker never copies cluster ACLs or wildcard ACLs. This filter selects the same
		// topics as the default, but prevents the mirror from copying those ACLs.
		g.Filters[mirror.TopicsExclude] = "__.*," + metadata.OffsetsTopic
	}
	var unused []string
	for name, value := range values {
		if clientauth.IsConnectionSetting(name) {
			g.Connection[name], g.ConnectionComplete = value, true
		} else if admin.IsClientProperty(name) && !strings.HasPrefix(name, configprovider.ProvidersSetting) {
			unused = append(unused, name)
		}
	}
	warnOfNoEffect(warn, unused)
	if len(g.Connection)+len(g.Filters) == 0 {
		return g, errors.New("the file contains no mirror settings, such as bootstrap.servers or topics.include")
	}
	return g, nil
}

// filterValue returns a filter's patterns from a line of a properties file, with its references
// resolved. It rejects a value that accidentally includes a secret, a comment or quotes, since they
// would become part of a pattern.
func filterValue(l properties.Property, r configprovider.Resolver, warn func(string, ...any)) (string, error) {
	resolved, err := r.Resolve(l.Value)
	value := strings.TrimSpace(resolved.Value)
	switch {
	case err != nil:
		return "", fmt.Errorf("line %d: %s: %w", l.Line, l.Name, err)
	case slices.ContainsFunc(resolved.Secrets, func(part string) bool { return strings.TrimSpace(part) == "" }):
		return "", fmt.Errorf("line %d: a variable in %s resolves to an empty string", l.Line, l.Name)
	case len(resolved.Secrets) > 0 && strings.ContainsAny(value, "\r\n"):
		return "", fmt.Errorf("line %d: a variable in %s resolves to multiple lines; separate patterns with commas",
			l.Line, l.Name)
	case properties.ContainsSecret(value):
		return "", fmt.Errorf(`line %d: the value of %s appears to contain a secret; check for a stray \ at the end of the line`,
			l.Line, l.Name)
	case strings.Contains(value, " #") || strings.Contains(value, "\t#"):
		return "", fmt.Errorf("line %d: a comment must be on its own line; otherwise it becomes part of the pattern", l.Line)
	case strings.HasPrefix(value, `"`) || strings.HasPrefix(value, "'"):
		return "", fmt.Errorf("line %d: remove the quotes; otherwise they become part of the pattern", l.Line)
	case strings.Contains(strings.ReplaceAll(l.Raw, `\\`, ""), `\`):
		warn(`line %d: a single backslash is ignored in a properties file, so the pattern is read as %s; `+
			`use \\ to write a backslash`, l.Line, value)
	}
	return value, nil
}

func warnOfNoEffect(warn func(string, ...any), names []string) {
	if len(names) > 0 {
		warn("these settings have no effect on a mirror: %s", strings.Join(slices.Sorted(slices.Values(names)), ", "))
	}
}

// parseProperties parses a properties file, or a connector configuration in Kafka Connect's JSON
// format.
func parseProperties(text string) ([]properties.Property, error) {
	switch {
	case strings.HasPrefix(strings.TrimSpace(text), "{"):
		return parseConnectorJSON(text)
	case strings.Contains(text, "apiVersion:"):
		return nil, errors.New("YAML is not supported; use one NAME=VALUE per line")
	}
	return admin.ParseClientConfig(text)
}

// parseConnectorJSON parses the JSON of Kafka Connect's REST API. The settings are either at the
// top level or in the "config" object.
func parseConnectorJSON(text string) (lines []properties.Property, _ error) {
	var connector struct{ Config json.RawMessage }
	settings := []byte(text)
	if json.Unmarshal(settings, &connector) == nil && connector.Config != nil {
		settings = connector.Config
	}
	err := textfile.VisitJSONFields(settings, func(name string, raw json.RawMessage) error {
		if raw[0] == '{' || raw[0] == '[' {
			return fmt.Errorf("%s: the value of a connector setting must be a string", name)
		}
		var value string // null is empty
		if json.Unmarshal(raw, &value) != nil {
			value = string(raw)
		}
		before, _, _ := strings.Cut(text, `"`+name+`"`)
		lines = append(lines, properties.Property{Name: name, Value: value, Line: 1 + strings.Count(before, "\n")})
		return nil
	})
	return lines, err
}
