package cmdline

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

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
