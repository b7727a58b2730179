package configload

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/karstlog/karst/internal/config"
)

// A setting can be given several times: in several sources, and under several names, such as
// log.retention.ms and log.retention.hours. Kafka's images write their variables into one file, so
// a later source overrides only the same name, and then the name with the finest unit wins. Karst's
// own sources override all names of a setting. So does a KAFKA_ variable, if Kafka's rule could
// weaken security or durability.

// layer is a kind of source, in rising order of precedence.
type layer int8

const (
	inFile layer = iota
	inKafkaVariable
	inKarstVariable
	inSet
	inFlag
)

// merge fills l.raw, without the sources that an earlier attempt has rejected.
func (l *loader) merge() {
	for _, s := range l.settings {
		if s.ignorable && l.skipped[s.source] {
			l.warn("this environment variable is ignored, because its value is not valid for "+s.name, s.source)
		}
	}
	candidates := l.candidates(l.skipped)
	for _, name := range slices.Sorted(maps.Keys(candidates)) {
		chosen := l.choose(candidates[name])
		for _, s := range chosen {
			l.raw[s.name] = s
		}
		l.warnOverridden(chosen[0], candidates[name])
	}
}

// candidates groups the settings by option, without the ignorable ones that were rejected.
func (in *input) candidates(skipped map[string]bool) map[string][]setting {
	candidates := map[string][]setting{}
	for _, s := range in.settings {
		if !s.ignorable || !skipped[s.source] {
			first := namesOf(s.name)[0]
			candidates[first] = append(candidates[first], s)
		}
	}
	return candidates
}

// choose returns the candidates for one option that are not overridden. The first one takes effect.
func (l *loader) choose(candidates []setting) []setting {
	literals, kafkas := applyKarstPrecedence(candidates), l.readAsKafka(candidates)
	literal, kafka := literals[0], kafkas[0]
	if literal.normalized() == kafka.normalized() {
		return literals
	}
	if l.skipped[literal.source] || !mayWeakenProtection(kafka, literal) {
		return kafkas
	}
	o := config.ProblematicSetting{
		Name: literal.name, Source: config.SourceStatic,
		Reason: fmt.Sprintf("Karst uses %s, whereas Kafka would use %s", literal.origin(), kafka.origin()),
		Fix:    "the two values conflict, so remove the unwanted one on every broker",
	}
	if literal.source == kafka.source {
		o.Reason = "Karst preserves the backslashes in " + literal.source + ", whereas Kafka's container images " +
			"remove one level of escaping"
		o.Fix = "set the intended value in " + ownVariableOf(literal.name) + ", which is read literally"
	}
	l.warn(o.Reason+"; "+o.Fix, o.Name)
	l.kafkaDifferences = append(l.kafkaDifferences, o)
	literals[0].ignorable = literal.source == kafka.source
	return literals
}

// applyKarstPrecedence is applyPrecedence with the rules of Karst's own sources.
func applyKarstPrecedence(candidates []setting) []setting {
	return applyPrecedence(candidates, func(setting) bool { return true })
}

// applyPrecedence returns the last setting of each name, the finest unit first. A setting also
// overrides the other names in earlier layers, if exclusive is true of either setting.
func applyPrecedence(candidates []setting, exclusive func(setting) bool) (left []setting) {
	for _, s := range candidates {
		left = append(slices.DeleteFunc(left, func(earlier setting) bool {
			return earlier.name == s.name || earlier.layer < s.layer && (exclusive(s) || exclusive(earlier))
		}), s)
	}
	names := namesOf(left[0].name)
	slices.SortFunc(left, func(a, b setting) int { return slices.Index(names, a.name) - slices.Index(names, b.name) })
	return left
}

// readAsKafka is applyPrecedence with the rules of the image for which the variables were written.
// If the image is not known, all variables count, and the longer of two retention values wins.
func (in *input) readAsKafka(candidates []setting) []setting {
	left := in.readAs(in.dialect, candidates)
	if in.dialect == anyImage && isRetention(left[0].name) {
		for _, d := range []dialect{apache, bitnami} {
			if slices.ContainsFunc(candidates, func(s setting) bool { return s.dialect() == d }) {
				if other := in.readAs(d, candidates); isSafer(other[0], left[0]) {
					left = other
				}
			}
		}
	}
	return left
}

// readAs leaves out the variables of the other image, unless nothing else gives the setting.
func (in *input) readAs(d dialect, candidates []setting) []setting {
	known := slices.DeleteFunc(slices.Clone(candidates), func(s setting) bool {
		return d != anyImage && s.dialect() != anyImage && s.dialect() != d
	})
	if len(known) == 0 {
		known = candidates
	}
	// Kafka does not start with two different ids, so there is no behaviour to imitate.
	left := applyPrecedence(known, func(s setting) bool { return !in.isKafkaSource(s) || s.name == "node.id" })
	for i := range left {
		left[i].value, _ = left[i].valueViaImage()
	}
	return left
}

// isKafkaSource reports whether Kafka also reads the setting's source.
func (in *input) isKafkaSource(s setting) bool {
	return s.layer <= inKafkaVariable || s.layer == inSet && in.o.KafkaCompat
}

// mayWeakenProtection reports whether Kafka's value may be less safe than the literal one.
func mayWeakenProtection(kafka, literal setting) bool {
	switch o, _ := config.Lookup(config.ScopeBroker, literal.name); {
	case o.Sensitive:
		return kafka.normalized() == ""
	case !isProtection(literal.name):
		return false
	case literal.source == kafka.source:
		// Without its backslash, \. in a rule matches more, and \, in a name means another user.
		return strings.Contains(intendedEscapes.Replace(literal.value), `\`)
	}
	return !isSafer(kafka, literal)
}

var intendedEscapes = strings.NewReplacer(`\\`, "", "\\\n", "", "\\\r", "", `\:`, "", `\=`, "", `\u`, "")

func hasAny(name string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) })
}

func isRetention(name string) bool { return hasAny(name, "retention.") && !hasAny(name, ".check.") }

// isSecurity reports whether an option is about encryption, authentication or ACLs.
func isSecurity(name string) bool {
	return hasAny(name, "ssl.", ".tls", ".key", ".sse", "sasl.", "password", "users", "listener", "security.",
		"reauth", ".oidc.", "token.", "principal.", "authorizer.", ".acl.", "config.providers")
}

// isProtection reports whether an option is about security or durability.
func isProtection(name string) bool {
	return isSecurity(name) || hasAny(name, "durability", "flush.", "insync", "replication.factor", "unclean.")
}

// isSafer reports whether a is known to keep more records than b, or to protect them better.
func isSafer(a, b setting) bool {
	x, errX := strconv.ParseInt(a.normalized(), 10, 64)
	y, errY := strconv.ParseInt(b.normalized(), 10, 64)
	switch numbers := errX == nil && errY == nil; {
	case numbers && isRetention(a.name):
		return y >= 0 && (x < 0 || x > y)
	case numbers && hasAny(a.name, "insync", "replication.factor"):
		return x > y
	case numbers && hasAny(a.name, "flush."):
		return x > 0 && x < y
	case hasAny(a.name, "unclean.", "allow.everyone."):
		return a.normalized() == "false"
	}
	return strings.HasSuffix(a.name, "ssl.client.auth") && a.normalized() == "required"
}

// warnOverridden warns when one spelling of a setting overrides another that has a different value.
// It is silent in the expected cases: a variable overrides the same name in a file, or Karst's own
// sources override Kafka's.
func (l *loader) warnOverridden(winner setting, candidates []setting) {
	if slices.ContainsFunc(l.kafkaDifferences, func(o config.ProblematicSetting) bool { return o.Name == winner.name }) {
		return
	}
	for _, s := range candidates {
		replaced := s.layer < winner.layer && !l.isKafkaSource(winner) ||
			s.name == winner.name && (s.layer != inKafkaVariable || s.source == winner.source || s.layer < winner.layer)
		if !replaced && s.normalized() != winner.normalized() {
			l.warn("Karst uses "+winner.origin()+", which takes precedence over "+s.origin(), winner.name)
		}
	}
}

// namesOf lists all names of a setting, in the order in which Kafka looks for them.
func namesOf(name string) []string {
	o, _ := config.Lookup(config.ScopeBroker, name)
	for _, names := range [][]string{{"node.id", "broker.id"}, {"log.dirs", "log.dir"}, o.Synonyms} {
		if slices.Contains(names, name) {
			return names
		}
	}
	return []string{name}
}

// normalized returns the value in a form that is the same for all candidates with the same effect.
func (s setting) normalized() string {
	o, _ := config.Lookup(config.ScopeBroker, s.name)
	value, err := o.Canonical(s.value)
	if err != nil {
		return strings.TrimSpace(s.value)
	}
	if !slices.Contains(o.Synonyms, s.name) {
		return value
	}
	n, _ := strconv.ParseInt(value, 10, 64) // it is canonical
	millis := map[config.Unit]int64{config.UnitMilliseconds: 1, config.UnitMinutes: 60_000, config.UnitHours: 3_600_000}
	return strconv.FormatInt(max(-1, n*millis[o.Unit]), 10)
}

// origin names a setting in a message. Only numbers are shown, since a text may hold a secret.
func (s setting) origin() string {
	value := ""
	if o, _ := config.Lookup(config.ScopeBroker, s.name); o.Type == config.TypeInt || o.Type == config.TypeLong {
		if number, err := o.Canonical(s.value); err == nil && !s.secret {
			value = "=" + number
		}
	}
	if s.layer == inKafkaVariable || s.layer == inKarstVariable {
		return s.source + value
	}
	return s.name + value + " (" + s.source + ")"
}
