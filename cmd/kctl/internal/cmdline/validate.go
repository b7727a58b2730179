package cmdline

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

// synonyms are the words that other tools use for kctl's commands.
var synonyms = map[string]string{"ls": "list", "rm": "delete", "del": "delete", "show": "describe", "info": "describe"}

// topLevelSynonyms are rpk's names for kctl's top-level commands. The last word is kctl's name.
var topLevelSynonyms = []string{"topic consume", "topic produce"}

// findCommand looks a word up by name, then as a synonym or a plural.
func findCommand(level []*cli.Command, word string) *cli.Command {
	for _, name := range []string{word, synonyms[word], strings.TrimSuffix(word, "s"), strings.TrimSuffix(word, ".sh")} {
		if i := slices.IndexFunc(level, func(c *cli.Command) bool { return c.HasName(name) }); i >= 0 {
			return level[i]
		}
	}
	return nil
}

// ExpandCommandShorthands rewrites `--version`, `explain 19` and `explain retention.ms` to the
// commands they stand for.
func ExpandCommandShorthands(argv []string) []string {
	if len(argv) == 1 && slices.Contains([]string{"--version", "-version", "-v", "-V"}, argv[0]) {
		return []string{"version"}
	}
	if len(argv) < 2 || argv[0] != "explain" {
		return argv
	}
	_, notNumber := strconv.Atoi(argv[1])
	_, isSetting := config.Lookup(config.ScopeBroker, argv[1])
	switch {
	case notNumber == nil || len(exit.LookupKafkaErrors(argv[1:2])) > 0:
		return slices.Insert(slices.Clone(argv), 1, "error")
	case isSetting || strings.Contains(argv[1], ".") && argv[1][0] != '-':
		return slices.Insert(slices.Clone(argv), 1, "config")
	}
	return argv
}

// Validate rejects arguments for a command that takes none, a second --file, empty values, and
// values that only another tool accepts.
func (inv Invocation) Validate() error {
	leaf := inv.LeafCommand()
	if leaf == nil || inv.help {
		return nil
	}
	if err := inv.checkForeignValues(); err != nil {
		return err
	}
	if leaf.ArgsUsage == "" && len(inv.Args) > 0 {
		return exit.Usagef("too many arguments: %s", strings.Join(inv.Args, " "))
	}
	if slices.ContainsFunc(inv.overriddenFlags(), func(f FlagValue) bool { return f.Name == "file" }) {
		return exit.Usagef("--file is specified more than once; run the command once for each file")
	}
	return inv.checkEmptyValues()
}

// overriddenFlags returns the values that are ignored, because their flag takes a single value and
// is given again later.
func (inv Invocation) overriddenFlags() (dropped []FlagValue) {
	for _, f := range inv.Flags {
		list, ok := FindFlag(inv.LeafCommand().Flags, f.Name).(cli.DocGenerationSliceFlag)
		if ok && list.IsSliceFlag() || f.Value == inv.FlagValue(f.Name) {
			continue
		}
		dropped = append(dropped, f)
	}
	return dropped
}

// mayHoldSecret matches the NAME=VALUE form of a flag that may contain a secret: a flag for a
// secret's file, where users sometimes put the secret itself, and any value with a URL or
// USER:PASSWORD@.
var mayHoldSecret = lazyregexp.New(`^[^=]*(password|secret|token|-key)|://|:.*@`)

// Warnings returns a warning for each flag that probably does not do what was intended: a later
// value overrides it, or it looks like a flag for the program that the command runs. These are not
// errors, because scripts override their own defaults by repeating a flag.
func (inv Invocation) Warnings() (warnings []string) {
	for _, f := range inv.overriddenFlags() {
		if mayHoldSecret().MatchString(f.Name + "=" + f.Value) {
			f.Value = "[hidden]"
		}
		warnings = append(warnings,
			fmt.Sprintf("--%s %s is ignored: this command uses only the last --%[1]s", f.Name, f.Value))
	}
	for _, name := range inv.afterProgram {
		warnings = append(warnings, fmt.Sprintf("%s is handled by kctl and is not passed to the program; put "+
			"kctl's flags first, followed by -- and the program", name))
	}
	return warnings
}

// hasProgram reports whether the arguments so far include a program for the command to run.
func (inv Invocation) hasProgram() bool {
	if len(inv.Args) == 0 {
		return false
	}
	at := slices.Index(strings.Fields(inv.LeafCommand().ArgsUsage), "PROGRAM")
	return at >= 0 && at < len(inv.Args)
}

// An unset variable in a script leaves a flag or an argument empty. Most commands would treat that
// as "not given", which can mean all topics, no throttle, or another cluster. An empty value is
// therefore rejected before any command runs. The list below has the exceptions, and not the flags
// to check, so that a new flag is safe by default.

// mayBeEmpty lists the flags whose empty value is valid data, or means a default that neither
// widens a selection nor disables a protection. An entry applies to all commands, unless it begins
// with a command's name.
var mayBeEmpty = []string{
	"key", "client-id", "alias", "compatibility-group",

	"output", "color", "sort", "format", "timeout", "wait", "every", "warn", "crit",
	"file", "input", "parse", "gen", "key-enc", "value-enc", "message", "key-message", "timestamp",
	"acks", "compression", "rate", "commit", "mechanism", "install-dir", "valid",
	"duration", "warm-up", "size", "batch-size", "broker-cpu", "register type", "check type",
}

// EmptyFlagError returns the error for a flag whose value must not be empty.
func EmptyFlagError(name string) error {
	return exit.Usagef("--%s is empty; specify a value or omit the flag", name)
}

func (inv Invocation) checkEmptyValues() error {
	leaf, noun := inv.LeafCommand(), inv.Path[0].Name
	if noun == "serve" { // its flags are settings, and an upgrade must not stop a broker
		return nil
	}
	for _, f := range inv.Flags {
		value := f.Value
		if f.Name != "grep" && f.Name != "text" { // they may search for a comma
			value = strings.Trim(value, ", \t\r\n")
		}
		if value == "" && !slices.Contains(mayBeEmpty, f.Name) && !slices.Contains(mayBeEmpty, leaf.Name+" "+f.Name) {
			return EmptyFlagError(f.Name)
		}
	}
	if i := slices.Index(inv.Args, ""); i >= 0 && noun != "group" { // Kafka has a group with the empty name
		return exit.Usagef("argument %d of %s is empty", i+1, strings.Join(inv.CommandNames(), " "))
	}
	return nil
}
