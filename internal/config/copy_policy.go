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

// CopyPolicy defines when a setting is carried over to another cluster. Each policy applies in at
// least the cases of the one before it.
type CopyPolicy int8

// The carry policies.
const (
	// CopyNever is for a setting that belongs to an operation in the old cluster, such as a
	// reassignment.
	CopyNever CopyPolicy = iota + 1
	// CopyOnRestoreWithObjectStore is like CopyOnRestore, for a setting that a cluster without an
	// object store rejects.
	CopyOnRestoreWithObjectStore
	// CopyOnRestore is for a setting that each site's operator chooses. A restore and an import
	// replace a site, so they carry the setting over. A mirror does not.
	CopyOnRestore
	// CopyIfSetAllowOverride is like CopyIfSet, but a mirror topic may have its own value while its
	// source has none.
	CopyIfSetAllowOverride
	// CopyIfSet carries a setting over if it is set on the topic or group itself.
	CopyIfSet
	// CopyIncludingDefault carries the value over even if it is only a default of the brokers.
	CopyIncludingDefault
	// CopyRetentionSetting is like CopyIncludingDefault, for a setting where a different value can delete
	// more records.
	CopyRetentionSetting
)

var copyPolicyWords = [...]string{"", "never", "object store", "site", "choice", "own", "keep", "records"}

// CopyPolicyOf returns the carry policy of a setting. An unknown setting counts as CopyIfSet, so
// that the destination cluster either accepts it or returns an error.
func CopyPolicyOf(s Scope, name string) CopyPolicy {
	if o, ok := find(s, name); ok {
		return o.carry
	}
	return CopyIfSet
}

// AppliesToMirror reports whether a mirror copies the setting.
func (c CopyPolicy) AppliesToMirror() bool { return c >= CopyIfSetAllowOverride }

// AppliesToRestore reports whether the setting is carried over to a cluster that replaces the old one.
func (c CopyPolicy) AppliesToRestore(hasStore bool) bool {
	return c > CopyOnRestoreWithObjectStore || c == CopyOnRestoreWithObjectStore && hasStore
}

// IncludesBrokerDefault reports whether a default of the old brokers is carried over too.
func (c CopyPolicy) IncludesBrokerDefault() bool { return c >= CopyIncludingDefault }

// DescribeLostGuarantee returns a clause that describes the guarantee which clients lose if the setting's
// value is here instead of there. It returns "" if they lose none, or if a value is invalid.
func (o Option) DescribeLostGuarantee(here, there string) (harm string) {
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
	o.carry, o.weaker = CopyPolicy(slices.Index(copyPolicyWords[:], carry)), weaker
	if o.carry < CopyNever || o.carry.IncludesBrokerDefault() && o.Scope != ScopeTopic {
		return fmt.Errorf("invalid carry column %q: expected one of %q (the last two are valid only for topic "+
			"settings)", carry, copyPolicyWords[1:])
	}
	when, harm, _ := strings.Cut(weaker, ": ")
	if weaker != "" && (harm == "" || when != "lower" && when != "higher" && o.Check(when) != nil) {
		return fmt.Errorf("invalid weaker column %q: expected \"WHEN: EFFECT\", where WHEN is lower, higher or a "+
			"value", weaker)
	}
	return nil
}
