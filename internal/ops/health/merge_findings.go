package health

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/lazyregexp"
)

const (
	// maxNamedSubjects is how many subjects a merged finding names. Similar findings are merged
	// only if there are more than this.
	maxNamedSubjects = 3
	// maxTargetBytes bounds the list of topics in a command, if the command can look them up
	// instead.
	maxTargetBytes = 1000
)

// MergedFinding represents one or more similar findings. If there are several, its subject has
// their number and a few names, and its fix covers all of them.
type MergedFinding struct {
	Finding
	All []Finding
}

// MergeFindings merges findings that differ only in names and numbers, so that one problem in 500
// topics does not bury the rest. It is meant for display; programs get the individual findings. A
// merged finding takes the position of its first member. Findings must be redacted before they are
// merged.
func MergeFindings(found []Finding) (out []MergedFinding) {
	mergeKeys, equal := make([]string, len(found)), map[string][]Finding{}
	for i, f := range found {
		mergeKeys[i] = f.mergeKey()
		equal[mergeKeys[i]] = append(equal[mergeKeys[i]], f)
	}
	done := map[string]bool{}
	for i, f := range found {
		switch all := equal[mergeKeys[i]]; {
		case len(all) <= maxNamedSubjects || f.root: // each root finding has its own effects below it
			out = append(out, MergedFinding{f, found[i : i+1 : i+1]})
		case !done[mergeKeys[i]]:
			out, done[mergeKeys[i]] = append(out, MergedFinding{mergeSimilar(all), all}), true
		}
	}
	return out
}

// mergeKey returns a string that is equal for findings that may be merged.
func (f Finding) mergeKey() string {
	words := []string{f.ID, f.Label(), f.Cause, f.Mirror}
	if target, fix := f.sharedFix(); target != "" {
		return strings.Join(append(words, fix), " ")
	}
	for word := range strings.FieldsSeq(f.Evidence) {
		word = strings.TrimRight(word, ".,:;")
		isNumber := strings.ContainsFunc(word, unicode.IsDigit) || word == "B" || strings.HasSuffix(word, "iB")
		isError := strings.Contains(word, "_") && word == strings.ToUpper(word) // such as HTTP_500
		if (isError || !isNumber) && word != f.Topic && word != f.Group {
			words = append(words, strings.TrimSuffix(word, "s"))
		}
	}
	return strings.Join(words, " ")
}

func mergeSimilar(all []Finding) Finding {
	first := all[0]
	f := Finding{
		ID: first.ID, Severity: first.Severity, Subject: mergedSubject(all), Evidence: first.Evidence,
		Fix: mergedFix(all), Mirror: first.Mirror, Cause: first.Cause, Weakness: first.Weakness, ownFix: first.ownFix,
		Accepted: first.Accepted,
	}
	for _, other := range all {
		f.For = max(f.For, other.For)
	}
	if slices.ContainsFunc(all, func(other Finding) bool { return other.Evidence != first.Evidence }) {
		example := first.Evidence
		if name := first.baseSubject(); !strings.HasPrefix(example, name+" ") && !strings.HasPrefix(example, name+":") {
			example = name + ": " + example
		}
		f.Evidence = "for example, " + example
	}
	return f
}

func mergedSubject(all []Finding) string {
	var names []string
	seen, topics, groups := map[string]bool{}, true, true
	for _, f := range all {
		name := f.baseSubject()
		topics, groups = topics && name == f.Topic, groups && strings.HasPrefix(name, "group ")
		if !seen[name] {
			names, seen[name] = append(names, name), true
		}
	}
	count, more := fmt.Sprint(len(all), " times"), ""
	if topics {
		count = fmt.Sprint(len(names), " topics")
	} else if groups && len(names) > 1 {
		count = fmt.Sprint(len(names), " groups")
		for i := range names {
			names[i] = strings.TrimPrefix(names[i], "group ")
		}
	}
	if len(names) > maxNamedSubjects {
		names, more = names[:maxNamedSubjects], fmt.Sprintf(" and %d more", len(names)-maxNamedSubjects)
	}
	return count + ": " + strings.Join(names, ", ") + more
}

func mergedFix(all []Finding) string {
	first := all[0]
	if !slices.ContainsFunc(all, func(f Finding) bool { return f.Fix != first.Fix }) {
		return first.Fix
	}
	target, fix := first.sharedFix()
	if target == "" {
		return fmt.Sprintf("run `kctl doctor --only %s -o wide` to see the fix for each finding. The fix for %s is: %s",
			first.ID, first.baseSubject(), first.Fix)
	}
	var targets []string
	for _, f := range all {
		targets = append(targets, f.FixTarget())
	}
	list := strings.Join(targets, " ")
	// The same command fixes all targets of these checks, so selecting the targets by id includes
	// no topic that should be left alone.
	uniform := []string{lowMinISRID, "unclean-elections", "single-replica", "two-replicas", "too-few-brokers"}
	if len(list) > maxTargetBytes && slices.Contains(uniform, first.ID) {
		list = targetsOf(first.ID)
	} else if strings.Contains(" "+list, " -") {
		list = "-- " + list
	}
	return strings.ReplaceAll(fix, targetMark, list)
}

// targetsOf returns the last arguments of a command, which look up the targets of a check's findings.
func targetsOf(id string) string {
	return "-- $(kctl doctor --only " + humanize.ShellQuote(id) + " -o 'go={{.target}}' 2>/dev/null)"
}

// targetMark is the placeholder for the list of topics in a shared fix.
const targetMark = "\x00"

// sharedCommand matches the commands, as humanize.Command writes them, that have a variant for many
// topics. Commands that discard records are deliberately excluded, because a person must decide
// that for each topic.
var sharedCommand = lazyregexp.New(`kctl\s(?:config set topic (?:-- )?([\w.-]+) ([\w.]+=[\w-]+)` +
	`|partition reassign (?:([\w.:,-]+) (-r \d+ --yes)|(-r \d+ --yes) -- ([\w.:,-]+)))`)

// sharedFix splits a fix into the topic or partitions that it changes, and a template that works
// for many targets. The target is empty if the fix contains any other command.
func (f Finding) sharedFix() (target, fix string) {
	var targets []string
	fix = sharedCommand().ReplaceAllStringFunc(f.Fix, func(command string) string {
		m := sharedCommand().FindStringSubmatch(command)
		targets = append(targets, m[1]+m[3]+m[6])
		if m[2] != "" {
			return "kctl topic alter -c " + m[2] + " " + targetMark
		}
		return "kctl partition reassign " + m[4] + m[5] + " " + targetMark
	})
	if f.Group != "" || len(targets) != strings.Count(f.Fix, "kctl ") || len(slices.Compact(targets)) != 1 {
		return "", ""
	}
	return targets[0], fix
}

// FixTarget returns the topic, or TOPIC:P,P, that the fix changes, if the fix's command accepts
// many targets. It returns "" for other fixes.
func (f Finding) FixTarget() string {
	target, _ := f.sharedFix()
	return target
}
