package configload

import (
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/properties"
)

// dialect identifies which of Kafka's container images reads an environment variable. Each image
// ignores the variables of the other.
type dialect int8

const (
	anyImage dialect = iota
	apache           // and Confluent
	bitnami
)

// dialect returns the image that reads the setting. It is anyImage except for a variable that names
// one of Kafka's options.
func (s setting) dialect() dialect {
	switch {
	case s.layer != inKafkaVariable || isOwnOption(s.name):
		return anyImage
	case strings.HasPrefix(s.source, "KAFKA_CFG_"):
		return bitnami
	}
	return apache
}

// dialectOf recognizes the image by the variables that it requires in order to start.
func dialectOf(variables []setting) dialect {
	found := anyImage
	for _, s := range variables {
		if slices.Contains([]string{"node.id", "process.roles", "zookeeper.connect"}, s.name) {
			if found != anyImage && found != s.dialect() {
				return anyImage
			}
			found = s.dialect()
		}
	}
	return found
}

// valueViaImage returns the value that Java reads after a Kafka image has written the variable into
// a properties file. If the text does not form exactly one property there, it is returned unchanged
// and whole is false: Kafka would lose a part of it, or the next variable.
func (s setting) valueViaImage() (value string, whole bool) {
	if s.dialect() == anyImage || s.fromFile {
		return s.value, true
	}
	props, err := properties.Parse("this=" + s.value + "\nnext=")
	if err != nil || len(props) != 2 || props[1].Name != "next" {
		return s.value, false
	}
	return props[0].Value, true
}

// warnOfDifferences warns about input that Karst always reads differently from Kafka, because
// Kafka's interpretation cannot be what the operator meant.
func (l *loader) warnOfDifferences() {
	for _, given := range l.settings {
		o, _ := config.Lookup(config.ScopeBroker, given.name)
		if o.Treatment != config.SupportFull || isOwnOption(o.Name) || l.raw[given.name].source != given.source {
			continue
		}
		if _, whole := given.valueViaImage(); !whole {
			l.warn("Karst reads "+given.source+" literally, whereas Kafka's container images truncate a value at "+
				"a line break and treat backslashes as escape characters", given.name)
		}
		text := given.rawText
		if given.dialect() != anyImage && !given.fromFile {
			text = given.value
		} else if o.Sensitive {
			text = "" // see checkSecret
		}
		if utf8.RuneCountInString(text) != len(text) {
			l.warn("the value is read as UTF-8, but Kafka reads it as ISO 8859-1", given.name)
		}
		if l.isKafkaSource(given) && isThrottleRate(given.name) {
			l.warn("Karst applies this setting from the static configuration, whereas Kafka accepts it only as a "+
				"dynamic setting", given.name)
		}
		if given.afterBOM {
			l.warn("Karst applies this line, whereas Kafka ignores it because the file begins with a byte order mark",
				given.name)
		}
		if d := given.dialect(); d != anyImage && l.dialect != anyImage && d != l.dialect {
			l.warn("the environment mixes the variable names of different Kafka container images; Karst applies "+
				given.source+", but your previous Kafka image may have ignored it", given.name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.env.empty)) {
		o, _ := config.Lookup(config.ScopeBroker, name)
		variable := l.env.empty[name]
		if strings.HasPrefix(variable, "KAFKA_") && !isOwnOption(name) && o.Treatment == config.SupportFull &&
			o.Check("") == nil && l.raw[name].layer == inFile && (l.has(name) || o.Default != "") {
			l.warn(variable+" is empty, so Karst treats it as unset, whereas the Apache Kafka image sets an empty value",
				name)
		}
	}
}

func isThrottleRate(name string) bool {
	return hasAny(name, ".throttled.rate", "replica.alter.log.dirs.io.")
}
