package cmdline

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

const (
	ExamplesHeading = "Examples:"
	DetailsHeading  = "Details:"
)

// BuildDescription builds a command's Description from a text and examples, each of which is one
// command line. Tests parse the examples. The help prints the first paragraph of text before the
// flags, and the other paragraphs after the examples.
func BuildDescription(text string, examples ...string) string {
	parts := make([]string, 0, 16) // joined with one allocation, because every startup builds all descriptions
	if text != "" {
		parts = append(parts, strings.TrimSpace(text), "\n\n")
	}
	parts = append(parts, ExamplesHeading+"\n")
	for _, e := range examples {
		parts = append(parts, "  ", e, "\n")
	}
	return strings.Join(parts, "")
}

// PrintHelpIfNeeded prints the help if it was requested or the subcommand is missing. done means
// that no command remains to run.
func PrintHelpIfNeeded(s *ui.Session, tree []*cli.Command, inv Invocation) (done bool, err error) {
	leaf := inv.LeafCommand()
	switch {
	case leaf == nil:
		writeCommandTree(s.Out, tree, s.TerminalWidth())
		return true, s.Flush()
	case inv.help:
		writeCommand(s.Out, inv.CommandNames(), leaf, s.TerminalWidth())
		return true, s.Flush()
	case len(leaf.Subcommands) > 0:
		writeCommand(s.Stderr, inv.CommandNames(), leaf, s.TerminalWidth())
		return true, exit.Usagef("%s requires a subcommand", strings.Join(inv.CommandNames(), " "))
	}
	return false, nil
}

// WithHelpCategory lists commands under a heading in the help. The help omits commands without a
// heading.
func WithHelpCategory(heading string, commands ...*cli.Command) []*cli.Command {
	for _, c := range commands {
		c.Category = heading
	}
	return commands
}

func writeCommandTree(w io.Writer, tree []*cli.Command, width int) {
	fmt.Fprintln(w, ui.WrapText("", "kctl runs a Karst broker and works with any Kafka-compatible cluster.\n\n"+
		"Usage: kctl COMMAND [FLAGS] [ARGUMENTS] (flags may appear in any position)", width))
	heading := ""
	for _, c := range tree {
		if c.Hidden || c.Category == "" {
			continue
		}
		if c.Category != heading {
			heading = c.Category
			fmt.Fprintf(w, "\n%s:\n", heading)
		}
		fmt.Fprintln(w, ui.WrapText(fmt.Sprintf("  %-13s", c.Name), c.Usage, width))
	}
	fmt.Fprintf(w, "\nKafka's tools:\n%s\n",
		ui.WrapText("  ", "kafka-topics, kafka-configs and more; run `kctl kafka-tools` to list them", width))
	fmt.Fprint(w, ui.WrapText("", "\nRun `kctl help COMMAND` for flags and examples, or `kctl explain error 3` to look "+
		"up a Kafka error code.\nThe broker address comes from -b HOST:PORT, KCTL_BOOTSTRAP_SERVER or the current "+
		"profile, in that order, and defaults to localhost:9092.\n", width))
}

func writeCommand(w io.Writer, path []string, c *cli.Command, width int) {
	name := "kctl " + strings.Join(path, " ")
	fmt.Fprintf(w, "%s\n\n", ui.WrapText("", name+": "+c.Usage, width))
	if len(c.Subcommands) > 0 {
		fmt.Fprintf(w, "Usage: %s COMMAND\n\nCommands:\n", name)
		var lines [][]string
		for _, sub := range c.Subcommands {
			lines = append(lines, []string{"  " + sub.Name, sub.Usage})
		}
		writeTerms(w, lines, width)
		return
	}
	fmt.Fprintln(w, ui.WrapText("Usage: ", UsageLine(name, c), width))
	text, examples := SplitDescription(c)
	summary, details := SplitSummary(text)
	if summary != "" {
		fmt.Fprintf(w, "\n%s\n", ui.WrapText("", summary, width))
	}
	for _, g := range FlagGroups(c) {
		fmt.Fprintf(w, "\n%s:\n", g.Title)
		var lines [][]string
		for _, f := range g.Flags {
			lines = append(lines, []string{"  " + FlagSyntax(f), FlagUsage(f)})
		}
		writeTerms(w, lines, width)
	}
	if len(examples) > 0 {
		fmt.Fprintf(w, "\n%s\n", ExamplesHeading)
		for _, e := range examples {
			fmt.Fprintln(w, wrapExample(e, width))
		}
	}
	if details != "" {
		fmt.Fprintf(w, "\n%s\n%s\n", DetailsHeading, ui.WrapText("", details, width))
	}
}

// writeTerms writes pairs of a term and its wrapped description. A long term gets a line of its own.
func writeTerms(w io.Writer, pairs [][]string, width int) {
	margin := 6
	for _, p := range pairs {
		if n := len(p[0]) + 2; n <= width*2/5 {
			margin = max(margin, n)
		}
	}
	for _, p := range pairs {
		term := p[0]
		if len(term)+2 > margin {
			fmt.Fprintln(w, term)
			term = ""
		}
		fmt.Fprintln(w, ui.WrapText(fmt.Sprintf("%-*s", margin, term), p[1], width))
	}
}

// shellUnit matches a part of an example that must stay on one line: a shell word with its quotes,
// and the flag in front of it.
var shellUnit = lazyregexp.New(`(?:-[-\w.]+ [^-\s'"]|-[-\w.]+ '[^']*'|'[^']*'|"[^"]*"|\S)+`)

// wrapExample breaks a command line with backslashes, so that it can be pasted into a shell as printed.
func wrapExample(example string, width int) string {
	if len(example)+2 <= width {
		return "  " + example
	}
	done, line := "", " "
	for i, unit := range shellUnit().FindAllString(example, -1) {
		if i > 0 && len(line)+len(unit)+3 > width {
			done, line = done+line+" \\\n", "     "
		}
		line += " " + unit
	}
	return done + line
}

func UsageLine(name string, c *cli.Command) string {
	line := name
	if c.ArgsUsage != "" {
		line += " " + c.ArgsUsage
	}
	if len(c.Flags) > 0 {
		line += " [FLAGS]"
	}
	return line
}

func SplitDescription(c *cli.Command) (text string, examples []string) {
	text, rest, _ := strings.Cut(c.Description, ExamplesHeading+"\n")
	for line := range strings.Lines(rest) {
		if e := strings.TrimSpace(line); e != "" {
			examples = append(examples, e)
		}
	}
	return strings.TrimSpace(text), examples
}

// SplitSummary splits the text of a description into its first paragraph and the remaining paragraphs.
func SplitSummary(text string) (summary, details string) {
	summary, details, _ = strings.Cut(text, "\n\n")
	return summary, strings.TrimLeft(details, "\n")
}

type FlagGroup struct {
	Title string
	Flags []cli.DocGenerationFlag
}

// FlagGroups sorts a command's flags into its own, those about the output and those about the connection.
func FlagGroups(c *cli.Command) []FlagGroup {
	groups := []FlagGroup{{Title: "Flags"}, {Title: "Output"}, {Title: "Connection"}}
	for _, f := range c.Flags {
		d, ok := f.(cli.DocGenerationFlag)
		if v, hides := f.(cli.VisibleFlag); !ok || hides && !v.IsVisible() {
			continue
		}
		i := 0
		if cat, ok := f.(cli.CategorizableFlag); ok {
			i = max(0, slices.IndexFunc(groups, func(g FlagGroup) bool { return g.Title == cat.GetCategory() }))
		}
		groups[i].Flags = append(groups[i].Flags, d)
	}
	return slices.DeleteFunc(groups, func(g FlagGroup) bool { return len(g.Flags) == 0 })
}

// FlagSyntax returns a flag as the help shows it, such as "-p, --partitions N".
func FlagSyntax(f cli.DocGenerationFlag) string {
	var names []string
	for _, n := range f.Names() {
		if len(n) == 1 {
			names = slices.Insert(names, 0, "-"+n)
		} else {
			names = append(names, "--"+n)
		}
	}
	s := strings.Join(names, ", ")
	if !f.TakesValue() {
		return s
	}
	if _, word, ok := strings.Cut(f.GetUsage(), "`"); ok {
		word, _, _ = strings.Cut(word, "`")
		return s + " " + word
	}
	return s + " VALUE"
}

func FlagUsage(f cli.DocGenerationFlag) string {
	u := f.GetUsage()
	if rest, ok := strings.CutPrefix(u, "`"); ok { // in "`FORMAT`: a, b", FlagSyntax already shows the placeholder
		if _, after, ok := strings.Cut(rest, "`: "); ok {
			u = after
		}
	}
	return strings.ReplaceAll(u, "`", "")
}
