package expiry

import (
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

var aYear = settings{"log.retention.hours": "8760"}

func TestDefaultsOfDownBrokerApplyUntilItIsRemoved(t *testing.T) {
	r := newTestCluster(t, aYear, nil, nil)
	r.wantRetention(year)
	r.stop(r.brokers...)
	r.brokers[2].stored = PeerMessage{}
	r.start(r.brokers[2])
	r.round()
	if !r.brokers[2].PeerDefaults().Incomplete {
		t.Error("a new disk goes by its own file before it has heard another broker")
	}
	r.start(r.brokers[1])
	r.round()
	r.wantRetention(year)
	r.brokers = r.brokers[1:]
	r.round()
	r.wantRetention(7 * day)
}

func TestOldReportDoesNotReplaceNewerOne(t *testing.T) {
	r := newTestCluster(t, nil, nil, nil)
	r.stop(r.brokers[0], r.brokers[2])
	r.brokers[0].static = aYear
	r.start(r.brokers[0])
	r.round()
	r.stop(r.brokers[0])
	r.start(r.brokers[2])
	r.brokers[1].Merge(r.brokers[2].stored) // the outdated broker calls first
	r.round()
	r.wantRetention(year)
}

func TestDifferenceAgeResetsWhenAValueChanges(t *testing.T) {
	r := newTestCluster(t, aYear, nil, settings{"log.retention.minutes": "10080"})
	want := func(age time.Duration, dynamic ...metadata.BrokerID) {
		t.Helper()
		d := r.brokers[2].DefaultMismatches(r.im, r.read(r.brokers[2]))
		if len(d) != 1 || d[0].UnchangedFor != age || d[0].Effective != "31536000000" || !slices.Equal(d[0].Dynamic, dynamic) {
			t.Errorf("%+v, want an age of %s", d, age)
		}
	}
	set := func(broker string) {
		r.apply(metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceBroker, Name: broker},
			Set:      settings{"log.retention.ms": "31536000000"},
		})
	}
	want(0)
	r.pass(time.Hour)
	want(time.Hour)
	set("2")
	want(0, 2)
	set("")
	if d := r.brokers[2].DefaultMismatches(r.im, r.read(r.brokers[2])); d != nil {
		t.Errorf("with a value for all brokers: %+v", d)
	}
}
