package kafkatools

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

// A grammar describes which options have an effect on each action of a tool. All other options are
// handled in one place, checkOptions, before the tool connects. An option that seems to narrow a
// deletion must never be ignored, so it is an error. If no data can be lost, checkOptions only
// warns, since scripts may pass such options.
type grammar struct {
	actions      []action
	byOperand    bool       // the action is a subcommand, and not an option
	repeatable   nameList   // every value of these options is used; for others, only the last
	precedence   []nameList // in each list, the earliest option that is given overrides the rest
	singleValued nameList   // every action rejects a second value for these options
	// dependsOn maps an option to the options of which at least one must be given for it to have an
	// effect.
	dependsOn map[string]nameList
}

// An action is one operation of a tool, such as --create. A tool with a single operation has one
// action without a name.
type action struct {
	name     string
	requires nameList // a|b requires either option
	accepts  nameList // in addition to the required options and connectionOptions
	// destructive reports whether a call deletes or overwrites data. Such a call rejects every
	// option that has no effect, except those in tolerates, which Kafka's tool accepts too.
	destructive func(*toolCall) bool
	tolerates   nameList
	precedence  []nameList // in addition to the tool's lists
	rejects     nameList   // options that are an error when they have no effect
	advice      string     // shown when an option is rejected
}

// nameList is a space-separated list of names.
type nameList string

func (w nameList) list() []string { return strings.Fields(strings.ReplaceAll(string(w), "|", " ")) }

func (w nameList) has(name string) bool { return slices.Contains(w.list(), name) }

func (w nameList) String() string { return "--" + strings.Join(w.list(), " or --") }

const (
	serverOptions     nameList = "bootstrap-server bootstrap-servers bootstrap-controller"
	clientFileOptions nameList = "command-config admin.config producer.config consumer.config config-file"
	connectionOptions          = serverOptions + " " + clientFileOptions
)

func always(*toolCall) bool { return true }

func (a *toolCall) hasAny(names nameList) bool { return slices.ContainsFunc(names.list(), a.has) }

// checkOptions determines the call's action, and rejects or removes each option that has no effect
// on it.
func (a *toolCall) checkOptions() error {
	g, ok := grammars[a.tool.name]
	if !ok {
		return nil // the tool has no options of its own
	}
	act, err := g.choose(a)
	if err != nil {
		return err
	}
	a.action = act.name
	title := strings.TrimSpace(a.tool.name + " " + act.name)
	if act.name != "" && !g.byOperand {
		title = "--" + act.name
	}
	for need := range strings.FieldsSeq(string(act.requires)) {
		if !slices.ContainsFunc(nameList(need).list(), a.isSet) {
			return exit.Usagef("Missing required argument: %s needs %s", title, nameList(need))
		}
	}
	destructive := act.destructive != nil && act.destructive(a)
	for _, o := range a.tool.options {
		why, kept := g.whyUnused(a, act, title, o.name)
		if why == "" {
			continue
		}
		if act.rejects.has(o.name) || kept != nil && g.singleValued.has(o.name) || destructive && !act.tolerates.has(o.name) {
			return &exit.Error{Status: exit.Usage, Text: why + "; nothing was changed", Advice: act.advice}
		}
		if kept != nil {
			why += "; only the last one is used"
		}
		a.s.Warn("%s", why)
		a.values[o.name] = kept
	}
	return nil
}

// isSet reports whether an option is given, with a value if it takes one. A group's name may be
// empty.
func (a *toolCall) isSet(name string) bool {
	o, _ := a.option(name)
	return a.has(name) && (o.kind == switchOption || a.value(name) != "" || name == "group")
}

func (g grammar) choose(a *toolCall) (_ action, err error) {
	var names []string
	for _, act := range g.actions {
		names = append(names, act.name)
	}
	name := ""
	if g.byOperand {
		name = strings.Join(a.operands, " ")
	} else if names[0] != "" {
		name, err = a.exactlyOneOf(names...)
	}
	if i := slices.Index(names, name); i >= 0 {
		return g.actions[i], nil
	}
	slices.Sort(names)
	return action{}, cmp.Or(err,
		exit.Usagef("%s requires one of these commands: %s", a.tool.name, strings.Join(names, ", ")))
}

func (act action) uses(option string) bool {
	return option == act.name || act.requires.has(option) || act.accepts.has(option) || connectionOptions.has(option)
}

// whyUnused returns the reason why some values of an option have no effect, and the values that
// remain in effect. The reason is "" if all values are used.
func (g grammar) whyUnused(a *toolCall, act action, title, option string) (why string, kept []string) {
	values := a.values[option]
	switch {
	case values == nil:
		return "", nil
	case !act.uses(option) && option == "dry-run":
		return title + " does not support a dry run", nil
	case !act.uses(option):
		return fmt.Sprintf("--%s has no effect with %s", option, title), nil
	case g.dependsOn[option] != "" && !a.hasAny(g.dependsOn[option]):
		return fmt.Sprintf("--%s has no effect without %s", option, g.dependsOn[option]), nil
	}
	for _, precedence := range slices.Concat([]nameList{serverOptions, clientFileOptions}, g.precedence, act.precedence) {
		names := precedence.list()
		for _, stronger := range names[:max(slices.Index(names, option), 0)] {
			if a.has(stronger) && act.uses(stronger) {
				return fmt.Sprintf("--%s has no effect with --%s", option, stronger), nil
			}
		}
	}
	if !g.repeatable.has(option) && slices.ContainsFunc(values, func(v string) bool { return v != values[0] }) {
		return fmt.Sprintf("--%s has multiple arguments", option), values[len(values)-1:]
	}
	return "", nil
}
