package authn

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/security/sasl"
)

// JAASPlaceholders lists the ${name} references in the JAAS options that the listeners take from a
// file. Java replaces them with system properties. Karst does not, so their literal text would be
// used as a password. An unreadable file is left for Open to report.
func JAASPlaceholders(b *config.Broker, readFile func(string) ([]byte, error)) (found []config.ProblematicSetting) {
	for _, listener := range slices.Sorted(maps.Keys(b.Security)) {
		settings := b.Security[listener].SASL
		if settings == nil {
			continue
		}
		modules, _ := readJAASFile(readFile, settings.JAASFile, listener)
		for _, option := range placeholderOptions(settings.Mechanisms, modules) {
			o := config.ProblematicSetting{
				Name: "karst.sasl.jaas.file",
				Reason: fmt.Sprintf("%s, line %d: the ${...} in %s is treated as literal text, whereas Kafka "+
					"replaces it with the value of a Java system property",
					settings.JAASFile, option.line, option.name),
				Fix: "specify the literal value",
			}
			if !slices.Contains(found, o) {
				found = append(found, o)
			}
		}
	}
	return found
}

type jaasOption struct {
	name string
	line int
}

func placeholderOptions(mechanisms []config.Mechanism, modules []sasl.JAASModule) (found []jaasOption) {
	for _, m := range mechanisms {
		for _, module := range modules {
			if m.JAAS != "" || kafkaClass(module.Class) != loginModules[m.Name] {
				continue
			}
			for _, name := range slices.Sorted(maps.Keys(module.Options)) {
				if isServerOption(name) && sasl.HasJAASPlaceholder(module.Options[name]) {
					found = append(found, jaasOption{name, module.Lines[name]})
				}
			}
		}
	}
	return found
}

// isServerOption reports whether a JAAS option concerns the server's side. It is false for
// username, password and the other options with which Kafka's brokers authenticate to each other.
func isServerOption(name string) bool {
	return slices.ContainsFunc([]string{"user_", "ssl.truststore.", "unsecuredValidator"}, func(prefix string) bool {
		return strings.HasPrefix(name, prefix)
	})
}
