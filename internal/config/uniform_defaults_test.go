package config

import (
	"strings"
	"testing"
)

func TestLongestRetentionAppliesOnAllBrokers(t *testing.T) {
	pairs := func(text string) map[string]string {
		m := map[string]string{}
		for pair := range strings.FieldsSeq(text) {
			name, value, _ := strings.Cut(pair, "=")
			m[name] = value
		}
		return m
	}
	const zeros = "log.retention.ms=0 log.retention.bytes=0"
	for _, c := range []struct{ a, b, topic, cluster, want string }{
		{a: "log.retention.hours=8760", want: "retention.ms=31536000000"},
		{a: "log.retention.hours=1", want: "retention.ms=604800000"},
		{a: "log.retention.hours=-1", b: "log.retention.ms=9223372036854775807", want: "retention.ms=-1"},
		{a: "log.retention.hours=8760", topic: "retention.ms=5", want: "retention.ms=5"},
		{a: "log.retention.hours=8760", cluster: "log.retention.ms=5", want: "retention.ms=5"},
		{a: "log.retention.bytes=9", want: "retention.bytes=-1"},
		{a: zeros, want: "retention.ms=-1 retention.bytes=-1"},
		{a: "log.cleanup.policy=compact", want: "cleanup.policy="},
		{a: "log.cleanup.policy=compact", topic: "cleanup.policy=delete", want: "cleanup.policy=delete"},
		{
			a: "log.cleanup.policy=compact,delete", b: "log.cleanup.policy=delete,compact",
			want: "cleanup.policy=compact,delete",
		},
		{a: "log.cleaner.min.compaction.lag.ms=7", want: "min.compaction.lag.ms=7"},
		{a: "log.cleaner.delete.retention.ms=7", want: "delete.retention.ms=86400000"},
		{a: "offsets.retention.minutes=99999", want: "offsets.retention.minutes=99999"},
		{a: "karst.backup=true", b: "log.cleaner.enable=false", want: "karst.backup=true log.cleaner.enable=false"},
	} {
		for _, statics := range [][2]string{{c.a, c.b}, {c.b, c.a}} {
			l := Layers{
				Topic: pairs(c.topic), ClusterDefault: pairs(c.cluster), Static: pairs(statics[0]),
				Peers: func() []PeerSettings { return []PeerSettings{{Static: UniformDefaultSettings(pairs(statics[1]))}} },
			}
			wanted := pairs(c.want)
			for _, setting := range UniformDefaults() {
				got, _ := setting.Value(l)
				if want, ok := wanted[setting.Name]; ok && got == want {
					delete(wanted, setting.Name)
				}
			}
			if len(wanted) > 0 {
				t.Errorf("%q beside %q does not give %v", statics[0], statics[1], wanted)
			}
		}
	}
}

func TestOptionStaysUnsetUnlessAllBrokersSetIt(t *testing.T) {
	const name = "offsets.retention.minutes"
	set := map[string]string{name: "10080"}
	for _, own := range []map[string]string{nil, set} {
		for _, other := range []map[string]string{nil, set} {
			l := Layers{Static: own, Peers: func() []PeerSettings { return []PeerSettings{{Static: set}, {Static: other}} }}
			if got := l.IsSetOnAllBrokers(name); got != (own != nil && other != nil) {
				t.Errorf("%v beside %v gives %t", own, other, got)
			}
		}
	}
}

func TestABrokerDescribesItsOwnValue(t *testing.T) {
	const name = "offsets.retention.minutes"
	l := Layers{Peers: func() []PeerSettings { return []PeerSettings{{Static: map[string]string{name: "99999"}}} }}
	if v, _ := l.BrokerValue(name); v.Value != "10080" || l.BrokerInt(name) != 99999 {
		t.Errorf("it shows %s, and goes by %d", v.Value, l.BrokerInt(name))
	}
}
