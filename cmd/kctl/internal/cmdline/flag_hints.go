package cmdline

import (
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/util/lazyregexp"
	"github.com/karstlog/karst/internal/util/spelling"
)

// RedundantFlagHintPrefix begins the hint for a flag that requests what the command does by
// default.
const RedundantFlagHintPrefix = "omit it, because "

const shownByDefault = RedundantFlagHintPrefix + "the output includes this by default"

// ForeignFlagHints lists flags of rpk, kcat and Kafka's tools, and what to use instead in kctl. The
// first row that applies is used.
//
// Foreign is a space-separated list of the other tools' flag names. Suggestion is a flag, another
// command, or RedundantFlagHintPrefix followed by the reason. A row applies to the command in
// Command or, if that is empty, to every command that has the suggested flag.
var ForeignFlagHints = []struct{ Command, Foreign, Suggestion string }{
	{"topic list", "i", "--internal"},
	{"topic list", "d detailed", "partition list"},
	{"topic list", "t", "topic describe TOPIC"},
	{"topic create", "d", "--dry-run"},
	{"topic describe", "a print-all", "--partitions --configs"},
	{"topic describe", "p print-partitions stable", "--partitions"},
	{"topic describe", "c print-configs", "--configs"},
	{"topic describe", "s print-summary", shownByDefault},
	{"topic alter", "s", "--config"},
	{"topic alter", "d", "--unset"},
	{"topic add-partitions", "n num", "--to NEW_TOTAL"},
	{"topic trim", "p partitions", "--before-offset P:OFFSET,P:OFFSET"},
	{"produce", "K f format key-separator reader-property", `--parse '%k:%v\n'`},
	{"produce", "D", `--parse '%v;'`},
	{"produce", "output-format", "--print"},
	{"produce", "schema-id", "--value-schema"},
	{"produce", "schema-key-id", "--key-schema"},
	{"produce", "schema-type", "--message"},
	{"produce", "schema-key-type", "--key-message"},
	{"produce", "l", "--file"},
	{"produce", "Z", "--tombstone"},
	{"produce", "q", RedundantFlagHintPrefix + "the summary is written to stderr, not to stdout"},
	{"produce", "P", RedundantFlagHintPrefix + "this command always produces"},
	{"consume", "q", RedundantFlagHintPrefix + "only the records are written to stdout"},
	{"consume", "u", RedundantFlagHintPrefix + "records are printed as soon as they are fetched"},
	{"consume", "C", RedundantFlagHintPrefix + "this command always consumes"},
	{"consume", "offset", "--start"},
	{"consume", "e", "--exit"},
	{"consume", "G", "--group"},
	{"consume", "K D formatter formatter-property", `--format '%k:%v\n'`},
	{"consume", "O", `--format '%o:%v\n'`},
	{"consume", "pretty-print", "--output json"},
	{"consume", "use-schema-registry", "--decode"},
	{"consume", "rack", "--property client.rack=RACK"},
	{"consume", "fetch-max-bytes", "--property fetch.max.bytes=SIZE"},
	{"consume", "fetch-max-partition-bytes", "--property max.partition.fetch.bytes=SIZE"},
	{"consume", "fetch-max-wait", "--property fetch.max.wait.ms=DURATION"},
	{"group list", "s states", "--state"},
	{"group describe", "s print-summary c print-commits t print-lag-per-topic offsets", shownByDefault},
	{"group describe", "i instance-ID", "--members"},
	{"group delete-offsets", "t", "--topic"},
	{"cluster status", "t print-topics", "topic list"},
	{"cluster status", "i print-internal-topics", "topic list --internal"},
	{"cluster status", "d print-detailed-topics", "partition list"},
	{"cluster status", "c print-cluster print-brokers", shownByDefault},
	{"cluster status", "detailed", "--output wide"},
	{"cluster health", "w watch e exit-when-healthy", "--wait"},
	{"partition list", "a all", "--internal"},
	{"partition reassign", "p partition", "partition reassign TOPIC:P --to B,B"},
	{"txn producers", "partitions", "--partition"},
	{"quota set", "add name", "quota set --client-id NAME QUOTA=LIMIT"},

	{"", "brokers broker-list bootstrap-servers zookeeper", "--bootstrap-server"},
	{"", "json J", "--output json"},
	{"", "format", "--output"},
	{"", "offset", "--before-offset"},
	{"", "max-messages count c", "--num"},
	{"", "isolation-level", "--isolation"},
	{"", "read-committed", "--isolation read_committed"},
	{"", "include whitelist r", "--regex REGEX"},
	{"", "compression-codec", "--compression"},
	{"", "request-required-acks", "--acks"},
	{"", "allow-auto-topic-creation", "--auto-create"},
	{"", "replicas", "--replication-factor"},
	{"", "replica-assignment", "--assignments"},
	{"", "topic-config add-config set", "--config"},
	{"", "delete-config delete", "--unset"},
	{"", "topics", "--topic TOPIC --topic TOPIC"},
	{"", "to-earliest", "--to start"},
	{"", "to-latest", "--to end"},
	{"", "to-current", "--to current"},
	{"", "to-offset", "--to OFFSET"},
	{"", "to-datetime by-duration", "--to TIME"},
	{"", "to-group", "--to group:OTHER"},
	{"", "to-file", "--to file:FILE"},
	{"", "shift-by", "--to +N"},
	{"", "execute no-confirm", "--yes"},
	{"", "allow-principal", "--allow"},
	{"", "deny-principal", "--deny"},
	{"", "allow-host deny-host", "--host"},
	{"", "operation", "--op"},
	{"", "transactional-id", "--txn-id"},
	{"", "resource-pattern-type", "--prefix"},
	{"", "m delivery-timeout", "--timeout DURATION"},
	{"", "ignore-profile", "--profile -"},
	{"", "producer-property consumer-property command-property config-opt", "--property"},
	{"", "producer.config consumer.config F", "--command-config"},
}

// ForeignFlagValueHints lists values that rpk and kcat accept for a flag whose name kctl also has,
// and what to use instead. Command and Suggestion are as in ForeignFlagHints. The errors never
// repeat the value, which may be a password.
var ForeignFlagValueHints = []struct {
	Command, Flag       string
	Foreign             func() *regexp.Regexp
	Problem, Suggestion string
}{
	{"consume", "output", lazyregexp.New(`^:end$`), notAnOffset, "--exit"},
	{"consume", "output", lazyregexp.New(`^(e@|@?:|\d+:\d|@.*:(end|-.*)$)`), notAnOffset, "--start POS --end POS"},
	{"consume", "output", lazyregexp.New(`^((beginning|start|end|stored|oldest|newest)$|s?@|[-+]?\d)`), notAnOffset, "--start POS"},
	{"consume", "format", lazyregexp.New(`^json$`), "-f sets a format string, not an output format", "--output json"},
	{"consume", "end", lazyregexp.New(`^-[-A-Za-z]`), "flag -e requires a value", "--exit"},
	{"consume", "start", lazyregexp.New(`^(avro$|key=|value=)`), "-s sets the start position, not a deserializer", "--decode"},
	{"produce", "output", lazyregexp.New(`^[^=]*%`), "-o sets the output format of the summary, not a format string " +
		"for each record", "--print"},
	{"topic trim", "output", lazyregexp.New(`^@`), notAnOffset, "--before TIME"},
	{"topic trim", "output", lazyregexp.New(`^(\d|end$)`), notAnOffset, "--before-offset"},
	{
		"cluster health", "brokers", lazyregexp.New(`[:.]|^[A-Za-z]`),
		"--brokers is a count, not an address", "--bootstrap-server",
	},

	{"", "property", lazyregexp.New(`^brokers=`), rpkOption, "--bootstrap-server HOST:PORT"},
	{"", "property", lazyregexp.New(`^user=`), rpkOption, "--property sasl.username=NAME"},
	{"", "property", lazyregexp.New(`^pass=`), rpkOption, "--property sasl.password=@FILE"},
	{"", "property", lazyregexp.New(`^tls\.enabled=`), rpkOption, "--property security.protocol=SSL"},
	{"", "property", lazyregexp.New(`^tls\.ca=`), rpkOption, "--property ssl.ca.location=FILE"},
	{"", "property", lazyregexp.New(`^tls\.cert=`), rpkOption, "--property ssl.certificate.location=FILE"},
	{"", "property", lazyregexp.New(`^tls\.key=`), rpkOption, "--property ssl.key.location=FILE"},
	{"", "property", lazyregexp.New(`^tls\.insecure_skip`), rpkOption, "--property enable.ssl.certificate.verification=false"},
	{"", "property", lazyregexp.New(`^registry\.hosts=`), rpkOption, "--registry URL"},
}

const (
	notAnOffset = "-o sets the output format, not an offset"
	rpkOption   = "-X sets Kafka client properties, not rpk options"
)

// hintApplies reports whether a hint applies to this command. If the command is not known yet,
// every hint that is not limited to one command applies.
func (inv Invocation) hintApplies(in, own string) bool {
	if in != "" {
		return in == strings.Join(inv.CommandNames(), " ")
	}
	name, _, _ := strings.Cut(own[len("--"):], " ")
	return !inv.hasVerb() || FindFlag(inv.LeafCommand().Flags, name) != nil
}

func (inv Invocation) hasVerb() bool {
	return inv.LeafCommand() != nil && len(inv.LeafCommand().Subcommands) == 0
}

// flagHint returns a hint for a flag of another tool, to append to an error, or "".
func (inv Invocation) flagHint(name string) string {
	for _, g := range ForeignFlagHints {
		if slices.Contains(strings.Fields(g.Foreign), name) && inv.hintApplies(g.Command, g.Suggestion) {
			return hintFor(g.Suggestion)
		}
	}
	return ""
}

func hintFor(own string) string {
	switch {
	case strings.HasPrefix(own, RedundantFlagHintPrefix):
		return "; " + own
	case own[0] == '-':
		return "; did you mean " + own + "?"
	}
	return "; did you mean " + alternatives(own) + "?"
}

// checkForeignValues rejects the values that are listed in ForeignFlagValueHints.
func (inv Invocation) checkForeignValues() error {
	for _, f := range inv.Flags {
		for _, g := range ForeignFlagValueHints {
			if g.Flag == f.Name && inv.hintApplies(g.Command, g.Suggestion) && g.Foreign().MatchString(f.Value) {
				return exit.Usagef("%s%s", g.Problem, hintFor(g.Suggestion))
			}
		}
	}
	return nil
}

func unknownFlag(inv Invocation, word string) error {
	leaf, name := inv.LeafCommand(), strings.TrimLeft(word, "-")
	if !inv.hasVerb() {
		err := &exit.Error{Status: exit.Usage, Text: "unknown flag " + word}
		switch {
		case CommandSuggestions[word] != nil:
			err.Advice = alternatives(CommandSuggestions[word]...)
		case leaf != nil && findCommand(leaf.Subcommands, name) != nil:
			err.Text += "; did you mean " + leaf.Name + " " + name + "?"
		default:
			err.Text += inv.flagHint(name)
		}
		return err
	}
	hint := inv.flagHint(name)
	if hint == "" && word[1] != '-' { // with its value, as in -K:
		hint = inv.flagHint(word[1:2])
	}
	argument := map[string]string{"t": "TOPIC", "topic": "TOPIC", "topics": "TOPIC", "g": "GROUP", "group": "GROUP"}[name]
	if argument != "" && strings.Contains(leaf.ArgsUsage, argument) {
		hint = "; pass the " + argument + " as an argument, without a flag"
	}
	if hint == "" {
		hint = exit.DidYouMean("--"+name, similarFlags(leaf, name))
	}
	return exit.Usagef("unknown flag %s for %s%s", word, leaf.Name, hint)
}

// similarFlags lists the flags of which name may be a prefix or a misspelling.
func similarFlags(leaf *cli.Command, name string) (similar []string) {
	maxTypos := min(2, len(name)/3)
	sortedChars := func(s string) string { return string(slices.Sorted(slices.Values([]byte(s)))) }
	for _, f := range leaf.Flags {
		for _, own := range f.Names() {
			if len(own) > 1 && len(name) > 1 && (strings.HasPrefix(own, name) || sortedChars(own) == sortedChars(name) ||
				spelling.EditDistance(name, own, maxTypos+1) <= maxTypos) {
				similar = append(similar, "--"+own)
			}
		}
	}
	return similar
}
