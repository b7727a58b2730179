package wire

import (
	"reflect"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
)

func TestImpairmentMessagesRoundTrip(t *testing.T) {
	report := impairment.Report{
		DiskFault: impairment.MetadataUnwritable, MetadataStall: 1, SyncLatency: 2, TimerDelay: 3, Load: impairment.Load{Written: 4, Transferred: 5, Backlog: 6},
		Peers: []impairment.PeerReport{{ID: 1, Responding: true, Lost: 7, RoundTrip: 8}, {ID: 2, Silent: true}, {ID: 3, ReverseSilent: true}},
	}
	var q PbHeartbeat
	q.SetReport(report)
	if got := q.Report(); !reflect.DeepEqual(got, report) {
		t.Errorf("got %+v", got)
	}

	now := time.Unix(100, 0)
	state := impairment.State{Controller: 9, ReportOnly: true, Brokers: []impairment.Broker{
		{ID: 1, Cause: impairment.MetadataUnwritable, Evidence: impairment.DiskEvidence(impairment.MetadataUnwritable), Since: now},
		{ID: 2, Cause: impairment.LogDirUnwritable, Evidence: impairment.DiskEvidence(impairment.LogDirUnwritable), Since: now},
		{ID: 3, Cause: impairment.SlowDisk, Evidence: "slow", Since: now.Add(-time.Minute), Recovering: true},
	}, Links: []impairment.Link{{A: 1, B: 2, Cause: impairment.PacketLoss}, {A: 1, B: 3, Cause: impairment.Unreachable, Recovering: true}}}
	if got := EncodeImpairments(&state, now).Decode(9, now); !reflect.DeepEqual(got, state) {
		t.Errorf("got %+v", got)
	}
}
