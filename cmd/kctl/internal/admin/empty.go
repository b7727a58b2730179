package admin

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/security/dial"
)

// trustProperties name the authorities that a client trusts. Without any, it trusts the system's.
var trustProperties = []string{dial.TrustedCAs, "ssl.ca.location", "ssl.truststore.location"}

// CheckEmptyProperties refuses client properties that are given without a value, if the default that would
// take its place protects less. An empty ssl.endpoint.identification.algorithm is not among them:
// that is how Java's clients turn the check of the host name off.
func CheckEmptyProperties(values map[string]string) error {
	hasValue := func(name string) bool { return strings.TrimSpace(values[name]) != "" }
	names := []string{dial.Protocol, "isolation.level"}
	if withTLS, _, _ := dial.Settings(values).UsesTLSAndSASL(); withTLS && !slices.ContainsFunc(trustProperties, hasValue) {
		names = append(names, trustProperties...)
	}
	for _, name := range names {
		if _, given := values[name]; given && !hasValue(name) {
			return exit.Usagef("the client property %s is empty; set a value or remove the property", name)
		}
	}
	return nil
}
