package health

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A default differs between brokers either during a rolling change, or because a line is missing
// from some broker's configuration file. A cluster-wide value permanently overrides all files, so
// the advice never recommends a built-in value that only a minority of the brokers uses.

// valueGroup is the set of brokers that have the same value for a default.
type valueGroup struct {
	value    string
	brokers  []int32
	explicit int // the number of brokers that set the value explicitly
}

// compare orders the larger group first. Of two groups of equal size, the one in which more brokers
// set the value explicitly comes first.
func (c valueGroup) compare(o valueGroup) int {
	return cmp.Or(len(o.brokers)-len(c.brokers), o.explicit-c.explicit)
}

// groupByValue groups the brokers by their value, and sorts the groups with valueGroup.compare.
func groupByValue(d kctlmsg.DefaultSettingMismatch) (groups []valueGroup) {
	for _, id := range slices.Sorted(maps.Keys(d.Values)) {
		at := slices.IndexFunc(groups, func(c valueGroup) bool { return c.value == d.Values[id] })
		if at < 0 {
			at, groups = len(groups), append(groups, valueGroup{value: d.Values[id]})
		}
		groups[at].brokers = append(groups[at].brokers, id)
		if slices.Contains(d.Explicit, id) {
			groups[at].explicit++
		}
	}
	slices.SortStableFunc(groups, valueGroup.compare)
	return groups
}

// hasWinner reports whether the first group sorts strictly before all others.
func hasWinner(groups []valueGroup) bool { return len(groups) > 1 && groups[0].compare(groups[1]) < 0 }

// adviceForMismatch recommends the value that most brokers have. In a tie, the user must choose.
func adviceForMismatch(d kctlmsg.DefaultSettingMismatch) string {
	value, text, subject := "VALUE", "the same value", "This"
	groups := groupByValue(d)
	if hasWinner(groups) {
		value, text = groups[0].value, "the value from "+FormatBrokerIDs(groups[0].brokers)
	}
	fix := "set " + text + " in every broker's configuration, and restart the changed brokers one at a time"
	switch o, _ := config.Lookup(config.ScopeBroker, d.Names[0]); {
	case o.Update == config.UpdateReadOnly:
	case len(d.Dynamic) > 0:
		fix = clusterWideAdvice(d, value)
	default:
		fix += ". Alternatively, " + clusterWideAdvice(d, value)
		subject = "Either option"
	}
	if hasWinner(groups) {
		fix += deletionWarning(subject, d, value)
	}
	return fix
}

// clusterWideAdvice returns the advice to set a cluster-wide value. It omits --yes, so that a
// command that deletes records shows its plan and asks for confirmation.
func clusterWideAdvice(d kctlmsg.DefaultSettingMismatch, value string) string {
	fix := fmt.Sprintf("set a cluster-wide value, which overrides all configuration files: `kctl config set broker "+
		"default %s=%s`",
		humanize.ShellQuote(d.Names[0]), humanize.ShellQuote(value))
	for _, id := range d.Dynamic {
		fix += fmt.Sprintf(", then `kctl config unset broker %d %s`", id, humanize.ShellQuote(d.Names[0]))
	}
	return fix
}

// deletionWarning returns a sentence about the data that is deleted once all brokers have the
// value, or "" if none is.
func deletionWarning(subject string, d kctlmsg.DefaultSettingMismatch, value string) string {
	if !d.AffectsDeletion || value == d.Effective {
		return ""
	}
	if records := recordsDeletedBy(d.Names[0], value); records != "" {
		return fmt.Sprintf(". %s deletes %s, whether consumed or not, in every topic that does not override "+
			"the setting", subject, records)
	}
	return fmt.Sprintf(". %s deletes any data that is retained with %s=%s but not with the new value",
		subject, d.Names[0], d.Effective)
}

// recordsDeletedBy describes the records that a default deletes. It returns "" for a default that
// has little effect on the size of the logs.
func recordsDeletedBy(name, value string) string {
	text := settingText(name, value)
	return map[string]string{
		"log.retention.ms":                  "the records older than " + text,
		"log.retention.bytes":               "the oldest records of each partition that exceeds " + text + " bytes",
		"log.cleanup.policy":                "the records eligible for cleanup under the " + text + " policy",
		"log.cleaner.min.compaction.lag.ms": "the superseded records older than " + text,
	}[name]
}

// shorterDefaults returns the defaults that would free disk space, but are not in effect because
// some broker has a value that retains more. For each, it also returns the advice that puts the
// shorter value into effect.
func (s *Snapshot) shorterDefaults() (names, fixes []string) {
	for _, d := range s.expiryStatus().Mismatches {
		name, groups := d.Names[0], groupByValue(d)
		for i, c := range groups {
			isIntended := c.explicit > 0 || i == 0 && hasWinner(groups)
			if isIntended && c.value != d.Effective && recordsDeletedBy(name, c.value) != "" {
				names = append(names, name)
				fixes = append(fixes, fmt.Sprintf("make all brokers use the %s value from %s, "+
					"which retains less data. To do so, %s%s",
					name, FormatBrokerIDs(c.brokers), clusterWideAdvice(d, c.value), deletionWarning("This", d, c.value)))
				break
			}
		}
	}
	return names, fixes
}
