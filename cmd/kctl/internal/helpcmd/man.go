package helpcmd

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

func ManCommand(s *ui.Session, commands func(*ui.Session) []*cli.Command) *cli.Command {
	return cmdline.KindSpecial.Command(&cli.Command{
		Name:      "man",
		Usage:     "print a man page, or write all man pages to a directory",
		ArgsUsage: "[COMMAND] | --dir DIR",
		Description: cmdline.BuildDescription("Generates man pages from the built-in help. kctl.1 is an overview of all "+
			"commands, and kctl-COMMAND.1 describes one command.",
			"kctl man | man -l -",
			"kctl man topic | man -l -",
			"kctl man --dir /usr/local/share/man/man1"),
		Flags: cmdline.JoinFlags([]cli.Flag{&cli.StringFlag{Name: "dir", Usage: "write all pages to `DIR`, which is " +
			"created if necessary"}}),
		Action: func(c *cli.Context) error {
			tree := commands(s)
			if dir := c.String("dir"); dir != "" {
				if err := cmdline.CheckArgCount(c, 0, 0, ""); err != nil {
					return err
				}
				return writeManPages(dir, s.Build, tree)
			}
			if err := cmdline.CheckArgCount(c, 0, 1, "command"); err != nil {
				return err
			}
			if c.Args().Len() == 0 {
				writeManOverview(s.Out, s.Build, tree)
				return nil
			}
			name := c.Args().First()
			i := slices.IndexFunc(tree, func(c *cli.Command) bool { return c.Name == name })
			if i < 0 {
				return &exit.Error{Status: exit.NotFound, Text: fmt.Sprintf("unknown command %q",
					name), Advice: "run `kctl help` to list the commands"}
			}
			writeManPage(s.Out, s.Build, tree[i])
			return nil
		},
	})
}

func writeManPages(dir string, build ui.BuildInfo, tree []*cli.Command) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	var page bytes.Buffer
	writeManOverview(&page, build, tree)
	if err := os.WriteFile(filepath.Join(dir, "kctl.1"), page.Bytes(), 0o644); err != nil {
		return err
	}
	for _, c := range tree {
		page.Reset()
		writeManPage(&page, build, c)
		if err := os.WriteFile(filepath.Join(dir, "kctl-"+c.Name+".1"), page.Bytes(), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// roff writes the macros of man(7).
type roff struct{ w io.Writer }

// EscapeRoff escapes the characters that roff would interpret as markup.
func EscapeRoff(s string) string {
	s = strings.NewReplacer(`\`, `\(rs`, "-", `\-`, "`", "").Replace(strings.ReplaceAll(s, "\n", " "))
	if strings.HasPrefix(s, ".") || strings.HasPrefix(s, "'") {
		return `\&` + s
	}
	return s
}

// macro writes a roff macro with its arguments, each in quotes.
func (r roff) macro(name string, args ...string) {
	fmt.Fprint(r.w, "."+name)
	for _, a := range args {
		fmt.Fprintf(r.w, ` "%s"`, strings.ReplaceAll(EscapeRoff(a), `"`, `\(dq`))
	}
	fmt.Fprintln(r.w)
}

func (r roff) text(s string) { fmt.Fprintln(r.w, EscapeRoff(s)) }

// entry writes a term, and its description on the lines below it.
func (r roff) entry(term, text string) {
	r.macro("TP")
	r.macro("B", term)
	r.text(text)
}

func (r roff) writeHeader(build ui.BuildInfo, name, usage string) {
	r.macro("TH", strings.ToUpper(name), "1", build.Date, "Karst "+build.Version, "Karst")
	r.macro("SH", "NAME")
	r.text(name + " - " + usage)
	r.macro("SH", "SYNOPSIS")
}

func writeManOverview(w io.Writer, build ui.BuildInfo, tree []*cli.Command) {
	r := roff{w}
	r.writeHeader(build, "kctl", "run a Karst broker, and work with any Kafka-compatible cluster")
	r.macro("B", "kctl COMMAND [FLAGS] [ARGUMENTS]")
	r.macro("SH", "DESCRIPTION")
	r.text("Flags can appear anywhere on the command line; -- marks the end of the flags. Results are written to " +
		"stdout, and all other messages to stderr. Run kctl help COMMAND to see a command's flags and examples.")
	r.macro("SH", "COMMANDS")
	for _, c := range tree {
		r.entry("kctl-"+c.Name+"(1)", c.Usage)
	}
	r.macro("SH", "ENVIRONMENT")
	r.entry("KCTL_BOOTSTRAP_SERVER", "brokers to connect to if -b is not specified (default: localhost:9092)")
	r.entry("KCTL_OUTPUT, KCTL_TIMEOUT", "default values for -o and --timeout")
	r.entry("KCTL_...", "client properties; for example, KCTL_SASL_USERNAME sets sasl.username")
	r.entry("KARST_..., KAFKA_...", "broker settings for kctl serve; for example, KARST_LOG_DIRS sets log.dirs")
	r.macro("SH", "EXIT STATUS")
	for _, e := range exit.Statuses() {
		r.entry(fmt.Sprint(e.Status), e.Meaning)
	}
}

func writeManPage(w io.Writer, build ui.BuildInfo, c *cli.Command) {
	r := roff{w}
	r.writeHeader(build, "kctl-"+c.Name, c.Usage)
	r.synopsis("kctl "+c.Name, c)
	if len(c.Subcommands) == 0 {
		r.macro("SH", "DESCRIPTION")
		r.command(c)
	} else {
		r.macro("SH", "COMMANDS")
		r.subcommands("kctl "+c.Name, c)
	}
	r.macro("SH", "SEE ALSO")
	r.text("kctl(1)")
}

func (r roff) synopsis(name string, c *cli.Command) {
	if len(c.Subcommands) == 0 {
		r.macro("B", cmdline.UsageLine(name, c))
		r.macro("br")
	}
	for _, sub := range c.Subcommands {
		r.synopsis(name+" "+sub.Name, sub)
	}
}

func (r roff) subcommands(name string, c *cli.Command) {
	for _, sub := range c.Subcommands {
		if len(sub.Subcommands) > 0 {
			r.subcommands(name+" "+sub.Name, sub)
			continue
		}
		r.macro("SS", name+" "+sub.Name)
		r.text(strings.ToUpper(sub.Usage[:1]) + sub.Usage[1:] + ".")
		r.macro("PP")
		r.command(sub)
	}
}

// command writes a command's summary, flags, examples and details.
func (r roff) command(c *cli.Command) {
	text, examples := cmdline.SplitDescription(c)
	summary, details := cmdline.SplitSummary(text)
	if summary != "" {
		r.text(summary)
	}
	for _, g := range cmdline.FlagGroups(c) {
		r.macro("PP")
		r.text(g.Title + ":")
		for _, f := range g.Flags {
			r.entry(cmdline.FlagSyntax(f), cmdline.FlagUsage(f))
		}
	}
	r.examples(examples)
	if details == "" {
		return
	}
	r.macro("PP")
	r.text(cmdline.DetailsHeading)
	for paragraph := range strings.SplitSeq(details, "\n\n") {
		r.macro("PP")
		r.text(paragraph)
	}
}

func (r roff) examples(examples []string) {
	if len(examples) == 0 {
		return
	}
	r.macro("PP")
	r.text(cmdline.ExamplesHeading)
	r.macro("PP")
	r.macro("nf")
	for _, e := range examples {
		r.text(e)
	}
	r.macro("fi")
}
