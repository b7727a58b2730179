package main

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/cmdline"
	"github.com/karstlog/karst/cmd/kctl/internal/doctor"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
)

var update = flag.Bool("update", false, "regenerate the reference pages and the list of JSON keys")

// The reference pages must match the commands' own help.
func TestDocsMatchCommandHelp(t *testing.T) {
	var own, kafkas []*cli.Command
	for _, c := range testTree() {
		if strings.HasPrefix(c.Name, "kafka-") {
			kafkas = append(kafkas, c)
		} else {
			own = append(own, c)
		}
	}
	assertGenerated(t, "../../docs/kctl.md", docs(t, "testdata/intro.md", own))
	assertGenerated(t, "../../docs/kafka-tools.md", docs(t, "testdata/intro-kafka-tools.md", kafkas))
}

func TestDocsListEveryFinding(t *testing.T) {
	tables := map[doctor.CheckScope]string{}
	for _, e := range doctor.AllChecks() {
		tables[e.Scope] += fmt.Sprintf("| `%s` | %s |\n", e.ID, e.Doc)
	}
	page := readTemplate(t, "testdata/findings.md")
	for scope, rows := range tables {
		mark := map[doctor.CheckScope]string{
			doctor.ScopeCluster: "cluster", doctor.ScopeClient: "client", doctor.ScopeHost: "host", doctor.ScopeProduction: "production",
		}[scope]
		before, after, found := strings.Cut(page, "{{"+mark+"}}\n")
		if !found {
			t.Fatalf("testdata/findings.md has no place for\n%s", rows)
		}
		page = before + "| finding | meaning |\n|---|---|\n" + rows + after
	}
	assertGenerated(t, "../../docs/findings.md", page)
}

// Scripts depend on the JSON keys. The file holds what -o schema prints for each command, so
// removing a key or changing its description shows up in the diff.
func TestDocsOfJSONKeysAreUnchanged(t *testing.T) {
	var b strings.Builder
	for _, p := range leafPaths(testTree(), nil) {
		if cmdline.FindFlag(p.leaf.Flags, "no-headers") == nil {
			continue
		}
		schema, _, _ := execute(t, "", append(p.names, "-o", "schema")...)
		for line := range strings.Lines(schema) {
			fmt.Fprintf(&b, "%s: %s\n", strings.Join(p.names, " "), strings.Join(strings.Fields(line), " "))
		}
	}
	assertGenerated(t, "testdata/json-keys.list", b.String())
}

// assertGenerated compares a generated file with its expected content, or rewrites it with -update.
func assertGenerated(t *testing.T, file, want string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(got), want); d != "" {
		t.Errorf("%s is not what the commands say; run go test ./cmd/kctl -run Docs -update\n%s", file, d)
	}
}

// commandsOfKind lists the commands of a kind, without Kafka's tools.
func commandsOfKind(kind cmdline.CommandKind) string {
	var names []string
	for _, p := range leafPaths(testTree(), nil) {
		if cmdline.KindOf(p.leaf) == kind && !strings.HasPrefix(p.names[0], "kafka-") {
			names = append(names, "`"+strings.Join(p.names, " ")+"`")
		}
	}
	return strings.Join(names, ", ")
}

func readTemplate(t *testing.T, file string) string {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// introduction fills in the lists that a template names in double braces.
func introduction(t *testing.T, template string, commonRows []string) string {
	var statuses, properties []string
	for _, e := range exit.Statuses() {
		statuses = append(statuses, fmt.Sprintf("| %d | %s |\n", e.Status, e.Meaning))
	}
	for _, p := range admin.PropertyNames() {
		properties = append(properties, "`"+p+"`")
	}
	table := func(flags []cli.Flag) string {
		var b bytes.Buffer
		writeFlags(&b, cmdline.FlagGroups(&cli.Command{Flags: flags})[0])
		return b.String()
	}
	return strings.NewReplacer(
		"{{statuses}}\n", strings.Join(statuses, ""),
		"{{asking}}", commandsOfKind(cmdline.KindDestructive),
		"{{planning}}", commandsOfKind(cmdline.KindDryRunByDefault),
		"{{special}}", commandsOfKind(cmdline.KindSpecial),
		"{{connection flags}}\n", table(admin.ConnectionFlags()),
		"{{output flags}}\n", table(output.Flags()),
		"{{common flags}}\n", flagsHead+strings.Join(commonRows, ""),
		"{{properties}}", strings.Join(properties, ", "),
	).Replace(readTemplate(t, template))
}

// docs returns the reference page of some commands.
func docs(t *testing.T, template string, tree []*cli.Command) string {
	var b bytes.Buffer
	page := reference{b: &b, common: commonFlags(tree)}
	b.WriteString(introduction(t, template, page.common) + "\n## Commands\n\n")
	for _, c := range tree {
		fmt.Fprintf(&b, "- [%s](#kctl-%s): %s\n", c.Name, strings.ReplaceAll(c.Name, " ", "-"), c.Usage)
	}
	for _, c := range tree {
		if len(c.Subcommands) > 0 {
			fmt.Fprintf(&b, "\n## kctl %s\n\n%s\n", c.Name, sentence(c.Usage))
		}
		for _, p := range leafPaths([]*cli.Command{c}, nil) {
			page.write(p)
		}
	}
	return b.String()
}

// reference writes the sections of the commands. Flags that many commands share are documented
// once.
type reference struct {
	b      *bytes.Buffer
	common []string // rows of flags
}

// commonFlags returns the rows of the flags that at least ten commands have.
func commonFlags(tree []*cli.Command) (rows []string) {
	count := map[string]int{}
	for _, p := range leafPaths(tree, nil) {
		for _, f := range ownFlags(p.leaf) {
			if count[flagRow(f)]++; count[flagRow(f)] == 10 {
				rows = append(rows, flagRow(f))
			}
		}
	}
	return rows
}

// ownFlags returns a command's flags, except for the connection flags and the standard output
// flags.
func ownFlags(c *cli.Command) (flags []cli.DocGenerationFlag) {
	for _, g := range cmdline.FlagGroups(c) {
		if g.Title == "Flags" || g.Title == "Output" && cmdline.FindFlag(c.Flags, "no-headers") == nil {
			flags = append(flags, g.Flags...)
		}
	}
	return flags
}

func (r reference) write(p leafPath) {
	b := r.b
	name := "kctl " + strings.Join(p.names, " ")
	fmt.Fprintf(b, "\n##%s %s\n\n%s\n\n```\n%s\n```\n", strings.Repeat("#", len(p.names)-1), name, sentence(p.leaf.Usage),
		cmdline.UsageLine(name, p.leaf))
	text, examples := cmdline.SplitDescription(p.leaf)
	summary, details := cmdline.SplitSummary(text)
	if summary != "" {
		fmt.Fprintf(b, "\n%s\n", summary)
	}
	var own cmdline.FlagGroup
	var common []string
	for _, f := range ownFlags(p.leaf) {
		if slices.Contains(r.common, flagRow(f)) {
			common = append(common, "`--"+f.Names()[0]+"`")
		} else {
			own.Flags = append(own.Flags, f)
		}
	}
	if len(own.Flags) > 0 {
		writeFlags(b, own)
	}
	if len(common) > 0 {
		fmt.Fprintf(b, "\n[Common flags](#common-flags): %s.\n", strings.Join(common, ", "))
	}
	fmt.Fprintf(b, "\n```\n%s\n```\n", strings.Join(examples, "\n"))
	if details != "" {
		fmt.Fprintf(b, "\n**%s**\n\n%s\n", cmdline.DetailsHeading, details)
	}
}

func sentence(s string) string { return strings.ToUpper(s[:1]) + s[1:] + "." }

const flagsHead = "\n| flag | |\n|---|---|\n"

func writeFlags(b *bytes.Buffer, g cmdline.FlagGroup) {
	b.WriteString(flagsHead)
	for _, f := range g.Flags {
		b.WriteString(flagRow(f))
	}
}

func flagRow(f cli.DocGenerationFlag) string {
	return fmt.Sprintf("| `%s` | %s |\n", cmdline.FlagSyntax(f), strings.ReplaceAll(cmdline.FlagUsage(f), "|", `\|`))
}
