package config

import (
	"math"
	"strings"
	"testing"
	"time"
)

func stored(t *testing.T, s Scope, name, value string) string {
	t.Helper()
	o, _ := Lookup(s, name)
	text, err := o.StoredText(value)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestNewZeroIsLiteralAndLegacyZeroIsUnlimited(t *testing.T) {
	type values = map[string]string
	const size, bytes, age = "max.message.bytes", "retention.bytes", "retention.ms"
	const week = 7 * 24 * time.Hour
	zero := func(name string) string { return stored(t, ScopeTopic, name, "0") }
	for name, c := range map[string]struct {
		l        Layers
		size     int32
		bytes    int64
		age      time.Duration
		outdated string
	}{
		"command":           {Layers{Topic: values{size: zero(size)}}, 1, -1, week, ""},
		"release":           {Layers{Topic: values{size: "0"}}, math.MaxInt32, -1, week, size},
		"release, as typed": {Layers{Topic: values{size: " 00"}}, math.MaxInt32, -1, week, size},
		"file":              {Layers{Static: values{"message.max.bytes": "0"}}, math.MaxInt32, -1, week, "message.max.bytes"},
		"command over file": {
			Layers{
				Static:         values{"message.max.bytes": "0"},
				ClusterDefault: values{"message.max.bytes": stored(t, ScopeBroker, "message.max.bytes", "0KiB")},
			},
			1, -1, week, "",
		},
		"retention of a command": {Layers{Topic: values{bytes: "0", age: zero(age)}}, 1048588, 0, time.Millisecond, ""},
		"retention of a release": {
			Layers{Topic: values{age: "0"}, Static: values{"log.retention.bytes": "0"}}, 1048588, -1, -1, age,
		},
		"one zero was always literal": {Layers{Topic: values{age: "0"}}, 1048588, -1, 0, ""},
	} {
		got, err := ParseTopic(c.l)
		if err != nil || got.Records.MaxBatchBytes != c.size || got.Retention.Bytes != c.bytes || got.Retention.Age != c.age {
			t.Errorf("%s: %d, %+v, %v", name, got.Records.MaxBatchBytes, got.Retention, err)
		}
		var names []string
		for _, o := range c.l.LegacyZeroSettings() {
			names = append(names, o.Name)
		}
		if strings.Join(names, " ") != c.outdated {
			t.Errorf("%s: outdated are %q", name, names)
		}
	}
}

func TestReplacingAllSettingsPreservesLegacyZeros(t *testing.T) {
	after := map[string]string{"max.message.bytes": exactZero, "retention.ms": exactZero, "retention.bytes": exactZero}
	PreserveLegacyZeros(map[string]string{"max.message.bytes": "0", "retention.ms": "100"}, after)
	if after["max.message.bytes"] != "0" || after["retention.ms"] != exactZero || after["retention.bytes"] != exactZero {
		t.Error(after)
	}
}

func TestZeroAndMinusOneInBrokerSettings(t *testing.T) {
	b, warnings, err := ParseBroker(map[string]string{
		"connections.max.idle.ms": "-1", "max.incremental.fetch.session.cache.slots": "0",
		perIPOption: "0", overridesOption: "127.0.0.1:5", "replica.fetch.wait.max.ms": "0",
	})
	if err != nil {
		t.Fatal(err)
	}
	if b.Network.IdleTimeout != century || b.Fetch.SessionSlots != -1 || b.Network.MaxConnectionsPerIP != 0 {
		t.Errorf("%+v %+v", b.Network, b.Fetch)
	}
	if len(warnings) != 1 || warnings[0].Names[0] != "replica.fetch.wait.max.ms" {
		t.Error(warnings)
	}
	set := map[string]string{perIPOption: stored(t, ScopeBroker, perIPOption, "0")}
	if CheckConnectionLimits(Layers{}, nil, set) == nil ||
		CheckConnectionLimits(Layers{}, nil, map[string]string{"max.connections": "0"}) == nil {
		t.Error("a command may lock out all clients")
	}
	set[overridesOption] = "127.0.0.1:5"
	if b, _, _ = ParseBroker(set); b.Network.MaxConnectionsPerIP != -1 || CheckConnectionLimits(Layers{}, nil, set) != nil {
		t.Errorf("%+v", b.Network)
	}
}

func TestCapitalMIsRejectedInEveryDuration(t *testing.T) {
	for _, s := range Scopes() {
		for _, o := range Options(s) {
			for _, value := range []string{"60M", " 60 M ", "60.0M"} {
				err := o.Check(value)
				if rejected := err != nil && strings.Contains(err.Error(), "1800d for months"); rejected != (o.Unit > UnitBytes) {
					t.Errorf("%s=%s: %v", o.Name, value, err)
				}
			}
		}
	}
	if got := stored(t, ScopeTopic, "retention.bytes", "512M") + " " + stored(t, ScopeTopic, "retention.ms", "6m"); got != "536870912 360000" {
		t.Error(got)
	}
}

func TestGroupSettingsValidInKafkaAreAccepted(t *testing.T) {
	const reset = "share.auto.offset.reset"
	set := map[string]string{
		reset: stored(t, ScopeGroup, reset, "by_duration:pt1h0,5s"), "streams.num.warmup.replicas": "3",
		"consumer.assignor.offload.enable": "false",
	}
	if err := CheckGroup(Layers{}, set); err != nil {
		t.Fatal(err)
	}
	if got := ParseGroup(Layers{Group: set}).Share.ResetDuration; got != time.Hour+time.Second/2 {
		t.Error(got)
	}
}
