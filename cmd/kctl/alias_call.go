package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// subcommands are the actions of a tool that takes the action as an operand.
type subcommands map[string]func(context.Context, *link) error

// dispatch connects and runs the subcommand that the call names.
func (a *aliasCall) dispatch(all subcommands) error {
	if len(a.operands) != 1 || all[a.operands[0]] == nil {
		return usage("%s takes one of these commands: %s", a.tool.name, strings.Join(sortedKeys(all), ", "))
	}
	return a.connected(all[a.operands[0]])
}

// connected runs do with a connection and the call's timeout.
func (a *aliasCall) connected(do func(context.Context, *link) error) error {
	l, ctx, hangUp, err := a.open()
	if err != nil {
		return err
	}
	defer hangUp()
	return do(ctx, l)
}

// orElse gives an option a value, unless it has one or the value is empty.
func (a *aliasCall) orElse(name, value string) {
	if !a.has(name) && value != "" {
		a.values[name] = []string{value}
	}
}

// need checks that options were given.
func (a *aliasCall) need(names ...string) error {
	for _, n := range names {
		if a.value(n) == "" {
			return usage("argument --%s is required", n)
		}
	}
	return nil
}

// required reads a number that must be given and must fit into T.
func required[T int16 | int32 | int64](a *aliasCall, name string) (T, error) {
	if err := a.need(name); err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(a.value(name), 10, 64)
	if err != nil || int64(T(n)) != n {
		return 0, usage("--%s %s: want a number that fits into %T", name, a.value(name), T(0))
	}
	return T(n), nil
}

// commaList returns the elements of an option's values, which are separated by commas.
func (a *aliasCall) commaList(name string) []string {
	var out []string
	for e := range strings.SplitSeq(strings.Join(a.values[name], ","), ",") {
		if e = strings.TrimSpace(e); e != "" {
			out = append(out, e)
		}
	}
	return out
}

// padded prints rows with every cell padded to its column's width and followed by sep. least are the smallest widths
// of the first columns.
func (a *aliasCall) padded(rows [][]any, sep string, least ...int) {
	widths := make([]int, len(rows[0]))
	copy(widths, least)
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], len(fmt.Sprint(cell)))
		}
	}
	for _, row := range rows {
		for i, cell := range row {
			fmt.Fprintf(a.s.out, "%-*v%s", widths[i], cell, sep)
		}
		a.print("")
	}
}
