package health

import (
	"testing"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func partFails(part taskhealth.Kind, subject, reason string) fault {
	return onBroker2(func(n *kctlmsg.Node) {
		n.Background.Failing = []kctlmsg.FailingTask{
			{Part: string(part), Count: 3, ForMs: 120_000, Subject: subject, Reason: reason},
		}
	})
}

var backgroundFaults = []faultCase{
	{"background-failing", "critical broker 2 group-coordinator: consumers", true, partFails(taskhealth.KindGroupCoordinator, "o-1", "why")},
	{"background-failing", "o-1: why (and 2 more failures)", false, partFails(taskhealth.KindCompaction, "o-1", "why")},
	{"background-failing", "run `kctl doctor` to see the cause", true, partFails(taskhealth.KindTxnMarkers, "", "")},
	{"background-failing", "warning broker 2 of-a-later-release", false, partFails("of-a-later-release", "", "why")},
	{"readers-stuck", "archive-lost or log-damaged", true, partFails(taskhealth.KindLostRecords, "", "")},
	{"memory-over-limit", "mostly groups", false, partFails(taskhealth.KindMemory, "", "mostly groups")},
	{"dropped-early", "job-*", false, partFails(taskhealth.KindTxnIDEviction, "job-*", "most")},
	{"dropped-early", "orders", false, partFails(taskhealth.KindProducerEviction, "orders", "most")},
	{"registry-full", "the largest", false, partFails(taskhealth.KindRegistrySpace, "", "the largest")},
}

func TestEveryBackgroundTaskKindHasARule(t *testing.T) {
	for _, part := range taskhealth.Kinds() {
		if ruleForTask(part).effect == ruleForTask("").effect {
			t.Errorf("ruleOf does not know %s", part)
		}
	}
}
