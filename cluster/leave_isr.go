package cluster

import (
	"context"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
)

// LeaveISR takes this broker out of the ISRs of partitions that it follows, where they are large enough without it.
func (m *Member) LeaveISR(ctx context.Context, partitions []controller.Partition) error {
	return m.log.decideAll(ctx, func(v controller.View) []metadata.Command {
		return alter(v.LeaveISR(m.o.BrokerID, partitions))
	})
}
