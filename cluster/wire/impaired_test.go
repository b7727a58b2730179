package wire

import (
	"reflect"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/impairment"
)

func TestImpairmentMessagesRoundTrip(t *testing.T) {
	report := impairment.HealthReport{
		DiskFault: impairment.CauseMetadataUnwritable, MetadataStall: 1, SyncLatency: 2, TimerDelay: 3,
		Load:  impairment.BrokerLoad{Written: 4, Transferred: 5, Backlog: 6},
		Peers: []impairment.PeerReport{{ID: 1, Responding: true, Lost: 7, RoundTrip: 8}, {ID: 2, Silent: true}, {ID: 3, ReverseSilent: true}},
	}
	var q PbHeartbeat
	q.SetImpairmentReport(report)
	if got := q.ImpairmentReport(); !reflect.DeepEqual(got, report) {
		t.Errorf("got %+v", got)
	}

	now := time.Unix(100, 0)
	state := impairment.State{Controller: 9, ReportOnly: true, Brokers: []impairment.Broker{
		{
			ID: 1, Cause: impairment.CauseMetadataUnwritable,
			Evidence: impairment.DescribeDiskCause(impairment.CauseMetadataUnwritable), Since: now,
		},
		{ID: 2, Cause: impairment.CauseLogDirUnwritable, Evidence: impairment.DescribeDiskCause(impairment.CauseLogDirUnwritable), Since: now},
		{ID: 3, Cause: impairment.CauseSlowDisk, Evidence: "slow", Since: now.Add(-time.Minute), Recovering: true},
	}, Links: []impairment.Link{
		{A: 1, B: 2, Cause: impairment.CausePacketLoss},
		{A: 1, B: 3, Cause: impairment.CauseUnreachable, Recovering: true},
	}}
	if got := EncodeImpairments(&state, now).Decode(9, now); !reflect.DeepEqual(got, state) {
		t.Errorf("got %+v", got)
	}
}
