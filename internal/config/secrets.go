package config

import (
	"strings"

	"github.com/karstlog/karst/internal/util/properties"
)

// providedMark is the prefix of an extra key in the map of static settings, which marks a value as
// coming from a config provider. Such a value is a secret, whatever its option. Keeping the mark in
// the map brings it to all code that shows the settings. It begins with a blank, so it cannot
// collide with an option's name.
const providedMark = " provided "

// MarkSecret records that a static setting is a secret.
func MarkSecret(static map[string]string, name string) { static[providedMark+name] = "" }

func isProvidedMark(name string) bool { return strings.HasPrefix(name, providedMark) }

// RedactedBrokerValue is BrokerValue for printing: it also hides values that came from a config
// provider, because they may be secrets.
func (l *Layers) RedactedBrokerValue(name string) (Value, bool) {
	v, ok := l.BrokerValue(name)
	for i, s := range v.Synonyms {
		if _, provided := l.Static[providedMark+s.Name]; !provided || s.Source != SourceStatic {
			continue
		}
		v.Synonyms[i].Value, v.Synonyms[i].Null = "", true
		if i == 0 {
			v.Value, v.Text, v.Null, v.Option.Sensitive = "", "", true, true
		}
	}
	return v, ok
}

// MayBeSecret reports whether a broker's setting must not leave the cluster. That applies to the
// sensitive options, to a value that looks like a key or credentials, and to every name that
// brokers do not describe, because it may be a plug-in's password or a misspelt one.
func MayBeSecret(name, value string) bool {
	o, known := Lookup(ScopeBroker, name)
	return !known || o.Treatment == SupportHidden || o.IsSecretValue(value) || properties.ContainsSecret(value)
}
