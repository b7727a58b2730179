package health

import (
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestRebalancesFromUnstoredAssignmentsAreDiagnosed(t *testing.T) {
	p := kctlmsg.GroupProgress{AtMs: 30_000}
	for i := range int64(6) {
		p.Rebalances = append(p.Rebalances,
			kctlmsg.GroupRebalance{StartedMs: 5000 * i, Cause: string(group.CauseWriteFailed), Member: "m"})
	}
	got := rebalancing(p)
	if len(got) != 1 || got[0].Severity != Warning || !strings.Contains(got[0].Text, "cannot be stored") {
		t.Errorf("%+v", got)
	}
}
