package config

import "github.com/karstlog/karst/internal/properties"

// MayBeSecret reports whether a broker's setting must not leave the cluster. Besides the sensitive
// options, that holds for a value that looks like a key or a login, and for every name that brokers
// do not describe: it may be a plug-in's password, or a misspelt one.
func MayBeSecret(name, value string) bool {
	o, known := Lookup(ScopeBroker, name)
	return !known || o.Treatment == Hidden || o.IsSecretValue(value) || properties.ContainsSecret(value)
}
