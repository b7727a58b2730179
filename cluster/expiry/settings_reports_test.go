package expiry

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
)

// newConvergedCluster returns a cluster in which every broker knows that the others have all
// reports.
func newConvergedCluster(t *testing.T, statics ...settings) *testCluster {
	r := newTestCluster(t, statics...)
	r.round()
	r.sent = 0
	return r
}

func TestARestartSendsEachPeerOnlyTheNewReport(t *testing.T) {
	const n = 20
	r := newConvergedCluster(t, make([]settings, n)...)
	r.round()
	if r.sent != 0 {
		t.Errorf("an idle round sent %d reports", r.sent)
	}
	r.stop(r.brokers[0])
	r.brokers[0].static = aYear
	r.start(r.brokers[0])
	r.round()
	r.wantRetention(year)
	// The restarted broker exchanges all reports with each peer, and other calls carry at most one.
	if limit := 3 * n * n; r.sent > limit {
		t.Errorf("a restart sent %d reports, want at most %d", r.sent, limit)
	}
}

func TestADiscardedReportIsResentUntilTheHashMatches(t *testing.T) {
	r := newConvergedCluster(t, nil, nil, nil)
	restarted, relay, lagging := r.brokers[0], r.brokers[1], r.brokers[2]
	outdated := lagging.cluster
	r.stop(restarted)
	restarted.static = aYear
	r.start(restarted)
	r.call(restarted, relay)
	r.stop(restarted)
	lagging.UpdateMembers(outdated) // it has not applied the new registration yet
	for range 3 {
		if q, _ := r.call(relay, lagging); len(q.Reports) == 0 || lagging.ReportsHash() == relay.ReportsHash() {
			t.Fatalf("the call has %d reports; want a report that is discarded", len(q.Reports))
		}
	}
	r.track()
	r.call(relay, lagging)
	r.wantRetention(year)
	if q, a := r.call(relay, lagging); len(q.Reports)+len(a.Reports) != 0 {
		t.Errorf("reports are still sent: %v and %v", q.Reports, a.Reports)
	}
}

func TestPeerHashIsDiscardedWhenPeerRestarts(t *testing.T) {
	r := newConvergedCluster(t, aYear, nil, nil)
	r.stop(r.brokers[0], r.brokers[2])
	r.brokers[2].stored = PeerMessage{}
	r.start(r.brokers[2])
	if q, _ := r.call(r.brokers[1], r.brokers[2]); len(q.Reports) != 3 {
		t.Errorf("the first call after the restart has %d reports, want all 3", len(q.Reports))
	}
}

func TestAPeerThatIsFarBehindGetsAllReports(t *testing.T) {
	rs := reportSet{byID: map[metadata.BrokerID]SettingsReport{}}
	rs.set(1, SettingsReport{})
	old := rs.hash
	for i := range maxChangeHistory + 1 {
		if n := len(rs.missingFrom(old)); n > 1 {
			t.Fatalf("after %d restarts of one broker, %d reports are sent", i, n)
		}
		rs.set(2, SettingsReport{Incarnation: uuid.UUID{byte(i), byte(i >> 8)}})
	}
	if n := len(rs.missingFrom(old)); n != 2 || len(rs.changes) != maxChangeHistory {
		t.Errorf("%d reports are sent, want both; %d changes are kept", n, len(rs.changes))
	}
}

// Each broker in turn runs 0.7.0, while the broker with the longest retention is down, one clock is
// a year ahead, and one broker has lost its disk.
func TestAPeerWithoutHashesGetsAllReportsAndClocks(t *testing.T) {
	for released := 1; released < 5; released++ {
		r := newConvergedCluster(t, aYear, nil, nil, nil, nil)
		old, ahead, emptied := r.brokers[released], r.brokers[3], r.brokers[4]
		r.stop(r.brokers...)
		old.noHash, ahead.skew = true, year
		r.start(r.brokers[1:]...)
		r.round()
		r.stop(emptied)
		emptied.stored = PeerMessage{}
		r.start(emptied)
		r.pass(time.Hour)
		r.wantRetention(year)
		for _, b := range r.running() {
			r.wantNow(b, 0)
			if off, sure := b.ClockSkews(); !sure || off[ahead.member.Broker] != year || off[2] != 0 {
				t.Errorf("broker %d sees the clock skews %v; sure: %t", b.member.Broker, off, sure)
			}
			if b == old {
				continue
			}
			q, _ := r.call(b, old)
			if _, a := r.call(old, b); len(q.Reports) != 5 || len(a.Reports) != 5 {
				t.Errorf("broker %d sends %d and %d reports, want all 5", b.member.Broker, len(q.Reports), len(a.Reports))
			}
		}
	}
}

func TestTheStoredMessageKeepsItsFormatAndAllReports(t *testing.T) {
	r := newConvergedCluster(t, aYear, nil, nil)
	r.stop(r.brokers[1])
	b, err := json.Marshal(r.brokers[1].stored)
	var fields map[string]json.RawMessage
	if err == nil {
		err = json.Unmarshal(b, &fields)
	}
	want := []string{"Pauses", "Ran", "Reports", "Steady", "WaitEnds", "Wall"}
	if err != nil || !slices.Equal(slices.Sorted(maps.Keys(fields)), want) || len(r.brokers[1].stored.Reports) != 3 {
		t.Errorf("%s: %v", b, err)
	}
}
