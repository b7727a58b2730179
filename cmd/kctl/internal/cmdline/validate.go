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

// ExpandShortForms rewrites `--version`, `explain 19` and `explain retention.ms` to the commands they stand for.
func ExpandShortForms(argv []string) []string {
	if len(argv) == 1 && slices.Contains([]string{"--version", "-version", "-v", "-V"}, argv[0]) {
		return []string{"version"}
	}
	if len(argv) < 2 || argv[0] != "explain" {
		return argv
	}
	_, notNumber := strconv.Atoi(argv[1])
	_, isSetting := config.Lookup(config.ScopeBroker, argv[1])
	switch {
	case notNumber == nil || len(exit.LookupErrors(argv[1:2])) > 0:
		return slices.Insert(slices.Clone(argv), 1, "error")
	case isSetting || strings.Contains(argv[1], ".") && argv[1][0] != '-':
		return slices.Insert(slices.Clone(argv), 1, "config")
	}
	return argv
}

// Validate refuses arguments for a command that takes none, a second --file, empty values, and
// values that only another tool accepts.
func (inv Invocation) Validate() error {
	leaf := inv.Leaf()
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

// overriddenFlags returns the values that do not count, because their flag takes one and gets another later.
func (inv Invocation) overriddenFlags() (dropped []FlagValue) {
	for _, f := range inv.Flags {
		list, ok := FindFlag(inv.Leaf().Flags, f.Name).(cli.DocGenerationSliceFlag)
		if ok && list.IsSliceFlag() || f.Value == inv.Value(f.Name) {
			continue
		}
		dropped = append(dropped, f)
	}
	return dropped
}

// mayHoldSecret matches NAME=VALUE of a flag for a secret's file, where users also put the secret
// itself, and of any URL or USER:PASSWORD@.
var mayHoldSecret = lazyregexp.New(`^[^=]*(password|secret|token|-key)|://|:.*@`)

// Warnings returns a warning for each flag that probably does not do what was meant: a later value
// replaces it, or it looks like a flag of the program that the command runs. They are no errors,
// because scripts override their own defaults by repeating a flag.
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
	at := slices.Index(strings.Fields(inv.Leaf().ArgsUsage), "PROGRAM")
	return at >= 0 && at < len(inv.Args)
}

// An unset variable in a script leaves a flag or an argument empty. Most commands would read that
// as "not given", which is all topics, no throttle, or another cluster. So an empty value is
// refused before any command runs. The exceptions are listed, and not the flags that select or
// protect, so that a new flag is safe.

// mayBeEmpty lists the flags whose empty value is data, or stands for a default that neither
// selects nor protects. An entry holds for all commands, or begins with the name of one.
var mayBeEmpty = []string{
	"key", "client-id", "alias", "compatibility-group",

	"output", "color", "sort", "format", "timeout", "wait", "every", "warn", "crit",
	"file", "input", "parse", "gen", "key-enc", "value-enc", "message", "key-message", "timestamp",
	"acks", "compression", "rate", "commit", "mechanism", "install-dir", "valid",
	"duration", "warm-up", "size", "batch-size", "broker-cpu", "register type", "check type",
}

// EmptyFlagError is the error for a flag that must have a value.
func EmptyFlagError(name string) error {
	return exit.Usagef("--%s is empty; specify a value or omit the flag", name)
}

func (inv Invocation) checkEmptyValues() error {
	leaf, noun := inv.Leaf(), inv.Path[0].Name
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
		return exit.Usagef("argument %d of %s is empty", i+1, strings.Join(inv.Names(), " "))
	}
	return nil
}
