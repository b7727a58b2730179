package config

import (
	"testing"
	"time"
)

func TestTypedBrokerValues(t *testing.T) {
	const dead, seconds = "karst.balance.dead.ms", "leader.imbalance.check.interval.seconds"
	for _, c := range []struct {
		name, value string
		want        time.Duration
	}{
		{dead, " 1h30m ", 90 * time.Minute},
		{dead, "-1", -1},
		{dead, " -5", -1}, // out of range, but a release that did not know the option has stored it
		{dead, "soon", 30 * time.Minute},
		{dead, "9223372036854775807", century},
		{seconds, "7", 7 * time.Second},
		{seconds, "9223372036854775807", century},
	} {
		l := Layers{ClusterDefault: map[string]string{c.name: c.value}}
		if got := l.BrokerDuration(c.name); got != c.want {
			t.Errorf("%s=%s: %s, want %s", c.name, c.value, got, c.want)
		}
	}
	const shutdown = "controlled.shutdown.enable"
	for value, want := range map[string]bool{"true": true, " FALSE": false, "perhaps": true} {
		if l := (Layers{Static: map[string]string{shutdown: value}}); l.BrokerBool(shutdown) != want {
			t.Errorf("%s=%s is not %v", shutdown, value, want)
		}
	}
}
