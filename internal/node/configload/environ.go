package configload

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// setting is a name and a value, not yet interpreted.
type setting struct {
	name, value string
	source      string // "flag", "--set", "KAFKA_NODE_ID", "server.properties:12"
	rawText     string // the value as written in a file, with its escapes; empty for other sources
	derived     bool   // not given by the operator
	secret      bool   // the value is a secret, whatever the option; see secrets.go
	masked      bool   // name stands for lines of a file that may be part of a secret
	layer       layer
	fromFile    bool // the value is the content of a file that a _FILE variable names
	afterBOM    bool // a byte order mark precedes the name
	// ignorable indicates that Kafka does not read the source in this way. If the value is
	// rejected, startup continues without it.
	ignorable bool
}

const flagSource, setSource = "flag", "--set"

// environment holds the settings found in environment variables.
type environment struct {
	karst, kafka []setting // sorted by variable name
	ignored      int       // counts the KAFKA_ variables that are not settings, such as KAFKA_HEAP_OPTS
	warnings     []Warning // about ignored variables
	// empty has the variables without a value, by their options. They override no other source.
	empty map[string]string
}

// readEnviron finds the settings among the variables: KARST_<NAME> for every option and, so that a compose file made for
// Kafka only needs a different image, KAFKA_<NAME> (Apache, Confluent), KAFKA_CFG_<NAME> (Bitnami) and CLUSTER_ID. A
// variable that ends in _FILE names a file with the value, for secrets. Empty variables count as not set.
func readEnviron(environ []string, readFile func(string) ([]byte, error)) (environment, error) {
	env := environment{empty: map[string]string{}}
	for _, kv := range slices.Sorted(slices.Values(environ)) {
		name, value, _ := strings.Cut(kv, "=")
		if isReservedVariable(name) || strings.HasSuffix(name, "_PORT") && fromOrchestrator(name, value) {
			continue
		}
		s, known, err := variable(name, value, readFile)
		s.ignorable = mayBeForAnotherProgram(name, s.name)
		if s.ignorable && (s.name == config.NotifyURLKey || s.name == config.HeartbeatURLKey) {
			err = fmt.Errorf("this URL may be intended for another program; to use it for Karst, set %s",
				ownVariableOf(s.name))
		} else if s.ignorable && config.IsTopicPolicy(s.name) {
			err = fmt.Errorf("it may be intended for another program; to use it for Karst, set %s", ownVariableOf(s.name))
		}
		switch {
		case err != nil && s.ignorable:
			text := "this environment variable is ignored: " + err.Error()
			env.warnings = append(env.warnings, Warning{Names: []string{name}, Text: text})
		case err != nil:
			return env, err
		case value == "":
			env.empty[s.name] = name
		case strings.HasPrefix(name, "KARST_") && (known || !fromOrchestrator(name, value)):
			env.karst = append(env.karst, s)
		case known:
			env.kafka = append(env.kafka, s)
		case strings.HasPrefix(name, "KAFKA_"):
			env.ignored++
			if !imageVariables().MatchString(name) && !fromOrchestrator(name, value) {
				env.warnings = append(env.warnings, unknownVariable(name, s.name))
			}
		}
	}
	slices.SortStableFunc(env.kafka, func(a, b setting) int { // an image-specific prefix has lower precedence
		return strings.Compare(rank(b.source), rank(a.source))
	})
	return env, nil
}

// imageVariables matches the variables that Kafka's images and scripts use internally. The loader
// reads some by name, and the others concern Java or authentication between brokers.
var imageVariables = lazyregexp.New(`^KAFKA_((\w+_)?OPTS|JMX_\w+|TOOLS_LOG4J_\w+|VERSION|HOME|DEBUG|` +
	`ENABLE_KRAFT|SKIP_KRAFT_STORAGE_INIT|CONF_FILE|(INTER_BROKER|CONTROLLER)_(USER|PASSWORD)(_FILE)?|` +
	`TLS_(TYPE|TRUSTSTORE_FILE|(\w+_)?CLIENT_AUTH)|CERTIFICATE_PASSWORD(_FILE)?|` +
	`SSL_((KEY|TRUST)STORE_(FILENAME|CREDENTIALS)|KEY_CREDENTIALS)|CREATE_TOPICS_SEPARATOR|` +
	`(NODE_ID|BROKER_ID|BROKER_RACK|CONTROLLER_QUORUM_VOTERS)_COMMAND)$`)

// unknownVariable returns the warning for an unknown KAFKA_ variable, like that for the line that
// an image would write for it. The variable gets no ClassifiedSetting, because it may be meant for
// another program, and so must not fail startup even with --strict-config.
func unknownVariable(name, option string) Warning {
	near := config.SuggestOptionName(config.ScopeBroker, option)
	if near != "" {
		near = variableOf(near)
	}
	if strings.HasPrefix(name, "KAFKA_CFG_") {
		near = strings.Replace(near, "KAFKA_", "KAFKA_CFG_", 1)
	}
	return Warning{Names: []string{name}, Text: unknownOption + didYouMean(near)}
}

// mayBeForAnotherProgram reports whether a KAFKA_ variable maps to one of Karst's own options, but
// may be meant for another program, as KAFKA_LOG_LEVEL is. Security options do not count, because a
// broker that started without them would be unprotected.
func mayBeForAnotherProgram(variable, option string) bool {
	return strings.HasPrefix(variable, "KAFKA_") && !strings.Contains(variable, "_KARST_") &&
		isOwnOption(option) && !isSecurity(option) &&
		option != "karst.create.topics" && option != "karst.cluster.id" // Kafka's images have these
}

// isOwnOption reports whether an option exists only in Karst and not in Kafka. The mirror options
// are from KIP-1279.
func isOwnOption(name string) bool {
	return strings.HasPrefix(name, "karst.") || strings.HasPrefix(name, "mirror.")
}

func rank(variable string) string {
	switch {
	case strings.HasPrefix(variable, "KAFKA_CFG_"), strings.HasPrefix(variable, "KAFKA_KRAFT_"):
		return "1"
	}
	return "0"
}

// isReservedVariable reports whether a variable is not a broker setting: it belongs to Karst's own
// tests and images, or to an application's admin client. The latter must not become
// karst.admin.user.
func isReservedVariable(name string) bool {
	return strings.HasPrefix(name, "KARST_TEST_") || name == imageVariable ||
		strings.HasPrefix(name, "KAFKA_ADMIN_")
}

var serviceLink = lazyregexp.New(`_SERVICE_(HOST$|PORT($|_))|_PORT_\d+_(TCP|UDP)`)

// fromOrchestrator reports whether Kubernetes or Docker has generated a variable for a service
// whose name happens to begin with karst or kafka: KARST_SERVICE_HOST, KAFKA_UI_PORT_80_TCP_ADDR.
func fromOrchestrator(name, value string) bool {
	return strings.HasPrefix(name, "KARST_SERVICE_") || strings.HasPrefix(name, "KARST_PORT") ||
		strings.HasPrefix(value, "tcp://") || strings.HasPrefix(value, "udp://") || serviceLink().MatchString(name)
}

// variable turns one environment variable into a setting. known reports whether the variable names
// an option, or a setting of an older Kafka.
func variable(name, value string, readFile func(string) ([]byte, error)) (s setting, known bool, err error) {
	if name == "CLUSTER_ID" {
		return setting{name: "karst.cluster.id", value: value, source: name}, true, nil
	}
	rest, ok := strings.CutPrefix(name, "KARST_")
	if !ok {
		if rest, ok = strings.CutPrefix(name, "KAFKA_"); !ok {
			return s, false, nil
		}
		rest = strings.Replace(strings.TrimPrefix(rest, "CFG_"), "KRAFT_CLUSTER_ID", "CLUSTER_ID", 1)
	}
	if option, ok := optionOf(rest); ok {
		return setting{name: option, value: value, source: name}, true, nil
	}
	if base, ok := strings.CutSuffix(rest, "_FILE"); ok {
		if option, ok := optionOf(base); ok && value == "" {
			return setting{name: option, source: name}, true, nil
		} else if ok {
			b, err := readFile(value)
			if failure, ok := errors.AsType[*fs.PathError](err); ok && !looksLikePath(value) {
				err = failure.Err // the variable may hold the secret itself
			}
			if err != nil {
				return setting{name: option}, false, fmt.Errorf("cannot read the file specified by %s: %w", name, err)
			}
			return setting{name: option, value: valueOfFile(option, b), source: name, fromFile: true}, true, nil
		}
	}
	return setting{name: spellAsOption(rest, apacheSpelling), value: value, source: name}, false, nil
}

// OptionOfVariable returns the option that an environment variable sets, or "" if there is none.
// fromFile indicates that the variable names a file with the value.
func OptionOfVariable(name string) (option string, fromFile bool) {
	s, known, _ := variable(name, "-", func(string) ([]byte, error) { return nil, nil }) // only reading fails
	if !known || isReservedVariable(name) {
		return "", false
	}
	return s.name, s.fromFile
}

func looksLikePath(value string) bool {
	return strings.HasPrefix(strings.TrimLeft(value, ".~"), "/") && !strings.ContainsAny(value, "+=\n")
}

// optionOf finds the option for a variable name without its prefix. KARST_DATA may stand for KARST_KARST_DATA.
func optionOf(rest string) (string, bool) {
	for _, sp := range []*strings.Replacer{apacheSpelling, confluentSpelling} {
		name := spellAsOption(rest, sp)
		for _, n := range []string{name, "karst." + name} {
			if _, ok := config.Lookup(config.ScopeBroker, n); ok {
				return n, true
			}
			if _, ok := retiredReason(n); ok {
				return n, true
			}
		}
	}
	return "", false
}

// Kafka's container images all write a dot in a setting's name as one underscore, and differ in the
// other characters.
var (
	apacheSpelling    = strings.NewReplacer("___", "-", "__", "_", "_", ".")
	confluentSpelling = strings.NewReplacer("___", "_", "__", "-", "_", ".")
)

func spellAsOption(rest string, r *strings.Replacer) string { return strings.ToLower(r.Replace(rest)) }

// variableOf is the usual environment variable for an option.
func variableOf(option string) string {
	if !strings.HasPrefix(option, "karst.") {
		option = "kafka." + option
	}
	return strings.ToUpper(strings.NewReplacer(".", "_", "_", "__", "-", "___").Replace(option))
}

// ownVariableOf is the KARST_ variable for an option.
func ownVariableOf(option string) string {
	return variableOf("karst." + strings.TrimPrefix(option, "karst."))
}
