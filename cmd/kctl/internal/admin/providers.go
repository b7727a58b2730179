package admin

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/config"
)

// providerReference is ${PROVIDER:[PATH:]KEY} (KIP-421).
var providerReference = regexp.MustCompile(`\$\{([^}:]*):(?:([^}]*?):)?([^}]*)\}`)

// resolveProviders replaces the references to the providers that config.providers names, as Kafka's
// clients do. One that cannot be resolved is an error, or its text would be sent as a password.
func resolveProviders(s *ui.Session, values map[string]string) (err error) {
	providers := config.SplitList(values["config.providers"])
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if _, read := ClientProperties[name]; !read && !strings.HasPrefix(name, "group.") && name != "transactional.id" {
			continue
		}
		values[name] = providerReference.ReplaceAllStringFunc(values[name], func(reference string) string {
			m := providerReference.FindStringSubmatch(reference)
			if !slices.Contains(providers, m[1]) {
				return reference
			}
			value, failure := provide(s, values["config.providers."+strings.ToLower(m[1])+".class"], m[2], m[3])
			if failure != nil {
				err = cmp.Or(err, fmt.Errorf("%s: %s: %w", name, reference, failure))
			}
			return value
		})
	}
	return err
}

func provide(s *ui.Session, class, path, key string) (string, error) {
	switch strings.TrimPrefix(class, "org.apache.kafka.common.config.provider.") {
	case "EnvVarConfigProvider":
		if value := s.Getenv(key); value != "" {
			return value, nil
		}
		return "", errors.New("the variable is not set")
	case "FileConfigProvider":
		values, err := s.ReadProperties(path)
		value, ok := values[key]
		if err == nil && !ok {
			err = errors.New("the file has no such property")
		}
		return value, err
	case "DirectoryConfigProvider":
		text, err := s.ReadText(filepath.Join(path, key))
		return strings.TrimSpace(string(text)), err
	}
	return "", fmt.Errorf("the provider class %q cannot run here; Kafka's providers for files, directories and variables can", class)
}
