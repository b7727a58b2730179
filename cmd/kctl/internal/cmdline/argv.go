// Package cmdline parses kctl's command line, prints the help and defines the flags that many
// commands share.
//
// Commands and flags are declared with package cli, but this package does the parsing. [Parse]
// turns the arguments into an [Invocation], [Invocation.Validate] rejects input that would be
// ignored or misread, and [Run] calls the command's action. Each command declares a [CommandKind],
// which determines whether it has --dry-run and --yes; [RunChange] implements those flags. Errors
// for unknown commands and flags suggest kctl's equivalent of the syntax of rpk, kcat and Kafka's
// tools.
package cmdline

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// Invocation is a parsed command line. Flags may appear anywhere before "--". Package cli stops parsing at the first argument, so it
// would silently ignore the flag in `kctl topic create t --partitions 3`.
type Invocation struct {
	Path  []*cli.Command // the command and its subcommands; empty for kctl alone
	Flags []FlagValue    // in the order given
	Args  []string
	help  bool // --help, -h or the word help

	afterProgram []string // the flags after the argument PROGRAM, as typed
}

type FlagValue struct{ Name, Value string }

// Argv returns the command line in the order that cli expects: commands, --flag=value, "--", arguments.
func (inv Invocation) Argv() []string {
	out := []string{"kctl"}
	for _, c := range inv.Path {
		out = append(out, c.Name)
	}
	for _, f := range inv.Flags {
		out = append(out, "--"+f.Name+"="+f.Value)
	}
	if len(inv.Args) > 0 {
		out = append(append(out, "--"), inv.Args...)
	}
	return out
}

// FlagValue returns the last value given for a flag, or "".
func (inv Invocation) FlagValue(name string) string {
	for _, f := range slices.Backward(inv.Flags) {
		if f.Name == name {
			return f.Value
		}
	}
	return ""
}

// LeafCommand returns the command to run, or nil if the command line names no command.
func (inv Invocation) LeafCommand() *cli.Command {
	if len(inv.Path) == 0 {
		return nil
	}
	return inv.Path[len(inv.Path)-1]
}

// Parse parses argv, without the program's name, against the command tree. A flag may precede its
// command, and some flags (--partitions) take a value in only some commands. Parse first treats
// those flags as boolean. If that fails, it tries each command's definition of them in turn, until
// one succeeds. If none does, it returns the error of the attempt that matched the most command
// words.
func Parse(tree []*cli.Command, argv []string) (Invocation, error) {
	n := NewParser(tree, argv)
	best, err := tryParse(*n, nil)
	for _, leaf := range leafCommands(tree) {
		if err == nil {
			break
		}
		if inv, failure := tryParse(*n, leaf.Flags); failure == nil || len(inv.Path) > len(best.Path) {
			best, err = inv, failure
		}
	}
	return best, err
}

func tryParse(n Parser, assumed []cli.Flag) (Invocation, error) {
	n.assumed = assumed
	for len(n.Rest) > 0 {
		word := n.Rest[0]
		n.Rest = n.Rest[1:]
		if err := n.ParseWord(word); err != nil {
			return n.Inv, err
		}
	}
	if n.Inv.help { // help takes precedence over errors
		return n.Inv, nil
	}
	leaf := n.Inv.LeafCommand()
	for i, g := range n.Inv.Flags {
		var f cli.Flag
		if leaf != nil {
			f = FindFlag(leaf.Flags, g.Name)
		}
		if f == nil || i < len(n.early) && FlagTakesValue(f) != n.early[i] {
			return n.Inv, unknownFlag(n.Inv, "--"+g.Name)
		}
		n.Inv.Flags[i].Name = f.Names()[0]
	}
	return n.Inv, nil
}

type Parser struct {
	tree        []*cli.Command
	Rest        []string
	Candidates  []*cli.Command   // the commands that the next word may name; nil once the leaf command is known
	known       func() flagNames // flags of all commands; needed only for a flag before the leaf command
	assumed     []cli.Flag       // the definitions to assume for flags that commands define differently
	early       []bool           // for each flag before the leaf command: whether it took a value
	Inv         Invocation
	afterDashes bool // after "--"
}

func NewParser(tree []*cli.Command, argv []string) *Parser {
	return &Parser{tree: tree, Rest: argv, Candidates: tree, known: sync.OnceValue(func() flagNames { return namesOf(tree) })}
}

func (n *Parser) ParseWord(word string) error {
	switch {
	case n.afterDashes:
		return n.readWord(word)
	case word == "--":
		n.afterDashes = true
		return nil
	case word == "-h" || word == "--help" || word == "-help":
		n.Inv.help = true
		return nil
	case len(word) > 1 && word[0] == '-' && !(n.Candidates == nil && isNumber(word)):
		return n.readFlag(word)
	}
	return n.readWord(word)
}

func (n *Parser) readWord(word string) error {
	if n.Candidates == nil {
		n.Inv.Args = append(n.Inv.Args, word)
		return nil
	}
	if word == "help" {
		n.Inv.help = true
		return nil
	}
	if slices.Contains(topLevelSynonyms, strings.Join(append(n.Inv.CommandNames(), word), " ")) {
		n.Inv.Path, n.Candidates = nil, n.tree
	}
	if c := findCommand(n.Candidates, word); c != nil {
		n.Inv.Path = append(n.Inv.Path, c)
		n.Candidates = c.Subcommands
		if len(c.Subcommands) == 0 {
			n.Candidates = nil
		}
		return nil
	}
	return unknownCommand(n.tree, n.Inv, word, n.Rest)
}

func (inv Invocation) CommandNames() []string {
	var names []string
	for _, c := range inv.Path {
		names = append(names, c.Name)
	}
	return names
}

// readFlag reads a word that begins with a dash, and its value from the next word when it needs
// one.
func (n *Parser) readFlag(word string) error {
	name, value, given := strings.Cut(strings.TrimLeft(word, "-"), "=")
	f := n.LookupFlag(name)
	if f == nil && !strings.HasPrefix(word, "--") && len(word) > 2 { // -n10, -Xkey=value
		if short := n.LookupFlag(word[1:2]); short != nil && FlagTakesValue(short) {
			f, name, value, given = short, word[1:2], word[2:], true
		}
	}
	if f == nil {
		return unknownFlag(n.Inv, strings.TrimSuffix(word, "="+value))
	}
	switch {
	case given:
	case !FlagTakesValue(f):
		value = "true"
	case len(n.Rest) == 0 && name == "e": // as in kcat
		return exit.Usagef("flag -e requires a value%s", n.Inv.flagHint(name))
	case len(n.Rest) == 0:
		return exit.Usagef("flag %s requires a value", word)
	default: // the next word is the value even if it starts with a dash, as in -s -10
		value, n.Rest = n.Rest[0], n.Rest[1:]
	}
	if n.Inv.hasProgram() {
		n.Inv.afterProgram = append(n.Inv.afterProgram, word[:strings.Index(word, name)]+name)
	}
	if n.Candidates == nil {
		name = f.Names()[0]
	} else {
		n.early = append(n.early, FlagTakesValue(f))
	}
	n.Inv.Flags = append(n.Inv.Flags, FlagValue{name, value})
	return nil
}

// LookupFlag looks a flag up in the current command, or in all commands if the command is not known
// yet.
func (n *Parser) LookupFlag(name string) cli.Flag {
	if name == "" {
		return nil
	}
	if n.Candidates == nil {
		return FindFlag(n.Inv.LeafCommand().Flags, name)
	}
	return cmp.Or(FindFlag(n.assumed, name), n.known()[false][name], n.known()[true][name])
}

func FindFlag(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if primary, aliases := declaredNames(f); primary == name || slices.Contains(aliases, name) {
			return f
		}
	}
	return nil
}

// declaredNames returns the same names as f.Names, which is too slow for building the command tree
// at every startup: it applies a regular expression to each name, to cut it at a comma or a space.
func declaredNames(f cli.Flag) (primary string, aliases []string) {
	switch f := f.(type) {
	case *cli.BoolFlag:
		return f.Name, f.Aliases
	case *cli.StringFlag:
		return f.Name, f.Aliases
	case *cli.StringSliceFlag:
		return f.Name, f.Aliases
	case *cli.IntFlag:
		return f.Name, f.Aliases
	case *cli.Int64Flag:
		return f.Name, f.Aliases
	}
	names := f.Names()
	return names[0], names[1:]
}

func FlagTakesValue(f cli.Flag) bool {
	d, ok := f.(cli.DocGenerationFlag)
	return ok && d.TakesValue()
}

// flagNames indexes all flags of the tree by whether they take a value, then by name.
type flagNames map[bool]map[string]cli.Flag

func namesOf(tree []*cli.Command) flagNames {
	names := flagNames{false: {}, true: {}}
	for _, c := range leafCommands(tree) {
		for _, f := range c.Flags {
			for _, name := range f.Names() {
				names[FlagTakesValue(f)][name] = f
			}
		}
	}
	return names
}

// leafCommands lists the commands that have no subcommands, in the order of the tree.
func leafCommands(tree []*cli.Command) []*cli.Command {
	var out []*cli.Command
	for _, c := range tree {
		if len(c.Subcommands) == 0 {
			out = append(out, c)
		}
		out = append(out, leafCommands(c.Subcommands)...)
	}
	return out
}

func isNumber(word string) bool {
	return strings.Trim(word[1:], "0123456789") == ""
}

// ChooseColours decides separately for stdout and stderr whether to use colours. It checks --color,
// then NO_COLOR (https://no-color.org), then whether the stream is a terminal.
func ChooseColours(s *ui.Session, inv Invocation) {
	switch inv.FlagValue("color") {
	case "always":
		s.Colours, s.OutColours = true, true
	case "never":
		s.Colours, s.OutColours = false, false
	default:
		wanted := s.Getenv("NO_COLOR") == "" && s.Getenv("TERM") != "dumb"
		s.Colours, s.OutColours = wanted && s.ErrTTY, wanted && s.OutTTY
	}
}

// FlagNeedsNextWord reports whether a word is a flag whose value is the next word.
func (n *Parser) FlagNeedsNextWord(word string) bool {
	if n.afterDashes || len(word) < 2 || word[0] != '-' || strings.Contains(word, "=") {
		return false
	}
	f := n.LookupFlag(strings.TrimLeft(word, "-"))
	return f != nil && FlagTakesValue(f)
}
