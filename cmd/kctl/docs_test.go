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
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
)

var update = flag.Bool("update", false, "write docs/kctl.md anew from the tree of commands")

const docsFile = "../../docs/kctl.md"

// TestDocsAreTheBinarys: docs/kctl.md says what the commands' own help says. `go test ./cmd/kctl -run Docs -update` after
// a change.
func TestDocsAreTheBinarys(t *testing.T) {
	want := docs(t)
	if *update {
		if err := os.WriteFile(docsFile, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(docsFile)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(got), string(want)); d != "" {
		t.Errorf("docs/kctl.md is not what the commands say; run go test ./cmd/kctl -run Docs -update\n%s", d)
	}
}

const docsHead = `# kctl

The broker and the tool that works with one. This page is made from the commands' own help
(` + "`go test ./cmd/kctl -run Docs -update`" + `). Commands that connect to a cluster work with Apache Kafka too, except cluster,
broker and acl check.

## Conventions

- Flags may stand anywhere, in front of the command, between and behind its arguments; ` + "`--`" + ` ends them. An unknown flag is an error.
- Where: ` + "`-b HOST:PORT`" + ` (repeatable, or separated by commas), else ` + "`KCTL_BOOTSTRAP_SERVER`" + `, else ` + "`bootstrap.servers`" + ` of a client.properties file,
  else localhost:9092.
- How: ` + "`-X KEY=VALUE`" + ` with the client properties of Kafka and librdkafka, else the environment (` + "`KCTL_SASL_USERNAME`" + ` is sasl.username), else
  ` + "`--command-config FILE`" + `. A password may be ` + "`@FILE`" + ` or ` + "`env:NAME`" + `. TLS files are PEM, JKS or PKCS12; a Java store needs its password.
- Input files may have a byte order mark, UTF-16, CRLF, and names in any letter case. Tables may use commas, semicolons, tabs or bars; a title above
  the headings and empty rows are skipped with a warning. Numbers are plain digits. Plans, offsets, properties and apply files are at most 256 MiB.
- ls, rm, show and plurals such as topics stand for list, delete, describe and topic. Help wraps at $COLUMNS, else the terminal's width, else 80.
- ` + "`KCTL_OUTPUT`" + ` and ` + "`KCTL_TIMEOUT`" + ` are the defaults of ` + "`-o`" + ` and ` + "`--timeout`" + `.
- Results go to stdout, everything about them to stderr. A table is a table whether or not stdout is a terminal; scripts ask for json.
  JSON keys are stable; ` + "`-o schema`" + ` says what they mean. Times are RFC 3339 in UTC, sizes are bytes.
- An empty argument, and an empty flag or client property that selects or protects, is refused.
  An empty KCTL_ variable counts as not set.
- Control characters in names are escaped in tables and on a terminal. In a pipe, -o name escapes only line breaks.
- Durations and sizes have units: 500ms, 90min, 1h30m, 7d; 64KiB, 1.5GiB (K is 1024 in every spelling). A capital M in a duration is refused.
- A time is a date such as 2026-01-31 14:00:05.123, milliseconds since 1970, or an age such as -2h. A number that looks like a date, such as 20260131, is refused. A time is UTC unless it ends in an offset (+01, +0100,
  +01:00) or a region (Europe/Berlin). Abbreviations such as CST are refused, and so are microseconds. Records can be written with the years 1678 to 2261.

`

// docsRules has ´ in place of backquotes, and %s for the commands of a kind.
const docsRules = `
An error names Kafka's error and its number, and one line of what to do.

## Rules for all commands

- Every command prints JSON with ´-o json´. Some print sentences by default, such as
  ´cluster health´, ´cluster decommission´ and ´check´. They ignore ´KCTL_OUTPUT´, and with
  ´-o json´ their sentences go to stderr.
- A name that does not exist gives the exit status 3, also in a flag, unless you give ´--if-exists´.
  Some names need not exist: the filters of a list, the principals and resources of ACLs and quotas,
  a user to revoke, the topics of ´broker prune´, a subject that a schema is checked against, and a
  group or subject whose settings you read or change. ´group wait´ waits for its group.
- Every command that changes something takes ´--dry-run´ and ´--yes´. A dry run makes the checks
  that need no change, and shows what would be done. The brokers may still refuse the change itself,
  for example for a missing permission.
- Where waiting is a choice, a command takes both ´--wait´ and ´--no-wait´, and its help names the
  default. Only ´mirror verify´ takes a duration with ´--wait´.
- ´describe´ also stands for ´status´ and ´get´.

Without ´--yes´, most changes are made at once. The other commands are these:

| without ´--yes´ | commands |
|---|---|
| It asks before it destroys something. | %s |
| It is a dry run. | %s |

Without a terminal, a command that would ask exits with 2. ´backup restore´ and ´store claim´ go on
instead, and so does ´mirror cutover´ unless it would empty a partition.

Kafka's tools keep Kafka's flags. These commands also have rules of their own:
%s.

## Common flags
`

// commandsOfKind lists the commands of a kind, without Kafka's tools.
func commandsOfKind(kind cmdline.Kind) string {
	var names []string
	for _, p := range leafPaths(testTree(), nil) {
		if cmdline.KindOf(p.leaf) == kind && !strings.HasPrefix(p.names[0], "kafka-") {
			names = append(names, "`"+strings.Join(p.names, " ")+"`")
		}
	}
	return strings.Join(names, ", ")
}

func docs(t *testing.T) []byte {
	var b bytes.Buffer
	b.WriteString(docsHead + "| exit status | meaning |\n|---|---|\n")
	for _, e := range exit.Statuses() {
		fmt.Fprintf(&b, "| %d | %s |\n", e.Status, e.Meaning)
	}
	fmt.Fprintf(&b, strings.ReplaceAll(docsRules, "´", "`"),
		commandsOfKind(cmdline.Asks), commandsOfKind(cmdline.Plans), commandsOfKind(cmdline.Special))
	b.WriteString("\nCommands that connect to a cluster, other than the copies of Kafka's tools, take these flags:\n")
	writeFlags(&b, cmdline.FlagGroups(&cli.Command{Flags: admin.Flags()})[0])
	b.WriteString("\nCommands that list their JSON keys below take these:\n")
	writeFlags(&b, cmdline.FlagGroups(&cli.Command{Flags: output.Flags()})[0])
	tree := testTree()
	page := reference{t: t, b: &b, common: commonFlags(tree), keysOf: map[string]string{}}
	b.WriteString("\nThese mean the same wherever a command lists them as common flags:\n" + flagsHead)
	b.WriteString(strings.Join(page.common, ""))
	b.WriteString("\n## Client properties\n\n")
	var names []string
	for _, p := range admin.PropertyNames() {
		names = append(names, "`"+p+"`")
	}
	fmt.Fprintf(&b,
		"Client properties that have a meaning here: %s. Others of Kafka's clients are accepted and have none.\n"+
			"[security.md](security.md#client-files-in-kctl) lists librdkafka's other names and the other sources.\n\n## Commands\n\n",
		strings.Join(names, ", "))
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
	return b.Bytes()
}

// reference writes the commands' sections. What many commands share stands once.
type reference struct {
	t      *testing.T
	b      *bytes.Buffer
	common []string          // rows of flags
	keysOf map[string]string // the first command that prints these JSON keys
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

// ownFlags leaves out those for the connection, and those for the usual output.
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
	if text != "" {
		fmt.Fprintf(b, "\n%s\n", text)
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
	if cmdline.FindFlag(p.leaf.Flags, "no-headers") != nil {
		schema, _, _ := execute(r.t, "", append(p.names, "-o", "schema")...)
		r.writeKeys(name, schema)
	}
	fmt.Fprintf(b, "\n```\n%s\n```\n", strings.Join(examples, "\n"))
}

func (r reference) writeKeys(command, schema string) {
	if first, ok := r.keysOf[schema]; ok {
		fmt.Fprintf(r.b, "\nJSON keys: as for [%s](#%s).\n", first, strings.ReplaceAll(first, " ", "-"))
		return
	}
	r.keysOf[schema] = command
	r.b.WriteString("\nJSON keys:\n\n")
	for line := range strings.Lines(schema) {
		key, doc, _ := strings.Cut(strings.TrimSpace(line), "  ")
		fmt.Fprintf(r.b, "- `%s`: %s\n", key, strings.TrimSpace(doc))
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
	return fmt.Sprintf("| `%s` | %s |\n", cmdline.FlagSpelling(f), strings.ReplaceAll(cmdline.FlagUsage(f), "|", `\|`))
}
