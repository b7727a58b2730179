package config

import (
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestGroupSettingsOverrideTheBrokersWithinItsBounds(t *testing.T) {
	c := ParseGroup(Layers{
		Group:          map[string]string{"streams.num.standby.replicas": "2", "share.session.timeout.ms": "50s"},
		ClusterDefault: map[string]string{"group.consumer.assignment.interval.ms": "7"},
		Static:         map[string]string{"group.streams.max.standby.replicas": "1", "group.share.session.timeout.ms": "46000"},
	})
	if c.Streams.Standbys != 1 || c.Share.SessionTimeout != 50*time.Second || c.Consumer.AssignmentInterval != 7*time.Millisecond {
		t.Errorf("%+v", c)
	}
}

func TestShareResetByDuration(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"P2D": 48 * time.Hour, "PT5M": 5 * time.Minute, "P1DT1H0.25S": 25*time.Hour + 250*time.Millisecond, "P999999999999D": math.MaxInt64,
	} {
		c := ParseGroup(Layers{Group: map[string]string{"share.auto.offset.reset": "by_duration:" + text}}).Share
		if c.OffsetReset != "by_duration" || c.ResetDuration != want {
			t.Errorf("%s: %s %v, want %v", text, c.OffsetReset, c.ResetDuration, want)
		}
	}
}

func TestAssignorPluginsAreReportedAndSkipped(t *testing.T) {
	static := map[string]string{"group.consumer.assignors": "com.example.Mine,org.apache.kafka.coordinator.group.assignor.RangeAssignor"}
	_, warnings, err := ParseBroker(static)
	if err != nil || len(warnings) != 1 || warnings[0].Text != "cannot load com.example.Mine; groups will use the range assignor" {
		t.Errorf("%v, %v", warnings, err)
	}
	if got := ParseGroup(Layers{Static: static}).Consumer.Assignors; !slices.Equal(got, []string{"range"}) {
		t.Error(got)
	}
}

func TestInvalidGroupSettingsAreRejected(t *testing.T) {
	for name, value := range map[string]string{"errors.deadletterqueue.topic.name": "__consumer_offsets", "streams.assignor.name": "mine"} {
		if CheckGroup(Layers{}, map[string]string{name: value}) == nil {
			t.Errorf("%s=%s is accepted", name, value)
		}
	}
}

var groupOption = regexp.MustCompile(`^(group\.(consumer|share|streams|coordinator)|errors\.deadletterqueue)\.`)

// configuresGroups reports whether a broker option reaches the code through ParseGroup.
func configuresGroups(name string) bool {
	return groupOption.MatchString(name) && name != "group.share.max.share.sessions"
}

func isGroupBound(name string) bool {
	for _, bounds := range groupBounds {
		if slices.Contains(bounds[:], name) {
			return true
		}
	}
	return false
}

// testOfGroupOption returns the name of the test that covers a group option or bound. A group's
// option and its default fill the same field, so a test may name either.
func testOfGroupOption(o Option, named map[string]bool) string {
	own := strings.TrimPrefix(o.Name, "group.")
	if _, ofGroup := find(ScopeGroup, own); ofGroup && (named[own] || named["group."+own]) {
		return "TestHonouredGroupSettingsAreParsed"
	}
	if isGroupBound(o.Name) {
		return "TestBrokerBoundsGroupSettings"
	}
	return ""
}

func TestHonouredGroupSettingsAreParsed(t *testing.T) {
	values := map[string]string{
		"share.auto.offset.reset": "earliest", "share.isolation.level": "read_uncommitted", "group.consumer.assignors": "range",
		"group.consumer.migration.policy": "disabled", "group.coordinator.rebalance.protocols": "classic",
	}
	for _, o := range slices.Concat(Options(ScopeGroup), Options(ScopeBroker)) {
		if o.Treatment != SupportFull || o.Scope == ScopeBroker && (!configuresGroups(o.Name) || isGroupBound(o.Name)) {
			continue
		}
		value := values[o.Name]
		if _, bounded := groupBounds[o.Name]; bounded {
			_, hi := new(Layers).bounds(o.Name)
			value = strconv.FormatInt(hi, 10)
		} else if value == "" {
			value = nonDefaultValue(t, &o)
		}
		l := Layers{Group: map[string]string{o.Name: value}}
		if o.Scope == ScopeBroker {
			l = Layers{Static: l.Group}
		}
		if reflect.DeepEqual(ParseGroup(l), ParseGroup(Layers{})) {
			t.Errorf("%s=%s is honoured and changes no setting of a group", o.Name, value)
		}
	}
}

func TestBrokerBoundsGroupSettings(t *testing.T) {
	for name, bounds := range groupBounds {
		for i, inward := range []int{1, -1} {
			bound, ok := find(ScopeBroker, bounds[i])
			if !ok {
				continue
			}
			edge, _ := strconv.Atoi(bound.Default)
			set, tighter := map[string]string{name: bound.Default}, map[string]string{bound.Name: strconv.Itoa(edge + inward)}
			if err := CheckGroup(Layers{}, set); err != nil || CheckGroup(Layers{Static: tighter}, set) == nil {
				t.Errorf("%v is not bounded by %v: %v", set, tighter, err)
			}
		}
	}
}
