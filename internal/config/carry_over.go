package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A mirror, a restore and an import take settings to another cluster, whose defaults may differ.
// The columns "carry" and "weaker" of options.tsv decide for all of them, so that nobody can add a
// setting without saying how it travels.

// CarryPolicy says how a setting travels to another cluster. Each kind goes at least as far as the one
// before it.
type CarryPolicy int8

// The ways in which a setting travels.
const (
	// CarryNever: the setting belongs to work of the old cluster, such as a reassignment.
	CarryNever CarryPolicy = iota + 1
	// CarryOnRestoreWithStore is CarryOnRestore for a setting that a cluster without an object store refuses.
	CarryOnRestoreWithStore
	// CarryOnRestore: each site's operator chooses. A restore and an import replace a site, and take the
	// setting along. A mirror does not.
	CarryOnRestore
	// CarryOverridable is CarryIfSet, but a copy may have its own value while its source has none.
	CarryOverridable
	// CarryIfSet: the setting travels if it is set on the topic or group itself.
	CarryIfSet
	// CarryWithDefault: the value travels even if it is only a default of the brokers.
	CarryWithDefault
	// CarryRetention is CarryWithDefault for a setting with which another value can remove more records.
	CarryRetention
)

var carryWords = [...]string{"", "never", "object store", "site", "choice", "own", "keep", "records"}

// CarryPolicyOf returns how a setting travels. An unknown one counts as CarryIfSet, so that the cluster
// which gets it either takes it or says why not.
func CarryPolicyOf(s Scope, name string) CarryPolicy {
	if o, ok := find(s, name); ok {
		return o.carry
	}
	return CarryIfSet
}

// Mirrored reports whether a mirror copies the setting.
func (c CarryPolicy) Mirrored() bool { return c >= CarryOverridable }

// Restored reports whether the setting goes to a cluster that replaces the old one.
func (c CarryPolicy) Restored(hasStore bool) bool {
	return c > CarryOnRestoreWithStore || c == CarryOnRestoreWithStore && hasStore
}

// WithDefault reports whether a default of the old brokers travels too.
func (c CarryPolicy) WithDefault() bool { return c >= CarryWithDefault }

// WeakeningEffect returns, as a clause, what clients lose if a setting has the value here and no longer the
// value there. It returns "" if they lose nothing, or if a value is invalid.
func (o Option) WeakeningEffect(here, there string) (harm string) {
	when, harm, _ := strings.Cut(o.weaker, ": ")
	here, hereErr := o.Canonical(here)
	there, thereErr := o.Canonical(there)
	if hereErr != nil || thereErr != nil || here == there {
		return ""
	}
	h, _ := strconv.ParseInt(here, 10, 64) // both are 0 unless the option is a number
	t, _ := strconv.ParseInt(there, 10, 64)
	if when == here || when == "lower" && h < t || when == "higher" && h > t {
		return harm
	}
	return ""
}

// parseCarry reads the two columns. weaker is empty, or "WHEN: HARM", where WHEN is "lower",
// "higher" or a value.
func (o *Option) parseCarry(carry, weaker string) error {
	o.carry, o.weaker = CarryPolicy(slices.Index(carryWords[:], carry)), weaker
	if o.carry < CarryNever || o.carry.WithDefault() && o.Scope != ScopeTopic {
		return fmt.Errorf("invalid carry column %q: expected one of %q (the last two are valid only for topic "+
			"settings)", carry, carryWords[1:])
	}
	when, harm, _ := strings.Cut(weaker, ": ")
	if weaker != "" && (harm == "" || when != "lower" && when != "higher" && o.Check(when) != nil) {
		return fmt.Errorf("invalid weaker column %q: expected \"WHEN: EFFECT\", where WHEN is lower, higher or a "+
			"value", weaker)
	}
	return nil
}
