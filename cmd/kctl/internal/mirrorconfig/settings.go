package mirrorconfig

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// SetKeyValue applies one KEY=VALUE pair from the command line.
func (g *UserSettings) SetKeyValue(s *ui.Session, pair string) error {
	key, value, ok := strings.Cut(pair, "=")
	name := admin.CanonicalPropertyName(strings.TrimSpace(key))
	switch {
	case !ok:
		return exit.Usagef("invalid -c: expected KEY=VALUE") // the text may be a password
	case slices.Contains(filterNames, name):
		g.SetFilter(name, value)
		return nil
	case !clientauth.IsConnectionSetting(name) || !slices.Contains(admin.PropertyNames(), name):
		return exit.Usagef("unknown mirror setting %s%s", key, exit.DidYouMean(key, settingNames()))
	}
	if file, ok := strings.CutPrefix(value, "@"); ok {
		if _, err := os.Stat(file); err != nil {
			return exit.Usagef("%s: %s", name, err)
		}
	} else if ops.LooksSecret(name) && value != "" && !strings.HasPrefix(value, "env:") {
		s.Warn("a password on the command line is visible to other users on this host; use %s=@FILE or %s=env:NAME", key,
			key)
	}
	g.Connection[name], g.origins[name] = value, []ui.ValueOrigin{ui.CommandLineOrigin}
	return nil
}

// SetFilter applies a filter from the command line. An exclusion is added to the existing one, so
// that a flag cannot include what a file excludes. Any other filter replaces the existing one.
func (g *UserSettings) SetFilter(name, patterns string) {
	if earlier := g.Filters[name]; mirror.IsExclusion(name) && earlier != "" {
		patterns = strings.TrimSuffix(earlier+","+patterns, ",")
	}
	g.Filters[name] = patterns
}

func settingNames() []string {
	connection := slices.DeleteFunc(admin.PropertyNames(), func(n string) bool { return !clientauth.IsConnectionSetting(n) })
	return append(connection, filterNames...)
}

// UseProfile takes the connection settings from a kctl profile.
func (g *UserSettings) UseProfile(s *ui.Session, name string) error {
	p, err := admin.FindProfile(s, name)
	if err != nil {
		return err
	}
	for key, value := range p.Properties {
		if key = admin.CanonicalPropertyName(key); clientauth.IsConnectionSetting(key) {
			g.Connection[key], g.origins[key] = value, []ui.ValueOrigin{ui.FileOrigin(p.File)}
		}
	}
	g.Connection[clientauth.SettingBootstrapServers], g.ConnectionComplete, g.projectFile = strings.Join(p.Bootstrap, ","), true, p.Untrusted
	return nil
}

// BindDestination records that the settings, including their secrets, will be sent to the cluster
// that the command connects to. If an untrusted project file chose that cluster, only the secrets
// that such a file may use are resolved.
func (g *UserSettings) BindDestination(s *ui.Session, c *cli.Context) error {
	found, err := admin.UntrustedProfileFileInUse(s, c)
	g.projectFile = cmp.Or(g.projectFile, found)
	return err
}

// SettingsForCreate returns all settings of a new mirror.
func (g UserSettings) SettingsForCreate(s *ui.Session) (map[string]string, error) {
	if len(clientauth.SplitBootstrapServers(g.Connection[clientauth.SettingBootstrapServers])) == 0 {
		return nil, exit.Usagef("the source address is required; specify --from HOST:PORT, or set bootstrap.servers " +
			"in a configuration file")
	}
	settings, err := g.SettingsForUpdate(s, nil)
	for _, name := range filterNames {
		if value, given := settings[name]; given && value == "" {
			s.Warn("an empty %s has no effect", name)
		}
	}
	maps.DeleteFunc(settings, func(_, value string) bool { return value == "" })
	return settings, err
}

// SettingsForUpdate returns the settings to send in order to update the stored ones. An empty value
// removes a connection setting.
func (g UserSettings) SettingsForUpdate(s *ui.Session, stored map[string]string) (map[string]string, error) {
	_, err := mirror.ParseSettings(g.Filters)
	if err := cmp.Or(mirror.CheckFilterChanges(stored, g.Filters), err); err != nil {
		return nil, exit.Usagef("%s", err)
	}
	changes := maps.Clone(g.Filters)
	if len(g.Connection) == 0 {
		return changes, nil
	}
	plain, err := g.ConnectionSettings(s, stored)
	if err != nil {
		return nil, err
	}
	if err := g.resolveAWSProfile(s, plain); err != nil {
		return nil, err
	}
	for name := range stored {
		if clientauth.IsConnectionSetting(name) {
			changes[name] = ""
		}
	}
	maps.Copy(changes, plain)
	return changes, nil
}

// supersededBy lists, for a stored setting, the client properties that are alternatives to it. If
// the user specifies one of them, the stored setting must be dropped, or it would take precedence.
var supersededBy = map[string][]string{
	clientauth.SettingTrustedCAs:       {"ssl.ca.location", "ssl.truststore.location"},
	clientauth.SettingCertificateChain: {"ssl.certificate.location", "ssl.keystore.location"},
	clientauth.SettingUsername:         {"sasl.jaas.config"},
	clientauth.SettingOAuthClientID:    {"sasl.jaas.config"},
}

// ConnectionSettings returns the settings for connecting to the source: those that the user has
// specified, completed by the mirror's stored settings. Brokers hide the stored secrets, so the
// user must specify those again.
func (g UserSettings) ConnectionSettings(s *ui.Session, stored map[string]string) (clientauth.Settings, error) {
	isGiven := func(name string) bool { return g.Connection[name] != "" }
	kept, hidden := map[string]string{}, []string(nil)
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		switch {
		case !clientauth.IsConnectionSetting(name), g.ConnectionComplete && name != clientauth.SettingBootstrapServers,
			slices.ContainsFunc(supersededBy[name], isGiven):
		case clientauth.IsSecret(name):
			hidden = append(hidden, name)
		default:
			kept[name] = stored[name]
		}
	}
	values := maps.Clone(kept)
	maps.Copy(values, g.Connection)
	if len(hidden) > 0 && !slices.ContainsFunc(slices.Collect(maps.Keys(g.Connection)), affectsAuthentication) {
		return nil, missingSecrets(hidden)
	}
	plain, err := admin.NewProperties(s, values, g.origins, g.projectFile).ResolveSecuritySettings()
	if err != nil {
		return nil, err
	}
	if plain[clientauth.SettingSASLMechanism] == "OAUTHBEARER" { // keep the stored OAuth extensions and issuer TLS settings
		for name, value := range kept {
			_, given := g.Connection[name]
			if strings.HasPrefix(name, clientauth.OAuthPrefix) && plain[name] == "" && !given {
				plain[name] = value
			}
		}
	}
	if plain[clientauth.SettingUsername] != "" && plain[clientauth.SettingPassword] == "" {
		return nil, missingSecrets([]string{clientauth.SettingPassword})
	}
	plain[clientauth.SettingBootstrapServers] = strings.Join(clientauth.SplitBootstrapServers(values[clientauth.SettingBootstrapServers]), ",")
	g.warnOfUnusedSecuritySettings(s, plain)
	return plain, nil
}

// affectsAuthentication reports whether a property can supply a secret, or remove the need for one.
func affectsAuthentication(name string) bool {
	return clientauth.IsSecret(name) || slices.Contains([]string{
		clientauth.SettingSecurityProtocol, "sasl.jaas.config", "ssl.key.location", "ssl.keystore.location",
	}, name)
}

func missingSecrets(names []string) error {
	example := clientauth.SettingPassword + "=@FILE"
	if names[0] == clientauth.SettingPrivateKey {
		example = "ssl.keystore.location=FILE"
	} else if names[0] != clientauth.SettingPassword {
		example = names[0] + "=@FILE"
	}
	return &exit.Error{
		Status: exit.Usage,
		Text: fmt.Sprintf("authentication to the source requires %s, which you must specify again because "+
			"brokers never return a mirror's stored secrets",
			strings.Join(names, " and ")),
		Advice: "add --mirror-config FILE, --from-profile NAME or -c " + example,
	}
}

func (g UserSettings) warnOfUnusedSecuritySettings(s *ui.Session, plain clientauth.Settings) {
	withTLS, withSASL, _ := plain.UsesTLSAndSASL() // Plain has checked the protocol
	for _, name := range slices.Sorted(maps.Keys(g.Connection)) {
		unused := strings.HasPrefix(name, "sasl.") && !withSASL || strings.HasPrefix(name, "ssl.") && !withTLS
		if unused && g.Connection[name] != "" {
			s.Warn("%s has no effect with security.protocol=%s", name, plain.SecurityProtocol())
			return
		}
	}
}
