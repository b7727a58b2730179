package configload

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// configuration is a mounted file and environment variables, together with Kafka's interpretation
// of them.
type configuration struct {
	File string            `json:"file"`
	Env  map[string]string `json:"env"`
	// Oddity is a key of oddities, and Odd the option that is written so.
	Oddity string `json:"oddity,omitempty"`
	Odd    string `json:"odd,omitempty"`

	Values    map[string]string `json:"values"` // see inEffect for the names
	Rejection string            `json:"refusal,omitempty"`
}

// complete adds the variables without which Kafka does not start.
func (c configuration) complete() configuration {
	env := map[string]string{
		"KAFKA_NODE_ID": "1", "KAFKA_PROCESS_ROLES": "broker,controller",
		"KAFKA_LISTENERS":                "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
		"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093", "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
	}
	maps.Copy(env, c.Env)
	c.Env = env
	return c
}

type generator struct {
	*rand.Rand
	configuration
}

func (g *generator) pick(from ...string) string { return from[g.IntN(len(from))] }

// oddities write an option in a way that Karst deliberately reads differently, and return its name.
// Each key is the phrase with which docs/compatibility.md documents that difference.
var oddities = map[string]func(*generator) string{
	"rejects a number with a unit": func(g *generator) string {
		return g.set(g.pick("log.retention.ms", "log.roll.hours"), g.pick("7d", "2h"))
	},
	"rejects a `broker.id` in the file": func(g *generator) string { g.line("broker.id", "2"); return "node.id" },
	"treats an empty variable": func(g *generator) string {
		return g.variable(g.pick("log.cleanup.policy", "num.partitions"), "")
	},
	"ends a variable's value at a line break": func(g *generator) string {
		return g.variable("ssl.key.password", g.pick("one\ntwo", `C:\users`))
	},
	"as ISO 8859-1": func(g *generator) string { return g.set(g.pick("broker.rack", "ssl.key.password"), "zürich") },
	"after a byte order mark": func(g *generator) string {
		g.File = "\ufeffnum.partitions=7\n"
		return "num.partitions"
	},
	"ignores the variables of other images": func(g *generator) string {
		g.Env["KAFKA_CFG_NUM_PARTITIONS"] = "7"
		return "num.partitions"
	},
	"treats quotes, a trailing comment": func(g *generator) string {
		return g.set("broker.rack", g.pick(`"a"`, "a # the first", "${RACK}"))
	},
	"uses throttle rates": func(g *generator) string {
		return g.set("leader.replication.throttled.rate", "5")
	},
	"can use the less safe value": func(g *generator) string {
		if g.IntN(2) == 0 {
			return g.variable("ssl.principal.mapping.rules", `RULE:^CN=(.*)\.shop$/$1/`)
		}
		g.line("log.flush.interval.ms", "9000")
		return g.variable("log.flush.scheduler.interval.ms", "100")
	},
}

// generate returns the configuration for a seed. It has an oddity, or else conflicting names of a
// setting, a text with escapes, variables that are not settings, and the seed's share of all
// options.
func generate(seed int) configuration {
	g := &generator{Rand: rand.New(rand.NewPCG(uint64(seed), 0))}
	g.Env, g.Values = map[string]string{}, map[string]string{}
	if seed%7 == 0 {
		g.Oddity = slices.Sorted(maps.Keys(oddities))[seed/7%len(oddities)]
		g.Odd = oddities[g.Oddity](g)
		g.ask(g.Odd)
		return g.configuration
	}
	contested := g.pick("log.retention.ms", "log.retention.ms", "log.roll.ms", "log.roll.jitter.ms", "log.dir")
	for _, name := range namesOf(contested) {
		for range g.IntN(3) {
			g.set(name, g.conflictingValue(name))
		}
	}
	if g.IntN(2) == 0 {
		g.set(g.pick("ssl.key.password", "ssl.truststore.password", "broker.rack"), g.pick(
			`a\\b`, `a\b`, `a\u00fc`, "a \\\n   b", "a\\\r\nb\n", `a\:b=c`, "a#b", "  a ", `a\tb`, `a\\`, "a\n# b"))
	}
	if g.IntN(3) == 0 {
		g.Env["KAFKA_"+g.pick("LOG_LEVEL", "LOG_FORMAT", "BOOTSTRAP", "MEMORY_LIMIT", "HEAP_OPTS", "HOME")] = "WARN"
	}
	if g.IntN(5) == 0 {
		g.set("num.partitions", "4")
		g.Env["KAFKA_CFG_NUM_PARTITIONS"] = "7"
	}
	options := slices.DeleteFunc(slices.Clone(config.Options(config.ScopeBroker)), func(o config.Option) bool {
		return o.Treatment != config.SupportFull || isOwnOption(o.Name) || o.Default == "" ||
			len(namesOf(o.Name)) > 1 || o.Name == "listeners" || o.Name == protocolMapOption ||
			isThrottleRate(o.Name) || o.Name == "allow.everyone.if.no.acl.found" // which KafkaConfig does not have
	})
	o := options[(seed-seed/7)%len(options)]
	g.set(o.Name, g.anyValue(o))
	return g.configuration
}

func (g *generator) conflictingValue(name string) string {
	switch {
	case strings.HasPrefix(name, "log.dir"):
		return g.pick("/a", "/b", "/c, /d")
	case isRetention(name):
		return g.pick("-1", "-5", "5", "168", "2147483647")
	}
	return g.pick("1", "24", "60000")
}

func (g *generator) anyValue(o config.Option) string {
	n, _ := strconv.ParseInt(o.Default, 10, 64)
	switch o.Type {
	case config.TypeBoolean:
		return g.pick("true", "false", "TRUE", "False ", "yes")
	case config.TypeShort, config.TypeInt, config.TypeLong:
		return g.pick(fmt.Sprint(n), fmt.Sprint(n+1), fmt.Sprint(n-1), fmt.Sprintf("%+012d ", n), fmt.Sprint(n/2),
			g.pick("0", "-1"), g.pick("1.0", "1e3", "0x10", "1_000", "5 # five", "99999999999999999999"))
	case config.TypeDouble:
		return g.pick("0.25", ".5", "5e-1", "0,5")
	}
	return g.pick(o.Default, o.Default+" ", strings.ReplaceAll(o.Default, ",", " ,\\\n  "))
}

func (g *generator) set(name, value string) string {
	if g.IntN(2) == 0 {
		return g.variable(name, value)
	}
	return g.line(name, value)
}

func (g *generator) variable(name, value string) string {
	g.Env[variableOf(name)] = value
	return g.ask(name)
}

func (g *generator) line(name, value string) string {
	g.File += g.pick("", "", "  ", "# a comment \\\n", "\n") + name + g.pick("=", "=", " = ", ":", " ") + value +
		g.pick("\n", "\r\n")
	return g.ask(name)
}

// ask adds an option to the values that are compared, and the defaults of topics that it gives.
func (g *generator) ask(name string) string {
	if o, _ := config.Lookup(config.ScopeBroker, name); len(o.Synonyms) == 0 {
		g.Values[namesOf(name)[0]] = ""
	}
	for _, o := range config.Options(config.ScopeTopic) {
		if slices.Contains(o.Synonyms, name) {
			g.Values["topic "+o.Name] = ""
		}
	}
	return name
}
