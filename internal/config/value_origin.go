package config

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Mirrors and restores store values among a topic's settings, and must later distinguish them from
// values that users have set. So a stored value encodes its origin in trailing white space. A
// separate record could get out of sync with the value. Values are trimmed when they are read. A
// user's input is trimmed too, so no user can forge an origin, and setting a value makes it the
// user's. Backups preserve the suffix.

// ValueOrigin identifies what has stored a value in a topic's settings.
type ValueOrigin string

// The origins of a value.
const (
	OriginUser                     ValueOrigin = ""          // also every value that a release before 0.5.0 has stored
	OriginMirrorSource             ValueOrigin = "copied"    // a user has set it on a mirror's source topic
	OriginInherited                ValueOrigin = "inherited" // it was a broker default in the cluster that the topic came from
	OriginMirrorGuard              ValueOrigin = "guard"     // set by a mirror to retain records that the source's value may delete
	OriginRetentionRaisedByRestore ValueOrigin = "raised"    // a restore has raised a retention, so that restored records do not expire
)

// origins is indexed by the number of tabs that end a stored value.
var origins = []ValueOrigin{OriginUser, OriginMirrorSource, OriginInherited, OriginMirrorGuard, OriginRetentionRaisedByRestore}

// OriginSynonym is the name of an additional last synonym in DescribeConfigs. Its value is the
// ValueOrigin of a topic setting that no user has chosen.
const OriginSynonym = "karst.set.as"

// ChosenByUser reports whether a user has chosen the value, in this cluster or at a mirror's source.
func (s ValueOrigin) ChosenByUser() bool { return s == OriginUser || s == OriginMirrorSource }

// StoredValue is the value of a topic setting together with its origin.
type StoredValue struct {
	Value  string
	Origin ValueOrigin
	// Before is the number that a value with OriginRetentionRaisedByRestore has replaced, or "" if
	// the topic had none stored. It is encoded before the tabs, in binary, with a space for 0 and a
	// line feed for 1.
	Before string
}

// ParseStoredValue is the inverse of StoredValue.Text.
func ParseStoredValue(text string) StoredValue {
	s, rest := StoredValue{Value: strings.TrimSpace(text)}, strings.TrimRight(text, "\t")
	if tabs := len(text) - len(rest); tabs < len(origins) {
		s.Origin = origins[tabs]
	}
	if s.Origin == OriginRetentionRaisedByRestore {
		bits := strings.NewReplacer(" ", "0", "\n", "1").Replace(strings.TrimPrefix(rest, s.Value))
		if n, err := strconv.ParseUint(bits, 2, 64); err == nil {
			s.Before = strconv.FormatUint(n, 10)
		}
	}
	return s
}

// Text returns the text to store.
func (s StoredValue) Text() string {
	text := s.Value
	if n, err := strconv.ParseUint(s.Before, 10, 64); err == nil {
		text += strings.NewReplacer("0", " ", "1", "\n").Replace(strconv.FormatUint(n, 2))
	}
	return text + strings.Repeat("\t", slices.Index(origins, s.Origin))
}

// WithoutRedundantDefaults returns a topic's settings without the values of OriginInherited that
// equal this cluster's defaults, so that the topic follows later changes of those defaults.
func (l *Layers) WithoutRedundantDefaults(topic map[string]string) map[string]string {
	defaults := *l
	defaults.Topic, topic = nil, maps.Clone(topic)
	maps.DeleteFunc(topic, func(name, text string) bool {
		return ParseStoredValue(text).Origin == OriginInherited && defaults.TopicValueEquals(name, text)
	})
	return topic
}

// TopicValueEquals reports whether a value, in any valid form, equals the effective value of a
// topic's setting.
func (l *Layers) TopicValueEquals(name, value string) bool {
	o, ok := find(ScopeTopic, name)
	if !ok {
		return false
	}
	have, _, _ := l.effectiveValue(o)
	return have == o.canonicalOrRaw(value)
}
