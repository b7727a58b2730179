package config

import (
	"math"
	"slices"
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
	if err != nil || len(warnings) != 1 || warnings[0].Text != "cannot load com.example.Mine; groups are assigned by range" {
		t.Errorf("%v, %v", warnings, err)
	}
	if got := ParseGroup(Layers{Static: static}).Consumer.Assignors; !slices.Equal(got, []string{"range"}) {
		t.Error(got)
	}
}

func TestGroupSettingsThatCannotWorkAreRefused(t *testing.T) {
	for name, value := range map[string]string{"errors.deadletterqueue.topic.name": "__consumer_offsets", "streams.assignor.name": "mine"} {
		if CheckGroup(Layers{}, map[string]string{name: value}) == nil {
			t.Errorf("%s=%s is accepted", name, value)
		}
	}
}
