package configops

import (
	"context"
	"slices"
	"strings"

	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// warnOfLongWaits warns immediately if a share group's new settings put its records at risk. If the
// group cannot be measured now, its diagnosis reports the risk later.
func warnOfLongWaits(ctx context.Context, c ops.Client, changes []ops.ConfigAlteration) {
	q := kctlmsg.GroupLagsRequest{Progress: true}
	for _, a := range changes {
		if a.Resource.Scope() == config.ScopeGroup && strings.Contains(a.Key, "share.") {
			q.Groups = append(q.Groups, a.Resource.Name)
		}
	}
	if len(q.Groups) == 0 {
		return
	}
	q.Groups = slices.Compact(q.Groups)
	ctx, cancel := context.WithTimeout(ctx, 2*ops.ResponseTimeout)
	defer cancel()
	lags, _ := kctlmsg.GroupLags.Call(ctx, ops.BestEffortRequestor(c.Kafka), q)
	for _, p := range lags.Progress {
		for _, s := range health.DiagnoseGroup(p) {
			if s.Reason == health.ReasonLossImminent {
				c.Warn("group %s: %s Advice: %s", p.Group, s.Text, s.Advice)
			}
		}
	}
}
