package expiry

import (
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// asRelease080 replaces what a broker knows of broker 1 with the report of a broker of 0.8.0.
func asRelease080(r *testCluster, s *State, static settings) {
	b, _ := r.im.Broker(1)
	s.reports.remove(1)
	s.reports.set(1, SettingsReport{b.Incarnation, static})
}

func TestUsesFsyncOnlyIfCurrentIncarnationReportsIt(t *testing.T) {
	r := newTestCluster(t, nil, settings{durability: "cache"}, nil)
	s := r.brokers[2].State
	want := func(d PeerDefaults, id metadata.BrokerID, fsync bool) {
		t.Helper()
		if got := d.UsesFsync(r.im, id, 3, nil); got != fsync {
			t.Errorf("broker %d uses fsync: %t", id, got)
		}
	}
	want(s.PeerDefaults(), 1, true)
	want(s.PeerDefaults(), 2, false)
	outdated := s.PeerDefaults()
	outdated.Incarnations[1] = uuid.UUID{99}
	want(outdated, 1, false)
	asRelease080(r, s, nil)
	want(s.PeerDefaults(), 1, false)
	asRelease080(r, s, settings{durability: "fsync"})
	want(s.PeerDefaults(), 1, true)
}

func TestUpgradeAloneReportsNoDurabilityDifference(t *testing.T) {
	for value, differences := range map[string]int{"": 0, "cache": 0, "fsync": 1} {
		upgraded := settings{}
		if value != "" {
			upgraded[durability] = value
		}
		r := newTestCluster(t, nil, upgraded, upgraded)
		asRelease080(r, r.brokers[2].State, nil)
		if got := r.brokers[2].DefaultMismatches(r.im, r.read(r.brokers[2])); len(got) != differences {
			t.Errorf("with %q on the upgraded brokers: %+v", value, got)
		}
	}
}
