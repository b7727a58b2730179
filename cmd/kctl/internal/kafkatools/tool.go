// Package kafkatools implements Apache Kafka's command-line tools with their flags, output and exit
// statuses.
//
// [FindTool] looks up a [Tool] by name. [Tool.Execute] parses the arguments in the syntax of
// Kafka's tools, checks the options against the tool's grammar (option_grammars.go), and runs the
// tool with the same client and operations as kctl's own commands. A differential test compares the
// results with recordings of the original tools.
package kafkatools

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/ops/operr"
)

// A Tool is kctl's implementation of one of Apache Kafka's command-line tools. It has the
// original's name, flags, output and exit status, so that runbooks work unchanged. It runs as kctl
// kafka-topics --bootstrap-server ..., or through a link to kctl that is named kafka-topics.sh.
type Tool struct {
	name        string
	usage       string
	about       string // replaces the standard description in the help
	errorPrefix string // the prefix of the error line that the tool prints to stdout
	options     []toolOption
	short       map[string]string // maps single-dash options to their long names
	operands    bool              // takes words that are not options: subcommands, files
	raw         bool              // every word is an operand, options included
	examples    []string
	run         func(*toolCall) error
}

type toolOption struct {
	name string
	kind optionKind
	doc  string
}

type optionKind int8

const (
	switchOption      optionKind = iota // no value
	valueOption                         // one value; if the option is repeated, all values are kept
	optionalOption                      // a value, unless the next word is a flag
	listOption                          // values up to the next flag
	unsupportedOption                   // exists only in Kafka's tool; doc gives the reason
)

// allTools returns all supported tools.
func allTools(s *ui.Session) []Tool {
	return []Tool{
		topicsTool(s), configsTool(s), consumerGroupsTool(), consoleProducerTool(s), consoleConsumerTool(s),
		getOffsetsTool(s), deleteRecordsTool(s), logDirsTool(s), reassignTool(s), leaderElectionTool(s),
		shareGroupsTool(), streamsGroupsTool(), mirrorsTool(),
		serverStartTool(), serverStopTool(), kafkaStorageTool(), aclsTool(), tokensTool(),
		apiVersionsTool(), clusterTool(), quorumTool(), featuresTool(), transactionsTool(), listGroupsTool(), streamsResetTool(),
		dumpLogTool(), producerPerfTool(), consumerPerfTool(), latencyTool(), runClassTool(), toolListTool(s),
	}
}

// toolListTool returns the tool that lists the names of all other Kafka tools, for scripts that
// create links to kctl under those names.
func toolListTool(s *ui.Session) Tool {
	return Tool{
		name: "kafka-tools", usage: "list the Kafka command-line tools that kctl can run as",
		about: "When kctl is invoked through a link with one of these names, with or without .sh, it runs as that " +
			"tool. Tools that Karst does not support, such as kafka-jmx, print the reason and exit with 1.",
		examples: []string{"kctl kafka-tools", "kctl kafka-tools | grep console"},
		run: func(a *toolCall) error {
			for _, tool := range allTools(s) {
				if tool.name != a.tool.name {
					a.print("%s", tool.name)
				}
			}
			a.print("%s", strings.Join(slices.Sorted(maps.Keys(unsupportedTools)), "\n"))
			return nil
		},
	}
}

// commonOptions returns a tool's own options together with those that every tool has.
func commonOptions(own ...toolOption) []toolOption {
	return append(own,
		toolOption{"bootstrap-server", valueOption, "comma-separated `HOST:PORT` list of brokers"},
		toolOption{"command-config", valueOption, "client properties `FILE`"},
		toolOption{"version", switchOption, "print the version"},
	)
}

// Commands wraps the tools for help, completion and the reference. The tools parse their own arguments, so they are dispatched before
// normal parsing.
func Commands(s *ui.Session) []*cli.Command {
	var out []*cli.Command
	for _, a := range allTools(s) {
		about := cmp.Or(a.about, "Compatible with the Apache Kafka tool of the same name. You can also run it "+
			"through a link named "+a.name+" or "+a.name+".sh.")
		c := &cli.Command{
			Name: a.name, Usage: a.usage, Description: cmdline.BuildDescription(about, a.examples...),
			Flags: make([]cli.Flag, 0, len(a.options)), Action: func(*cli.Context) error { return nil },
		}
		for _, o := range a.options {
			if o.kind == switchOption {
				c.Flags = append(c.Flags, &cli.BoolFlag{Name: o.name, Usage: o.doc})
			} else if o.kind != unsupportedOption {
				c.Flags = append(c.Flags, &cli.StringSliceFlag{Name: o.name, Usage: o.doc})
			}
		}
		out = append(out, cmdline.KindSpecial.Command(c))
	}
	return out
}

// PrependToolName handles a call through a link that is named after one of Kafka's tools: it
// returns the arguments with that tool's name in front. For any other program name it returns args
// unchanged.
func PrependToolName(argv0 string, args []string) []string {
	name := strings.TrimSuffix(strings.TrimSuffix(filepath.Base(argv0), ".exe"), ".sh")
	if strings.HasPrefix(name, "kafka-") {
		return append([]string{name}, args...)
	}
	return args
}

// FindTool returns the Kafka tool that a command line names, or nil if it names none.
func FindTool(s *ui.Session, argv []string) *Tool {
	if len(argv) == 0 || !strings.HasPrefix(argv[0], "kafka-") {
		return nil
	}
	for _, a := range allTools(s) {
		if a.name == strings.TrimSuffix(argv[0], ".sh") && !slices.Contains(argv[1:], "--help") && !slices.Contains(argv[1:], "-h") {
			return &a
		}
	}
	return unsupportedTool(strings.TrimSuffix(argv[0], ".sh"))
}

// Execute runs a tool. Like Kafka's tools, it exits with 1 on any error and also prints the error to stdout.
func (a *Tool) Execute(ctx context.Context, s *ui.Session, args []string) error {
	call := &toolCall{s: s, ctx: ctx, tool: a, values: map[string][]string{}}
	err := call.parse(args)
	if err == nil && call.has("version") {
		s.Info("kctl %s", s.Build.Version)
		return nil
	}
	if err == nil {
		err = call.checkOptions()
	}
	if err == nil {
		err = errors.Join(a.run(call), s.Flush())
	}
	if err == nil || ctx.Err() != nil {
		return err
	}
	status, _ := exit.Classify(err)
	if fromBroker := errors.As(err, new(*kerr.Error)); a.errorPrefix != "" && (fromBroker || status != exit.Usage) {
		fmt.Fprintf(s.Out, "%s : %s\n", a.errorPrefix, ui.EscapeControlChars(kafkaText(err)))
	}
	return &exit.Error{Status: exit.Failed, Err: err}
}

// toolError returns an error with the wording of Kafka's tools, which scripts look for.
func toolError(format string, args ...any) error {
	return &exit.Error{Text: fmt.Sprintf(format, args...)}
}

// kafkaText formats an error as Kafka's clients do, with the name of the Java exception.
func kafkaText(err error) string {
	k, ok := errors.AsType[*kerr.Error](err)
	if !ok {
		return exit.ErrorText(err)
	}
	text := err.Error()
	if a, ok := errors.AsType[*operr.BrokerError](err); ok {
		text = a.Message
	}
	return exceptionName(k) + ": " + text
}

// exceptionName returns the name of the Java client's exception for an error. Scripts search for
// these names.
func exceptionName(k *kerr.Error) string {
	special := map[int16]string{
		3: "UnknownTopicOrPartitionException", 17: "InvalidTopicException", 36: "TopicExistsException", 40: "InvalidConfigurationException",
		1: "OffsetOutOfRangeException", 41: "NotControllerException", 35: "UnsupportedVersionException", 29: "TopicAuthorizationException",
		53: "TransactionalIdAuthorizationException", 58: "SaslAuthenticationException", 61: "DelegationTokenDisabledException",
		64: "UnsupportedByAuthenticationException", 65: "DelegationTokenAuthorizationException",
		30: "GroupAuthorizationException", 31: "ClusterAuthorizationException", 68: "GroupNotEmptyException",
		85: "NoReassignmentInProgressException",
	}
	if name := special[k.Code]; name != "" {
		return name
	}
	var b strings.Builder
	for word := range strings.SplitSeq(strings.ToLower(k.Message), "_") {
		if word != "" {
			b.WriteString(strings.ToUpper(word[:1]) + word[1:])
		}
	}
	return b.String() + "Exception"
}

// toolCall is one invocation of one of Kafka's tools, with its parsed options.
type toolCall struct {
	s      *ui.Session
	ctx    context.Context
	tool   *Tool
	values map[string][]string // of the options that were given; a switch has one empty value

	order    []string            // the names of the given options, with repeats
	operands []string            // the words that are not options
	action   string              // empty for a tool with a single action
	flags    []cmdline.FlagValue // kctl flags for the connection
}

func (a *toolCall) has(name string) bool { return a.values[name] != nil }

// value returns the last value of an option, or "".
func (a *toolCall) value(name string) string {
	v := a.values[name]
	if len(v) == 0 {
		return ""
	}
	return v[len(v)-1]
}

// firstValue returns the value of the first of the named options that the command line has, or "".
func (a *toolCall) firstValue(names ...string) string {
	for _, n := range names {
		if a.has(n) {
			return a.value(n)
		}
	}
	return ""
}

// parse reads --name value and --name=value. It accepts unambiguous prefixes of names.
func (a *toolCall) parse(args []string) error {
	for len(args) > 0 {
		word := args[0]
		args = args[1:]
		if long, ok := a.tool.short[word]; ok {
			word = "--" + long
		}
		if name, _, _ := strings.Cut(word, "="); !a.tool.raw && slices.ContainsFunc(a.tool.options, func(o toolOption) bool {
			return name == "-"+o.name
		}) {
			word = "-" + word // Kafka's tools take -topic for --topic
		}
		if a.tool.raw || a.tool.operands && !strings.HasPrefix(word, "-") {
			a.operands = append(a.operands, word)
			continue
		}
		if !strings.HasPrefix(word, "--") {
			return exit.Usagef("%s: %q is not an option", a.tool.name, word)
		}
		name, value, given := strings.Cut(word[2:], "=")
		o, err := a.option(name)
		if err != nil {
			return err
		}
		a.order = append(a.order, o.name)
		switch {
		case o.kind == unsupportedOption:
			return exit.Usagef("--%s is not available: %s", o.name, o.doc)
		case o.kind == switchOption && given:
			return exit.Usagef("--%s does not accept a value", o.name)
		case o.kind == switchOption:
			a.values[o.name] = append(a.values[o.name], "")
		case given:
			a.values[o.name] = append(a.values[o.name], value)
		case o.kind == listOption || o.kind == optionalOption:
			list := []string{}
			for len(args) > 0 && !strings.HasPrefix(args[0], "--") && (o.kind == listOption || len(list) == 0) {
				list, args = append(list, args[0]), args[1:]
			}
			a.values[o.name] = append(append([]string{}, a.values[o.name]...), list...)
		case len(args) == 0:
			return exit.Usagef("--%s requires a value", o.name)
		default:
			a.values[o.name] = append(a.values[o.name], args[0])
			args = args[1:]
		}
		if slices.Contains(selectingOptions, o.name) && slices.ContainsFunc(a.values[o.name], isEmptyList) {
			return cmdline.EmptyFlagError(o.name)
		}
	}
	return nil
}

func (a *toolCall) option(name string) (toolOption, error) {
	var found []toolOption
	var names []string
	for _, o := range a.tool.options {
		if o.name == name {
			return o, nil
		}
		if strings.HasPrefix(o.name, name) {
			found = append(found, o)
		}
		names = append(names, "--"+o.name)
	}
	if len(found) == 1 {
		return found[0], nil
	}
	return toolOption{}, exit.Usagef("--%s is not an option of %s%s", name, a.tool.name, exit.DidYouMean("--"+name, names))
}

// exactlyOneOf checks that exactly one of some actions was asked for, and returns it.
func (a *toolCall) exactlyOneOf(actions ...string) (string, error) {
	var given []string
	for _, n := range actions {
		if a.has(n) {
			given = append(given, n)
		}
	}
	if len(given) != 1 {
		return "", exit.Usagef("Command must include exactly one action: --%s", strings.Join(actions, ", --"))
	}
	return given[0], nil
}

// open returns a client and a context with the call's timeout. closeClient releases both.
func (a *toolCall) open() (l *admin.Client, ctx context.Context, closeClient func(), err error) {
	c, err := a.context()
	if err != nil {
		return nil, nil, nil, err
	}
	return admin.Open(a.s, c)
}

// setFlag sets one of kctl's native flags for the call.
func (a *toolCall) setFlag(name, value string) {
	a.flags = append(a.flags, cmdline.FlagValue{Name: name, Value: value})
}

func (a *toolCall) clientFile() string { return a.firstValue(clientFileOptions.list()...) }

// context builds the cli.Context that native commands get from their flags.
func (a *toolCall) context() (*cli.Context, error) {
	server := a.firstValue("bootstrap-server", "bootstrap-controller", "broker-list")
	if server == "" {
		return nil, exit.Usagef("--bootstrap-server must be specified")
	}
	a.setFlag("bootstrap-server", server)
	if file := a.clientFile(); file != "" {
		a.setFlag("command-config", file)
	}
	command := &cli.Command{Name: a.tool.name, Flags: append(admin.ConnectionFlags(), &cli.StringFlag{Name: "transaction"})}
	return cmdline.Invocation{Path: []*cli.Command{command}, Flags: a.flags}.Context(a.ctx)
}

func (a *toolCall) print(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if a.s.OutTTY {
		text = ui.EscapeControlChars(text)
	}
	fmt.Fprintln(a.s.Out, text)
}

// int returns an option's value as an integer, or the parameter otherwise if the option is absent.
func (a *toolCall) int(name string, otherwise int) (int, error) {
	v := a.value(name)
	if v == "" {
		return otherwise, nil
	}
	n, err := strconv.Atoi(v)
	if err != nil {
		return 0, exit.Usagef("--%s %s: expected a number", name, v)
	}
	return n, nil
}
