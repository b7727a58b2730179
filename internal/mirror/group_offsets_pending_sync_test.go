package mirror

import (
	"testing"
	"time"
)

func TestGroupOffsetsMustSyncAgainAfterLag(t *testing.T) {
	c := newFakeCluster(t, sourceTopic("a", 1))
	c.poll()
	m := c.target().Mirror
	level, behind := Progress{}, Progress{Lag: time.Minute, LagRecords: 9}
	for what, x := range map[string]struct {
		atLastRound, now Progress
		due              bool
	}{
		"no lag":                    {level, level, false},
		"records on their way":      {Progress{Lag: time.Millisecond, LagRecords: 9}, level, false},
		"a steady lag":              {behind, behind, false},
		"a lag that is over":        {behind, level, true},
		"the same, of unknown age":  {Progress{Lag: -1, LagRecords: 9}, level, true},
		"only older records lacked": {Progress{Lag: -1, LagRecords: 9, MissingOldest: 9}, level, false},
	} {
		found := &PollerReport{OffsetsCapped: WouldCapGroupOffsets(c.im, m, ProgressMap{a0: x.atLastRound})}
		s := Status(c.im, m, BrokerReports{Progress: ProgressMap{a0: x.now}, PollerReport: found}, StatusOptions{})
		if s.OffsetsDue != x.due {
			t.Errorf("%s: due is %t", what, s.OffsetsDue)
		}
	}
}
