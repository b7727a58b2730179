package cmdline

import (
	"context"
	"flag"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// Context applies the flag values, and returns the cli.Context for the command's action.
//
// kctl does not use cli.App: Parse has already found the command, and kctl has its own help and
// usage errors. Completion and the Kafka-compatible tools also need a context without running a
// command.
func (inv Invocation) Context(ctx context.Context) (*cli.Context, error) {
	leaf := inv.LeafCommand()
	set := flag.NewFlagSet(leaf.Name, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, f := range leaf.Flags {
		if err := f.Apply(set); err != nil {
			return nil, err
		}
	}
	if err := set.Parse(inv.Argv()[1+len(inv.Path):]); err != nil {
		return nil, exit.Usagef("%s", err)
	}
	for _, f := range leaf.Flags {
		if err := inv.fixFlagValues(set, f.Names()); err != nil {
			return nil, err
		}
	}
	c := &cli.Context{Context: ctx}
	for _, command := range inv.Path {
		c = cli.NewContext(nil, set, c)
		c.Command = command
	}
	return c, nil
}

// fixFlagValues copies a flag's value to the flag's aliases. It also undoes package cli's splitting
// of lists at commas: cleanup.policy=compact,delete is one value.
func (inv Invocation) fixFlagValues(set *flag.FlagSet, names []string) error {
	var given string
	var values []string
	for _, f := range inv.Flags {
		if slices.Contains(names, f.Name) {
			given, values = f.Name, append(values, strings.TrimSpace(f.Value))
		}
	}
	if len(values) == 0 {
		return nil
	}
	switch value := set.Lookup(given).Value.(type) {
	case *cli.StringSlice:
		*value = *cli.NewStringSlice(values...)
	case *cli.IntSlice: // the aliases of a list flag already share its value
	default:
		for _, name := range names {
			if err := set.Set(name, value.String()); err != nil {
				return err
			}
		}
	}
	return nil
}

// Run runs the action of the command that c holds.
func Run(c *cli.Context) error {
	if err := reconcileFlags(c); err != nil {
		return err
	}
	if before := c.Command.Before; before != nil {
		if err := before(c); err != nil {
			return err
		}
	}
	return c.Command.Action(c)
}
