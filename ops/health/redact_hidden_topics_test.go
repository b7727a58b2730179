package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/private"
)

func TestFindingsInUnauthorizedTopicsReferToAnAuthorizedUser(t *testing.T) {
	s := healthySnapshot()
	report := private.DescribeLogsResponse{Broker: 2, Settings: []private.LegacySetting{{
		Resource: "a setting", Name: private.HiddenName, Reason: "concerns settings that you are not authorized to describe", Fix: "ask a user",
	}}}
	for _, kind := range []string{
		private.LogCorrupt, private.LogOpenFailed, private.LogDiffers, private.LogAheadOfLeader, private.LogCleanupBlocked,
	} {
		report.Logs = append(report.Logs, private.LogProblem{Topic: private.HiddenName, Kind: kind})
	}
	s.Logs, s.Hanging = []private.DescribeLogsResponse{report}, []private.OpenTxn{{Topic: private.HiddenName}}
	hidden := 0
	for _, f := range RunChecks(s, Checks()) {
		if strings.Contains(f.Subject+f.Evidence+f.Fix+f.Topic, private.HiddenName) {
			t.Errorf("shows the placeholder: %+v", f)
		}
		if strings.Contains(f.Evidence, "you are not authorized to describe") && strings.HasPrefix(f.Fix, "ask a user") {
			hidden++
		}
	}
	if want := len(report.Logs) + 2; hidden != want {
		t.Errorf("%d findings say whom to ask, want %d", hidden, want)
	}
}
