package verify

import (
	"context"
	"fmt"

	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/internal/mirror/sourcecluster"
	"github.com/karstlog/karst/internal/ops/mirrorops/rawlog"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// checkProcessedRecords finds the records that the destination's share groups have processed above
// their start offsets. A failback can transfer only the start offsets, so the source would deliver
// those records again.
func (j Job) checkProcessedRecords(ctx context.Context) []finding {
	var groups sourcecluster.GroupQueryResult
	if err := rawlog.Retry(ctx, j.Local, func(ctx context.Context) error {
		return sourcecluster.WithStableCoordinators(ctx, j.Local.Kafka, func() error {
			groups = j.groupQuery().Read(ctx, j.Local.Kafka)
			return groups.Err
		})
	}); err != nil {
		return []finding{failureFinding("the acknowledged records of share groups", err)}
	}
	return processedRecordFindings(groups.All)
}

func processedRecordFindings(groups []*sourcecluster.Group) (found []finding) {
	for _, g := range groups {
		name := fmt.Sprintf("share group %.200q", g.ID)
		if g.IsShare() && g.Err != nil {
			found = append(found, failureFinding("the acknowledged records of "+name, g.Err))
		}
		for _, jobs := range mirror.RedeliveryEntries(g.ID, g.Finished) {
			f := kctlmsg.MirrorFindingChanged.NewFinding("after a failback, %s would receive about %s again on the source; to "+
				"avoid that, first let its consumers process the remaining records in this cluster",
				name, humanize.Count(jobs.Count, "already processed record"))
			if jobs.Unknown {
				f = kctlmsg.MirrorFindingUnknown.NewFinding("cannot determine whether %s would receive already processed "+
					"records again after a failback: the group's lag is unknown", name)
			}
			f.Topic = jobs.Topics[0]
			found = append(found, finding{MirrorFinding: f})
		}
	}
	return found
}
