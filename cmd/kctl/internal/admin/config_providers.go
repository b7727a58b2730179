package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/security/clientauth"
	"github.com/karstlog/karst/internal/util/configprovider"
	"github.com/karstlog/karst/internal/util/properties"
)

// DefaultConfigProviders declares Kafka's config providers under their usual names, unless the file
// declares its own. A connector's file relies on the Connect worker to declare them; without them,
// the literal text ${env:NAME} would be used as a password.
func DefaultConfigProviders(lines []properties.Property) []properties.Property {
	if slices.ContainsFunc(lines, func(l properties.Property) bool { return l.Name == configprovider.ProvidersSetting }) {
		return nil
	}
	classes := map[string]string{"env": "EnvVar", "file": "File", "dir": "Directory"}
	names := slices.Sorted(maps.Keys(classes))
	declared := []properties.Property{{Name: configprovider.ProvidersSetting, Value: strings.Join(names, ",")}}
	for _, name := range names {
		declared = append(declared, properties.Property{
			Name:  configprovider.ProvidersSetting + "." + name + ".class",
			Value: "org.apache.kafka.common.config.provider." + classes[name] + "ConfigProvider",
		})
	}
	return declared
}

// resolveProviders replaces references to config providers (config.providers) by their values, as
// Kafka's clients do. It does so only in the properties that kctl uses.
func resolveProviders(s *ui.Session, values map[string]string) error {
	var read []ui.ValueOrigin
	r := configprovider.Resolver{
		Settings: values,
		Getenv: func(name string) string {
			read = append(read, ui.EnvVarOrigin(name))
			return s.Getenv(name)
		},
		ReadFile: func(file string) ([]byte, error) {
			read = append(read, ui.FileOrigin(file))
			return s.ReadText(file)
		},
	}
	if s.ProviderOrigins == nil {
		s.ProviderOrigins = map[string][]ui.ValueOrigin{}
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if _, used := ClientProperties[name]; !used && !strings.HasPrefix(name, "group.") && name != "transactional.id" {
			continue
		}
		read = s.ProviderOrigins[name]
		result, err := r.Resolve(values[name])
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if name == clientauth.SettingHostnameCheck && len(result.Secrets) > 0 && strings.TrimSpace(result.Value) == "" {
			return fmt.Errorf("%s: the config provider reference resolves to an empty string; use %s to disable host "+
				"name verification",
				name, clientauth.HostnameCheckNone)
		}
		values[name], s.ProviderOrigins[name] = result.Value, read
	}
	return nil
}
