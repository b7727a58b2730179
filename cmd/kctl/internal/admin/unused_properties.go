package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/internal/security/clientauth"
)

// Space-separated lists of the properties that kctl's client honours only as a producer, or only as
// a consumer.
const (
	ProducerProperties = "acks compression.type enable.idempotence linger.ms request.timeout.ms"
	ConsumerProperties = "isolation.level " + fetchProperties
	fetchProperties    = "fetch.min.bytes fetch.max.bytes max.partition.fetch.bytes fetch.max.wait.ms client.rack"
)

// roleProperties lists the producer and consumer properties that each command honours. Other
// commands honour none.
var roleProperties = map[string]string{
	"produce": ProducerProperties, "bench produce": ProducerProperties,
	"consume": ConsumerProperties, "bench consume": ConsumerProperties,
	"bench e2e":        strings.Replace(ProducerProperties, "linger.ms", fetchProperties, 1), // it never lingers
	"bench tail":       ProducerProperties + " " + fetchProperties,
	"share-group work": "fetch.min.bytes fetch.max.bytes client.rack",
}

// flagOfProperty maps a property to the flag that overrides it, or that has the effect which the
// property has in other clients.
var flagOfProperty = map[string]string{
	"acks": "acks", "compression.type": "compression", "enable.idempotence": "idempotent",
	"isolation.level": "isolation", "bootstrap.servers": "bootstrap-server", "default.api.timeout.ms": "timeout",
	"group.id": "group", "auto.offset.reset": "start", "enable.auto.commit": "commit",
	"schema.registry.url": "registry", "partitioner": "partition", "partitioner.class": "partition",
}

// UnusedPropertyWarnings returns a warning for each -X property that has no effect on the command.
// It does not check files and profiles, since those serve many commands. No warning quotes a value,
// which may be a secret.
func UnusedPropertyWarnings(inv cmdline.Invocation) (warnings []string) {
	given := map[string]string{}
	for _, f := range inv.Flags {
		written, value, ok := strings.Cut(strings.TrimSpace(f.Value), "=")
		name := CanonicalPropertyName(written)
		if f.Name != "property" || !ok || !isKnownProperty(name) { // mergeProperties rejects an invalid one
			continue
		}
		if earlier, twice := given[name]; twice && earlier != value {
			warnings = append(warnings, fmt.Sprintf("%s is specified more than once with -X; only the last value is used",
				name))
		}
		given[name] = value
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		if why := whyUnused(inv, name); why != "" {
			warnings = append(warnings, fmt.Sprintf("the property %s has no effect %s", name, why))
		}
	}
	return warnings
}

// whyUnused returns the text that follows "has no effect" in a warning, or "" if the property has
// an effect.
func whyUnused(inv cmdline.Invocation, name string) string {
	command, flag := strings.Join(inv.CommandNames(), " "), flagOfProperty[name]
	among := func(list string) bool { return slices.Contains(strings.Fields(list), name) }
	_, honoured := ClientProperties[name]
	if among(ProducerProperties) || among(ConsumerProperties) {
		honoured = among(roleProperties[command])
	}
	switch {
	case honoured && inv.FlagValue(flag) != "":
		return "with --" + flag
	case honoured, command == "profile add" && (among(ProducerProperties) || among(ConsumerProperties)):
		return ""
	case command == "share-group work" && among("isolation.level auto.offset.reset"):
		return "on kctl share-group work; set share." + name + " on the group instead, with `kctl config set group`"
	case roleProperties[command] != "" && cmdline.FindFlag(inv.LeafCommand().Flags, flag) != nil:
		return "on kctl " + command + "; use --" + flag
	}
	return "on kctl " + command
}

// warnOfUnusedSecurity warns of -X properties for TLS or SASL if the security protocol does not use
// that layer. Unlike UnusedPropertyWarnings it needs the merged properties, because any source may
// set the protocol.
func (l *Client) warnOfUnusedSecurity(given []string) {
	withTLS, withSASL, _ := clientauth.Settings(l.Props.Values).UsesTLSAndSASL() // already validated when the options were built
	for _, pair := range given {
		written, _, _ := strings.Cut(pair, "=")
		name := CanonicalPropertyName(written)
		_, known := ClientProperties[name]
		if known && (!withTLS && strings.Contains(name, "ssl.") || !withSASL && strings.HasPrefix(name, "sasl.")) {
			l.Warn("the property %s has no effect with security.protocol=%s", name, l.Props.protocol())
		}
	}
}
