package config

import "strings"

// A static value that came from a config provider is a secret, whatever its option. The mark stands
// among the static settings, so it reaches every part that describes them. No option can have its
// name, which begins with a blank.
const providedMark = " provided "

// MarkProvided records that a static setting is a secret.
func MarkProvided(static map[string]string, name string) { static[providedMark+name] = "" }

func isProvidedMark(name string) bool { return strings.HasPrefix(name, providedMark) }

// ShownBrokerValue is BrokerValue for printing: it also leaves out what came from a config
// provider.
func (l *Layers) ShownBrokerValue(name string) (Value, bool) {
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
