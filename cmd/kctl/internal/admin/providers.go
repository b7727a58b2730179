package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/providers"
	"github.com/karstlog/karst/security/dial"
)

// resolveProviders replaces references to config providers (config.providers) by their values, as
// Kafka's clients do. It does so only in the properties that kctl uses.
func resolveProviders(s *ui.Session, values map[string]string) error {
	r := providers.Resolver{Settings: values, Getenv: s.Getenv, ReadFile: s.ReadText}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if _, read := ClientProperties[name]; !read && !strings.HasPrefix(name, "group.") && name != "transactional.id" {
			continue
		}
		result, err := r.Resolve(values[name])
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if name == dial.HostCheck && len(result.Secrets) > 0 && strings.TrimSpace(result.Value) == "" {
			return fmt.Errorf("%s: the reference stands for an empty text; write %s to turn the check off",
				name, dial.NoHostCheck)
		}
		values[name] = result.Value
	}
	return nil
}
