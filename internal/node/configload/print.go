package configload

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// Print writes the effective configuration as a properties file. Given and derived settings come
// first, each with its source. The defaults follow as comments, since setting some of them would
// change their meaning. Secrets are masked.
func (l *LoadedConfig) Print(w io.Writer) error {
	var set, defaults strings.Builder
	resolved := l.resolvedLocations()
	layers := config.Layers{Static: l.Static}
	for _, v := range layers.DescribeBroker() {
		name := v.Option.Name
		value, isResolved := resolved[name]
		if !isResolved {
			value = v.Value
		}
		if shown, _ := layers.RedactedBrokerValue(name); shown.Option.Sensitive && shown.Null {
			value = hidden
		} else if v.Source == config.SourceStatic || isResolved {
			value = l.maskSecrets(value) // it may derive from a secret
		}
		switch {
		case isResolved || v.Source == config.SourceStatic:
			fmt.Fprintf(&set, "# %s\n%s=%s\n", cmp.Or(l.Sources[name], "default"), name, escapeValue(value))
		case !v.Null && v.Option.Treatment == config.SupportFull &&
			!slices.ContainsFunc(namesOf(name), func(other string) bool { return l.Sources[other] != "" }):
			fmt.Fprintf(&defaults, "#%s=%s\n", name, cmp.Or(adaptiveDefaults[name], escapeValue(value)))
		}
	}
	_, err := io.WriteString(w, set.String()+"\n# Defaults\n"+defaults.String())
	return err
}

// adaptiveDefaults describe the options that do not behave like Kafka's default value while they are not set.
var adaptiveDefaults = map[string]string{
	"default.replication.factor":              "(the number of brokers, at most 3)",
	"offsets.topic.replication.factor":        "(the number of brokers, at most 3)",
	"min.insync.replicas":                     "(2 with 3 or more replicas, else 1)",
	"leader.imbalance.check.interval.seconds": "5",
}

// resolvedLocations returns the addresses and directories that the broker will use, by option.
func (l *LoadedConfig) resolvedLocations() map[string]string {
	b := l.Broker
	out := map[string]string{
		"listeners": joinListeners(b.Listeners), "advertised.listeners": joinListeners(b.Advertised),
		"karst.http.addr": b.HTTPAddr, "karst.data": b.Data, "log.dirs": strings.Join(b.LogDirs, ","),
	}
	if b.UsesHTTPS() {
		out["karst.http.addr"] = "https://" + b.HTTPAddr
	}
	if b.Cluster.Enabled {
		out["karst.cluster.addr"], out["karst.gossip.addr"] = b.Cluster.ClusterAddr, b.Cluster.GossipAddr
	}
	if l.Static["karst.cluster.id"] != "" {
		out["karst.cluster.id"] = b.ClusterID
	}
	return out
}

func (l *LoadedConfig) maskSecrets(value string) string {
	if l.redact == nil {
		return value
	}
	return l.redact(value)
}

func joinListeners(list []config.Listener) string {
	var out []string
	for _, l := range list {
		out = append(out, l.String())
	}
	return strings.Join(out, ",")
}

// escapeValue writes a value so that properties.Parse reads it back.
func escapeValue(v string) string {
	var b []byte
	for i := range len(v) {
		switch c := v[i]; {
		case c == '\\':
			b = append(b, `\\`...)
		case c == '\n':
			b = append(b, `\n`...)
		case c == '\r':
			b = append(b, `\r`...)
		case c == '\t':
			b = append(b, `\t`...)
		case c == '\f':
			b = append(b, `\f`...)
		case c == ' ' && i == 0:
			b = append(b, `\ `...)
		default:
			b = append(b, c)
		}
	}
	return string(b)
}
