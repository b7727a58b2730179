package cmdline

import (
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/config"
)

// synonyms are the words that other tools use for kctl's commands.
var synonyms = map[string]string{"ls": "list", "rm": "delete", "del": "delete", "show": "describe", "info": "describe"}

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
	case notNumber == nil || len(exit.ErrorsNamed(argv[1:2])) > 0:
		return slices.Insert(slices.Clone(argv), 1, "error")
	case isSetting || strings.Contains(argv[1], ".") && argv[1][0] != '-':
		return slices.Insert(slices.Clone(argv), 1, "config")
	}
	return argv
}

// RefuseUnused refuses input that a command would ignore: arguments when it takes none, and a second --file.
func (inv Invocation) RefuseUnused() error {
	leaf := inv.Leaf()
	if leaf == nil || inv.help {
		return nil
	}
	if leaf.ArgsUsage == "" && len(inv.Args) > 0 {
		return exit.Usagef("too many arguments: %s", strings.Join(inv.Args, " "))
	}
	if slices.ContainsFunc(inv.Flags, func(f FlagValue) bool { return f.Name == "file" && f.Value != inv.Value("file") }) {
		return exit.Usagef("--file is given more than once; run the command once for each file")
	}
	return inv.refuseEmpty()
}

// DroppedSelections returns the topics and groups that a later value of their flag replaces. Some
// commands take several, so users expect that of all.
func (inv Invocation) DroppedSelections() (dropped []FlagValue) {
	for _, flag := range inv.Leaf().Flags {
		single, ok := flag.(*cli.StringFlag)
		if !ok || !strings.Contains(single.Name, "topic") && !strings.Contains(single.Name, "group") {
			continue
		}
		for _, f := range inv.Flags {
			if f.Name == single.Name && f.Value != inv.Value(f.Name) {
				dropped = append(dropped, f)
			}
		}
	}
	return dropped
}
