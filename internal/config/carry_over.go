package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A mirror, a restore and an import carry settings over to another cluster, whose defaults may
// differ. All three follow the columns "carry" and "weaker" of options.tsv, so a setting cannot be
// added without defining whether it is carried over.

// CarryPolicy defines when a setting is carried over to another cluster. Each policy applies in at
// least the cases of the one before it.
type CarryPolicy int8

// The carry policies.
const (
	// CarryNever is for a setting that belongs to an operation in the old cluster, such as a
	// reassignment.
	CarryNever CarryPolicy = iota + 1
	// CarryOnRestoreWithStore is like CarryOnRestore, for a setting that a cluster without an
	// object store rejects.
	CarryOnRestoreWithStore
	// CarryOnRestore is for a setting that each site's operator chooses. A restore and an import
	// replace a site, so they carry the setting over. A mirror does not.
	CarryOnRestore
	// CarryOverridable is like CarryIfSet, but a mirror topic may have its own value while its
	// source has none.
	CarryOverridable
	// CarryIfSet carries a setting over if it is set on the topic or group itself.
	CarryIfSet
	// CarryWithDefault carries the value over even if it is only a default of the brokers.
	CarryWithDefault
	// CarryRetention is like CarryWithDefault, for a setting where a different value can delete
	// more records.
	CarryRetention
)

var carryWords = [...]string{"", "never", "object store", "site", "choice", "own", "keep", "records"}

// CarryPolicyOf returns the carry policy of a setting. An unknown setting counts as CarryIfSet, so
// that the destination cluster either accepts it or returns an error.
func CarryPolicyOf(s Scope, name string) CarryPolicy {
	if o, ok := find(s, name); ok {
		return o.carry
	}
	return CarryIfSet
}

// Mirrored reports whether a mirror copies the setting.
func (c CarryPolicy) Mirrored() bool { return c >= CarryOverridable }

// Restored reports whether the setting is carried over to a cluster that replaces the old one.
func (c CarryPolicy) Restored(hasStore bool) bool {
	return c > CarryOnRestoreWithStore || c == CarryOnRestoreWithStore && hasStore
}

// WithDefault reports whether a default of the old brokers is carried over too.
func (c CarryPolicy) WithDefault() bool { return c >= CarryWithDefault }

// WeakeningEffect returns a clause that describes the guarantee which clients lose if the setting's
// value is here instead of there. It returns "" if they lose none, or if a value is invalid.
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
