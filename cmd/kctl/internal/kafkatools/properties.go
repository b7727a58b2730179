package kafkatools

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/recordio"
)

// properties are the KEY=VALUE settings of a client, a reader or a formatter. The code that uses a
// property removes it from the map, so that the remaining ones can be reported as having no effect.
type properties map[string]string

func (p properties) take(name, otherwise string) string {
	value, given := p[name]
	if !given {
		return otherwise
	}
	delete(p, name)
	return value
}

// takeSwitch removes and returns a boolean property. Like Kafka, it treats everything except "true"
// as false. If a value such as "yes" leaves the switch at its default of false, the property stays
// in the map, so that it is reported as having no effect.
func (p properties) takeSwitch(name string, otherwise bool) bool {
	value := p.take(name, strconv.FormatBool(otherwise))
	word := strings.ToLower(strings.TrimSpace(value))
	if !otherwise && word != "true" && word != "false" {
		p[name] = value
	}
	return word == "true"
}

func (a *toolCall) warnOfUnusedProperties(p properties) {
	for _, name := range slices.Sorted(maps.Keys(p)) {
		a.s.Warn("the property %s has no effect in this %s", name, a.tool.name)
	}
}

// readProperties merges KEY=VALUE options over a file, if one is named.
func (a *toolCall) readProperties(file string, options ...string) (p properties, err error) {
	p = properties{}
	if file != "" {
		if p, err = a.s.ReadProperties(file); err != nil {
			return nil, err
		}
	}
	given := properties{}
	for _, option := range options {
		for _, pair := range a.values[option] {
			if key, value, ok := strings.Cut(pair, "="); ok {
				a.put(given, option, key, value)
			} else if pair != "" {
				return nil, exit.Usagef("--%s %s: expected KEY=VALUE", option, pair)
			}
		}
	}
	maps.Copy(p, given)
	return p, nil
}

// put stores a KEY=VALUE pair from an option, and warns if that overrides an earlier value.
func (a *toolCall) put(p properties, option, key, value string) {
	if earlier, twice := p[key]; twice && earlier != value {
		a.s.Warn("--%s sets %s more than once; only the last value is used", option, key)
	}
	p[key] = value
}

// clientProperties merges the client properties from the file, the command line and the tool's
// options, in order of increasing precedence. It passes those that kctl's client supports on to the
// connection. It returns the others, including those listed in the parameter unused.
func (a *toolCall) clientProperties(unused nameList, ofOptions properties) (properties, error) {
	all, errFile := admin.ReadClientConfigFile(a.s, cmp.Or(a.clientFile(), a.s.Getenv("KCTL_COMMAND_CONFIG")))
	given, err := a.readProperties("", "producer-property", "consumer-property", "producer-props", "command-property")
	if err := cmp.Or(errFile, err); err != nil {
		return nil, err
	}
	maps.DeleteFunc(all, func(name, _ string) bool { // ReadClientConfigFile has already reported or used these
		return !admin.IsClientProperty(name) || strings.HasPrefix(name, "config.providers")
	})
	honoured := func(name, _ string) bool {
		_, known := admin.ClientProperties[name]
		return known && !unused.has(name)
	}
	maps.DeleteFunc(ofOptions, func(_, value string) bool { return value == "" })
	for name, value := range ofOptions {
		if other, ok := given[name]; ok && other != value {
			a.s.Warn("the property %s=%s has no effect, because a command-line option sets it to %s", name, other, value)
		}
	}
	for _, layer := range []properties{given, ofOptions} {
		for _, written := range slices.Sorted(maps.Keys(layer)) {
			name, value := admin.CanonicalPropertyName(written), layer[written]
			all[name] = value
			if honoured(name, value) {
				a.setFlag("property", name+"="+value)
			}
		}
	}
	a.setDefault("bootstrap-server", cmp.Or(a.value("broker-list"), all["bootstrap.servers"]))
	maps.DeleteFunc(all, honoured)
	return all, nil
}

// producer opens the producer of `kctl produce` for --topic, with the defaults of Kafka's tools.
func (a *toolCall) producer(rest properties, opts ...kgo.Opt) (*recordio.Producer, error) {
	timeout, err := deliveryTimeout(rest)
	if err != nil {
		return nil, err
	}
	delete(rest, "delivery.timeout.ms")
	a.setFlag("timeout", fmt.Sprint(timeout.Milliseconds(), "ms"))
	if size, _ := strconv.Atoi(rest["max.request.size"]); size >= 1<<20 {
		delete(rest, "max.request.size") // it raises a limit that this producer leaves to the broker
	}
	a.warnOfUnusedProperties(rest)
	c, err := a.context()
	if err != nil {
		return nil, err
	}
	opts = append(opts, kgo.AllowAutoTopicCreation(), kgo.UnknownTopicRetries(10))
	return recordio.NewProducer(a.s, c, a.value("topic"), opts...)
}

func deliveryTimeout(p properties) (time.Duration, error) {
	const name = "delivery.timeout.ms"
	timeout, err := admin.ParseTimeout(name, cmp.Or(p[name], "2m"), admin.MaxTimeout) // librdkafka's 0 is no limit
	return max(timeout, time.Second), err
}

// className returns the name of a Java class without its package, if it is one of Kafka's own.
func className(class string) string {
	if class = strings.TrimSpace(class); !strings.HasPrefix(strings.TrimPrefix(class, "org.apache."), "kafka.") {
		return class
	}
	return class[strings.LastIndexAny(class, ".$")+1:]
}

func (a *toolCall) warnOfClass(setting, class string) {
	a.s.Warn("%s %s has no effect, because kctl cannot run Java classes", setting, class)
}
