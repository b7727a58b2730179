package groupops

import (
	"cmp"
	"context"
	"sync"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/operr"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// LagMeter measures the lag of groups. It queries their coordinators first, and reads records only
// where those report no time lag. A caller that polls reuses one LagMeter, which then does not
// repeat a search from an unchanged position. The zero value is ready for use.
type LagMeter struct {
	// TotalsOnly skips the search in changelog topics, whose partitions then have no time lag.
	TotalsOnly bool

	searches map[offsetKey]*search // of the last measurement
}

// DescribeWithLag describes groups with the lag of all their partitions.
func DescribeWithLag(ctx context.Context, c ops.Client, names []string) ([]ConsumerGroup, error) {
	return new(LagMeter).MeasureGroups(ctx, c, names)
}

// MeasureGroups describes groups with their lag.
func (m *LagMeter) MeasureGroups(ctx context.Context, c ops.Client, names []string) ([]ConsumerGroup, error) {
	groups, err := DescribeGroups(ctx, c, names)
	if err != nil {
		return nil, err
	}
	late, err := m.fillPartitions(ctx, c, groups)
	if err != nil {
		return nil, err
	}
	// A lag check must wait for a slow coordinator, because only the coordinator knows about
	// retries and reused offsets.
	reports := askCoordinators(ctx, c, late)
	for i := range groups {
		if r, ok := reports[groups[i].ID]; ok {
			groups[i].mergeCoordinatorReport(r, c.Now())
		}
	}
	return groups, nil
}

// coordinatorReport is a coordinator's report on a group, or the reason why there is none.
type coordinatorReport struct {
	kctlmsg.Group
	err error
}

// askCoordinators returns a report for each group: the coordinator's own measurements, and the
// recent rebalances. Only Karst supports the request.
func askCoordinators(ctx context.Context, c ops.Client, groups []ConsumerGroup) map[string]coordinatorReport {
	byCoordinator := map[int32][]string{}
	for _, g := range groups {
		byCoordinator[g.Coordinator] = append(byCoordinator[g.Coordinator], g.ID)
	}
	reports := map[string]coordinatorReport{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for id, names := range byCoordinator {
		wg.Go(func() { // so that a slow coordinator does not use up the time of the others
			for _, some := range ops.SplitIntoChunks(names, ops.NameWireSize) {
				coordinator := ops.BestEffortRequestor(c.Broker(id))
				a, err := kctlmsg.DescribeGroups.Call(ctx, coordinator, kctlmsg.DescribeGroupsRequest{Groups: some})
				if err == nil && len(a.Groups) == 1 { // a busy broker returns one failure for all groups
					err = a.Groups[0].Err()
				}
				mu.Lock()
				for _, name := range some {
					reports[name] = coordinatorReport{err: cmp.Or(err, operr.ErrMissingFromResponse)}
				}
				for _, r := range a.Groups {
					reports[r.Group] = coordinatorReport{r, r.Err()}
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return reports
}
