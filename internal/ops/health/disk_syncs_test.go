package health

import (
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func syncsLate(overdueSeconds, forSeconds int64, afterCatchUp bool) fault {
	delay := &kctlmsg.SyncDelay{OverdueMs: 1000 * overdueSeconds, ForMs: 1000 * forSeconds, AfterCopy: afterCatchUp}
	return onBroker2(func(n *kctlmsg.Node) { n.Dirs[0].Syncs = delay })
}

func TestSyncDelayIsNotReportedIfSmallOrCausedByAFailure(t *testing.T) {
	fail := onBroker2(func(n *kctlmsg.Node) { n.Background.Failing = []kctlmsg.FailingTask{{Part: "syncs"}} })
	for name, causes := range map[string][]fault{
		"slight":  {syncsLate(4, 60, false)},
		"stalled": {syncsLate(600, 600, false), dirFault(kctlmsg.DirProblemStalled)},
		"failing": {syncsLate(600, 600, false), fail},
	} {
		s := healthySnapshot()
		for _, cause := range causes {
			cause(s)
		}
		if found := syncsOverdue(s); len(found) > 0 {
			t.Errorf("%s: %+v", name, found)
		}
	}
}
