package replication

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
)

// Brokers 1 and 2 are in sync, broker 3 is not, and broker 4 has no replica.
func TestDecideStrayRetention(t *testing.T) {
	ids := []metadata.BrokerID{1, 2, 3}
	m, alone := &metadata.Partition{Replicas: ids, ISR: ids[:2]}, &metadata.Partition{Replicas: ids, ISR: ids[:1]}
	moved := StrayLogInfo{Broker: 4, Partition: m, ServedInThisRun: true, Reassignment: ReassignmentCompleted, Coverage: CoverageComplete}
	replaced := StrayLogInfo{Broker: 1, Partition: m, RebuildIndex: 7, ImageIndex: 7, Coverage: CoverageComplete}
	for name, c := range map[string]struct {
		change          func(*StrayLogInfo)
		moved, replaced StrayRetention
	}{
		"the leader has it all": {func(*StrayLogInfo) {}, StrayRetentionDeleteNow, StrayRetentionDeleteNow},
		"it has karst.keep":     {func(s *StrayLogInfo) { s.HasKeepFile = true }, StrayRetentionUntilPruned, StrayRetentionUntilPruned},
		"the image is older":    {func(s *StrayLogInfo) { s.ImageIndex = 6 }, StrayRetentionDeleteNow, StrayRetentionPending},
		"its broker is copying": {
			func(s *StrayLogInfo) { s.Broker, s.Coverage = 3, CoveragePending },
			StrayRetentionPending, StrayRetentionPending,
		},
		"another broker is":     {func(s *StrayLogInfo) { s.Coverage = CoveragePending }, StrayRetentionPending, StrayRetentionDeleteNow},
		"the replica has moved": {func(s *StrayLogInfo) { s.Broker = 4 }, StrayRetentionDeleteNow, StrayRetentionDeleteNow},
		"one replica is left": {
			func(s *StrayLogInfo) { s.Partition, s.Reassignment = alone, ReassignmentUnchecked },
			StrayRetentionOneWeek, StrayRetentionOneWeek,
		},
		"it has not moved":       {func(s *StrayLogInfo) { s.Reassignment = ReassignmentNone }, StrayRetentionOneWeek, StrayRetentionDeleteNow},
		"after a restart":        {func(s *StrayLogInfo) { s.ServedInThisRun = false }, StrayRetentionOneWeek, StrayRetentionDeleteNow},
		"the topic is forgotten": {func(s *StrayLogInfo) { s.Partition = nil }, StrayRetentionOneWeek, StrayRetentionOneWeek},
		"the topic was deleted": {
			func(s *StrayLogInfo) { s.Partition, s.TopicDeleted = nil, true },
			StrayRetentionDeleteNow, StrayRetentionDeleteNow,
		},
		"nobody was asked": {func(s *StrayLogInfo) { s.Coverage = "" }, StrayRetentionAskLeader, StrayRetentionAskLeader},
		"it is damaged":    {func(s *StrayLogInfo) { s.Coverage, s.Corrupt = "", true }, StrayRetentionOneWeek, StrayRetentionOneWeek},
		"it has diverged":  {func(s *StrayLogInfo) { s.Coverage = CoverageIncomplete }, StrayRetentionOneWeek, StrayRetentionDeleteNow},
		"records were lost": {
			func(s *StrayLogInfo) { s.Coverage = CoverageCommittedRecordsLost },
			StrayRetentionUntilPruned, StrayRetentionUntilPruned,
		},
		"the topic accepts that": {
			func(s *StrayLogInfo) { s.Coverage, s.AllowsUncleanElection = CoverageCommittedRecordsLost, true },
			StrayRetentionOneWeek, StrayRetentionOneWeek,
		},
	} {
		for s, want := range map[StrayLogInfo]StrayRetention{moved: c.moved, replaced: c.replaced} {
			c.change(&s)
			if got, reason := DecideStrayRetention(s); got != want {
				t.Errorf("%s, replaced at %d: %d because %s, want %d", name, s.RebuildIndex, got, reason, want)
			}
		}
	}
}

func TestOldLogOfLeaderlessRebuildIsReportedAsLastCopy(t *testing.T) {
	m := &metadata.Partition{Leader: metadata.NoBroker, Replicas: []metadata.BrokerID{1, 2}}
	retention, reason := DecideStrayRetention(StrayLogInfo{Broker: 1, Partition: m, RebuildIndex: 7, ImageIndex: 7})
	if retention != StrayRetentionPending || !strings.Contains(reason, "last copy") {
		t.Errorf("%d because %s", retention, reason)
	}
}
