package cmdline

import (
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// CommandKind classifies a command by its effect on the cluster or on files.
//
// Every command declares its kind, which adds the flags that must be the same everywhere: --dry-run
// and --yes if the command changes something, and the opposite of --wait or --no-wait if it lists
// one of them. RunChange implements those flags. There are three kinds of change, not one, because
// scripts rely on what each command does without --yes.
type CommandKind string

const (
	// KindReadOnly is the kind of a command that changes nothing.
	KindReadOnly CommandKind = "reports"
	// KindMutating is the kind of a command that makes its change without asking for confirmation.
	KindMutating CommandKind = "changes"
	// KindDestructive is the kind of a command that asks for confirmation before it destroys
	// something, unless --yes is given.
	KindDestructive CommandKind = "asks"
	// KindDryRunByDefault is the kind of a command that is a dry run unless --yes is given.
	KindDryRunByDefault CommandKind = "plans"
	// KindSpecial is the kind of a command with rules of its own, such as a server or a stream.
	KindSpecial CommandKind = "special"
)

// KindOf returns the kind that a command has declared, or "". Package cli has no field for
// application data, so the kind is stored in UsageText, which only cli's own help would read.
func KindOf(c *cli.Command) CommandKind { return CommandKind(c.UsageText) }

// IsChange reports whether k is one of the three kinds of change.
func (k CommandKind) IsChange() bool {
	return k == KindMutating || k == KindDestructive || k == KindDryRunByDefault
}

// Command declares c to be of this kind, and returns it. A flag that c already has keeps its text.
func (k CommandKind) Command(c *cli.Command) *cli.Command {
	c.UsageText = string(k)
	for _, f := range slices.Concat(k.changeFlags(), oppositeWaitFlag(c)) {
		if name, _ := declaredNames(f); FindFlag(c.Flags, name) == nil {
			c.Flags = append(slices.Clip(c.Flags), f)
		}
	}
	return c
}

func (k CommandKind) changeFlags() []cli.Flag {
	if k == KindReadOnly || k == KindSpecial {
		return nil
	}
	dryRun := &cli.BoolFlag{Name: "dry-run", Usage: "show the planned changes without applying them"}
	yes := &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"}
	if k == KindDryRunByDefault {
		dryRun.Usage, yes.Usage = dryRun.Usage+" (the default)", "apply the change"
	}
	return []cli.Flag{dryRun, yes}
}

// NoWaitFlag returns --no-wait, for a command that waits until its change is visible on every live
// broker.
func NoWaitFlag() cli.Flag {
	return &cli.BoolFlag{Name: "no-wait", Usage: "do not wait until the change is visible on every live broker"}
}

// oppositeWaitFlag returns whichever of --wait and --no-wait is the command's default. The command
// itself lists the other flag, with a text that describes what it waits for.
func oppositeWaitFlag(c *cli.Command) []cli.Flag {
	switch {
	case FindFlag(c.Flags, "no-wait") != nil:
		return []cli.Flag{&cli.BoolFlag{Name: "wait", Value: true, Usage: "wait until the command has taken effect " +
			"(the default); the opposite of --no-wait"}}
	case FindFlag(c.Flags, "wait") != nil:
		return []cli.Flag{&cli.BoolFlag{Name: "no-wait", Usage: "do not wait; the opposite of --wait"}}
	}
	return nil
}

// reconcileFlags rejects shared flags that contradict each other. If only one of --wait and
// --no-wait is given it sets the other, so an action needs to read only the one that its command
// lists.
func reconcileFlags(c *cli.Context) error {
	if KindOf(c.Command) == KindDryRunByDefault && c.Bool("yes") && c.Bool("dry-run") {
		return exit.Usagef("--yes and --dry-run cannot be used together")
	}
	takesDuration := FlagTakesValue(FindFlag(c.Command.Flags, "wait"))
	switch wait, noWait := c.IsSet("wait"), c.IsSet("no-wait"); {
	case wait && noWait && (takesDuration || c.Bool("wait") == c.Bool("no-wait")):
		return exit.Usagef("--wait and --no-wait cannot be used together")
	case takesDuration && c.Bool("no-wait"):
		return c.Set("wait", "0s")
	case takesDuration:
	case wait:
		return c.Set("no-wait", strconv.FormatBool(!c.Bool("wait")))
	case noWait:
		return c.Set("wait", strconv.FormatBool(!c.Bool("no-wait")))
	}
	return nil
}
