package kafkatools

import (
	"context"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
)

// subcommands maps the names of a tool's actions to their functions.
type subcommands map[string]func(context.Context, *toolCall, *admin.Client) error

// dispatch connects and runs the subcommand that the call names.
func (a *toolCall) dispatch(all subcommands) error {
	return a.withClient(all[a.action])
}

// withClient runs do with a connection and the call's timeout.
func (a *toolCall) withClient(do func(context.Context, *toolCall, *admin.Client) error) error {
	l, ctx, closeClient, err := a.open()
	if err != nil {
		return err
	}
	defer closeClient()
	return do(ctx, a, l)
}

// setDefault gives an option a value, unless it has one or the value is empty.
func (a *toolCall) setDefault(name, value string) {
	if !a.has(name) && value != "" {
		a.values[name] = []string{value}
	}
}

// requiredNumber reads a number that must be given and must fit into T.
func requiredNumber[T int16 | int32 | int64](a *toolCall, name string) (T, error) {
	if a.value(name) == "" {
		return 0, exit.Usagef("argument --%s is required", name)
	}
	n, err := strconv.ParseInt(a.value(name), 10, 64)
	if err != nil || int64(T(n)) != n {
		most := int64(math.MaxInt64) >> (64 - 8*binary.Size(T(0)))
		return 0, exit.Usagef("--%s %s: must be an integer from %d to %d", name, a.value(name), -most-1, most)
	}
	return T(n), nil
}

// numberOr reads a number that must fit into T, if it is given.
func numberOr[T int16 | int32](a *toolCall, name string, otherwise T) (T, error) {
	if a.value(name) == "" {
		return otherwise, nil
	}
	return requiredNumber[T](a, name)
}

// commaList returns the elements of an option's values, which are separated by commas.
func (a *toolCall) commaList(name string) []string {
	var out []string
	for e := range strings.SplitSeq(strings.Join(a.values[name], ","), ",") {
		if e = strings.TrimSpace(e); e != "" {
			out = append(out, e)
		}
	}
	return out
}

// printPadded prints rows with every cell padded to its column's width and followed by sep. The
// parameter least gives the minimum widths of the first columns.
func (a *toolCall) printPadded(rows [][]any, sep string, least ...int) {
	widths := make([]int, len(rows[0]))
	copy(widths, least)
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], len(ui.EscapeToOneLine(fmt.Sprint(cell))))
		}
	}
	for _, row := range rows {
		for i, cell := range row {
			fmt.Fprintf(a.s.Out, "%-*v%s", widths[i], ui.EscapeToOneLine(fmt.Sprint(cell)), sep)
		}
		a.print("")
	}
}

// trimmedValues returns all values of an option without surrounding spaces.
func (a *toolCall) trimmedValues(name string) (values []string) {
	for _, v := range a.values[name] {
		values = append(values, strings.TrimSpace(v))
	}
	return values
}

// selectingOptions are the options that would widen a selection or disable a protection if an empty
// value were treated as absent. Unlike kctl's own flags, all other options may be empty, because
// scripts for Kafka rely on that.
var selectingOptions = []string{
	"topic", "topic-id", "topic-list", "topic-partitions", "partition", "include", "whitelist", "broker-list",
	"entity-name", "input-topic", "input-topics", "intermediate-topics", "internal-topics", "transactional-id-pattern",
	"path-to-json-file", "throttle", "isolation-level",
	"command-config", "admin.config", "consumer.config", "producer.config", "config-file",
}

func isEmptyList(value string) bool { return strings.Trim(value, ", \t") == "" }
