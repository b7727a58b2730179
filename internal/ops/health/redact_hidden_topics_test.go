package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestFindingsInUnauthorizedTopicsReferToAnAuthorizedUser(t *testing.T) {
	s := healthySnapshot()
	report := kctlmsg.DescribeLogsResponse{Broker: 2, Settings: []kctlmsg.IncompatibleStoredSetting{{
		Resource: "a setting", Name: kctlmsg.HiddenName, Reason: "concerns settings that you are not authorized to describe", Fix: "ask a user",
	}}}
	for _, kind := range []string{
		kctlmsg.LogCorrupt, kctlmsg.LogOpenFailed, kctlmsg.LogDiffersFromLeader, kctlmsg.LogAheadOfLeader, kctlmsg.LogCleanupBlocked,
	} {
		report.Logs = append(report.Logs, kctlmsg.LogProblem{Topic: kctlmsg.HiddenName, Kind: kind})
	}
	s.Logs, s.Hanging = []kctlmsg.DescribeLogsResponse{report}, []kctlmsg.OpenTxn{{Topic: kctlmsg.HiddenName}}
	hidden := 0
	for _, f := range RunChecks(s, Checks()) {
		if strings.Contains(f.Subject+f.Evidence+f.Fix+f.Topic, kctlmsg.HiddenName) {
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
