package settings

import (
	"slices"
	"strings"

	"github.com/karstlog/karst/config"
)

// A protection that is off unless a setting has a value is also off if that value got lost: in a
// template whose variable was not set, or in a Secret that nobody has filled. So a setting of this
// kind that is given, but empty, is never taken in silence, whatever its source. Earlier releases
// ran with such values, so they are treated as in outdated.go, and karst.allow.empty accepts them.
//
// The check is not part of each option's valid values, because it depends on other settings whether
// an empty value turns anything off, and because an empty variable never becomes a setting.

// protection is a setting whose empty value can turn a protection off.
type protection struct {
	name   string
	effect string                    // what follows from the empty value
	isOff  func(*config.Broker) bool // whether it follows with these settings
}

var protections = []protection{
	{"karst.store.key", "objects are stored without encryption", func(b *config.Broker) bool { return b.Store.URL != "" }},
}

// checkEmptyProtections reports the protections that an empty value turns off. b is nil if the
// settings have other errors.
func (l *outdatedReview) checkEmptyProtections(b *config.Broker) {
	if b == nil {
		return
	}
	for _, p := range protections {
		source := l.emptySource(p.name)
		if source == "" || !p.isOff(b) || slices.Contains(b.AllowEmpty, p.name) {
			continue
		}
		l.reportMisreadValue(config.Outdated{
			Name: p.name, Reason: "its value from " + source + " is empty, so " + p.effect,
			Fix: "give it a value; if that is intended, remove it or set karst.allow.empty=" +
				strings.Join(append(slices.Clip(b.AllowEmpty), p.name), ","),
		})
	}
}

// emptySource returns where a setting was given without a value. It returns "" if the setting has a
// value, or was not given at all.
func (l *loader) emptySource(name string) string {
	switch {
	case l.has(name):
		return ""
	case l.given(name):
		return l.raw[name].source
	}
	return l.emptyVariables[name]
}
