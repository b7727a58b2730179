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
	moved := StrayInfo{Broker: 4, Partition: m, ServedInThisRun: true, Reassignment: Reassigned, Coverage: Covered}
	replaced := StrayInfo{Broker: 1, Partition: m, RebuildIndex: 7, ImageIndex: 7, Coverage: Covered}
	for name, c := range map[string]struct {
		change          func(*StrayInfo)
		moved, replaced StrayRetention
	}{
		"the leader has it all":  {func(*StrayInfo) {}, StrayDelete, StrayDelete},
		"it has karst.keep":      {func(s *StrayInfo) { s.HasKeepFile = true }, StrayKeep, StrayKeep},
		"the image is older":     {func(s *StrayInfo) { s.ImageIndex = 6 }, StrayDelete, StrayPending},
		"its broker is copying":  {func(s *StrayInfo) { s.Broker, s.Coverage = 3, CoveragePending }, StrayPending, StrayPending},
		"another broker is":      {func(s *StrayInfo) { s.Coverage = CoveragePending }, StrayPending, StrayDelete},
		"the replica has moved":  {func(s *StrayInfo) { s.Broker = 4 }, StrayDelete, StrayDelete},
		"one replica is left":    {func(s *StrayInfo) { s.Partition, s.Reassignment = alone, ReassignedUnchecked }, StrayExpire, StrayExpire},
		"it has not moved":       {func(s *StrayInfo) { s.Reassignment = NotReassigned }, StrayExpire, StrayDelete},
		"after a restart":        {func(s *StrayInfo) { s.ServedInThisRun = false }, StrayExpire, StrayDelete},
		"the topic is forgotten": {func(s *StrayInfo) { s.Partition = nil }, StrayExpire, StrayExpire},
		"the topic was deleted":  {func(s *StrayInfo) { s.Partition, s.TopicDeleted = nil, true }, StrayDelete, StrayDelete},
		"nobody was asked":       {func(s *StrayInfo) { s.Coverage = "" }, StrayAskLeader, StrayAskLeader},
		"it is damaged":          {func(s *StrayInfo) { s.Coverage, s.Corrupt = "", true }, StrayExpire, StrayExpire},
		"it has diverged":        {func(s *StrayInfo) { s.Coverage = NotCovered }, StrayExpire, StrayDelete},
		"records were lost":      {func(s *StrayInfo) { s.Coverage = CommittedRecordsLost }, StrayKeep, StrayKeep},
		"the topic accepts that": {func(s *StrayInfo) { s.Coverage, s.AllowsUncleanElection = CommittedRecordsLost, true }, StrayExpire, StrayExpire},
	} {
		for s, want := range map[StrayInfo]StrayRetention{moved: c.moved, replaced: c.replaced} {
			c.change(&s)
			if got, reason := DecideStrayRetention(s); got != want {
				t.Errorf("%s, replaced at %d: %d because %s, want %d", name, s.RebuildIndex, got, reason, want)
			}
		}
	}
}

func TestOldLogOfLeaderlessRebuildIsReportedAsLastCopy(t *testing.T) {
	m := &metadata.Partition{Leader: metadata.NoBroker, Replicas: []metadata.BrokerID{1, 2}}
	retention, reason := DecideStrayRetention(StrayInfo{Broker: 1, Partition: m, RebuildIndex: 7, ImageIndex: 7})
	if retention != StrayPending || !strings.Contains(reason, "last copy") {
		t.Errorf("%d because %s", retention, reason)
	}
}
