package process

import (
	"fmt"
	"maps"
	"slices"
)

// This file is the part of the model that computes which settings a topic must have.

// modelSettings is the result of the users' changes to a topic's settings at one site.
type modelSettings struct {
	bornAt string            // the site whose defaults the topic has
	chosen map[string]string // without the retention, and what only one site has; "" if unset
	// changed has the names that users have set or unset here since a failover. It is nil if the
	// topic has not been through a failover.
	changed map[string]bool

	retention int64
	setHere   bool // a user has set the retention at this site
	guarded   bool // the mirror keeps it in place of the source's
	// sourceRetention is the retention that the source had when this topic was adopted. It is 0 once
	// the topic follows the source's retention.
	sourceRetention int64
	declines        bool // no user has chosen sourceRetention since the sites were last equal
}

func (t *modelSettings) noteChange(name string) {
	if t.changed != nil {
		t.changed[name] = true
	}
}

func (t *modelSettings) untouched(name string) bool { return t.changed != nil && !t.changed[name] }

func (t *modelSettings) setRetention(millis int64) {
	t.retention, t.setHere, t.guarded = millis, true, false
	t.noteChange("retention.ms")
}

func (t *modelSettings) takeRetention(source modelSettings) {
	t.retention, t.setHere, t.guarded = source.retention, false, source.guarded
}

func (t *modelSettings) adopt(source modelSettings) {
	t.sourceRetention, t.declines = source.retention, source.guarded || source.untouched("retention.ms")
	if t.guarded {
		t.sourceRetention = 0
	}
}

func (t *modelSettings) followsRetention(source modelSettings) bool {
	if t.declines && source.retention == t.sourceRetention && source.retention != t.retention {
		return false
	}
	return t.sourceRetention == 0 || source.retention < t.sourceRetention || source.retention >= t.retention
}

// following returns the settings of a mirror topic that has caught up. t is zero for a new mirror
// topic.
func (t *modelSettings) following(source modelSettings, ownRetention bool) modelSettings {
	next := *t
	next.bornAt, next.chosen, next.changed = source.bornAt, maps.Clone(source.chosen), nil
	for name, value := range t.chosen {
		if source.untouched(name) {
			next.chosen[name] = value
		}
	}
	switch {
	case ownRetention && t.retention == 0:
		next.retention, next.guarded = -1, true
	case ownRetention || !t.followsRetention(source):
	case source.retention >= t.retention || t.retention == 0:
		next.takeRetention(source)
		next.sourceRetention = 0
	default: // a shorter retention waits
		next.guarded, next.sourceRetention = !t.setHere, 0
	}
	return next
}

func (t *modelSettings) differences(topic string, found topicContent) (wrong []string) {
	want := map[string]string{"retention.ms": fmt.Sprint(t.retention)}
	maps.Copy(want, t.chosen)
	for name, value := range want {
		got := found.settings[name]
		if value == "" && !slices.Contains(found.own, name) {
			got = ""
		}
		if got != value {
			wrong = append(wrong, fmt.Sprintf("%s of %s is %q, want %q", name, topic, got, value))
		}
	}
	return wrong
}

// unexpectedOverrides lists what is wrong with the settings that are set on a topic that is not a
// mirror topic. Besides its users' settings, it must have only the defaults of its first site that
// this site does not share.
func (t *modelSettings) unexpectedOverrides(found topicContent, site string,
	defaults map[string]map[string]string,
) (wrong []string) {
	for _, name := range found.own {
		inherited := defaults[t.bornAt][name] != defaults[site][name]
		if t.chosen[name] == "" && name != "retention.ms" && tiering[name] == "" && !inherited {
			wrong = append(wrong, name+"="+found.settings[name])
		}
	}
	for name, value := range defaults[t.bornAt] {
		if got := found.settings[name]; got != value {
			wrong = append(wrong, fmt.Sprintf("%s=%s in place of %s", name, got, value))
		}
	}
	return slices.Sorted(slices.Values(wrong))
}
