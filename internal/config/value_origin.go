package config

import (
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Mirrors and restores store values among a topic's settings, and must later tell them from those
// of users. So a stored value says who has set it, in white space at its end. A separate record
// could come apart from the value. Values are trimmed when they are read. What a user sets is
// trimmed too, so no user can write a mark, and setting a value makes it the user's. Backups keep
// the marks.

// ValueOrigin says how a value has come into a topic's settings.
type ValueOrigin string

// The setters.
const (
	OriginUser            ValueOrigin = ""          // also all that releases before 0.5.0 have stored
	OriginMirrorSource    ValueOrigin = "copied"    // a user has set it at a mirror's source
	OriginInherited       ValueOrigin = "inherited" // it was a default of the brokers that the topic has come from
	OriginMirrorGuard     ValueOrigin = "guard"     // a mirror keeps records with it that the source's value may delete
	OriginRaisedByRestore ValueOrigin = "raised"    // a restore has raised a retention, so that nothing expires on arrival
)

// origins is indexed by the number of tabs that end a stored value.
var origins = []ValueOrigin{OriginUser, OriginMirrorSource, OriginInherited, OriginMirrorGuard, OriginRaisedByRestore}

// OriginSynonym is the name of a last synonym in DescribeConfigs. Its value is the ValueOrigin of a
// topic's setting that no user has chosen.
const OriginSynonym = "karst.set.as"

// ChosenByUser reports whether a user has chosen the value, in this cluster or at a mirror's source.
func (s ValueOrigin) ChosenByUser() bool { return s == OriginUser || s == OriginMirrorSource }

// StoredValue is a value among a topic's settings.
type StoredValue struct {
	Value  string
	Origin ValueOrigin
	// Before is the number that a OriginRaisedByRestore value has replaced, or "" if the topic had none stored. It
	// stands before the tabs, in binary, with a space for 0 and a line feed for 1.
	Before string
}

// ParseStored is the reverse of StoredValue.Text.
func ParseStored(text string) StoredValue {
	s, rest := StoredValue{Value: strings.TrimSpace(text)}, strings.TrimRight(text, "\t")
	if tabs := len(text) - len(rest); tabs < len(origins) {
		s.Origin = origins[tabs]
	}
	if s.Origin == OriginRaisedByRestore {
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

// WithoutRedundantDefaults returns a topic's settings without the OriginInherited values that equal this
// cluster's defaults, so that the topic follows those from now on.
func (l *Layers) WithoutRedundantDefaults(topic map[string]string) map[string]string {
	defaults := *l
	defaults.Topic, topic = nil, maps.Clone(topic)
	maps.DeleteFunc(topic, func(name, text string) bool {
		return ParseStored(text).Origin == OriginInherited && defaults.TopicValueEquals(name, text)
	})
	return topic
}

// TopicValueEquals reports whether a value, in any spelling, is the one in force for a topic's setting.
func (l *Layers) TopicValueEquals(name, value string) bool {
	o, ok := find(ScopeTopic, name)
	if !ok {
		return false
	}
	have, _, _ := l.effectiveValue(o)
	return have == o.canonicalOrRaw(value)
}
