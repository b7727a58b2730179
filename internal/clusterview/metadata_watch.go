package clusterview

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/karstlog/karst/cluster/metadata"
)

func (m *Service) watchMetadata(ctx context.Context) {
	sub := m.o.Quorum.Subscribe()
	defer sub.Close()
	for {
		im, delta, err := sub.Next(ctx)
		if err != nil {
			return
		}
		if slices.ContainsFunc(delta.Configs, func(r metadata.Resource) bool { return r.Type == metadata.ResourceClientMetrics }) {
			m.o.Telemetry.UpdateSubscriptions(im)
		}
		for _, t := range delta.Topics {
			m.isrs.count(m.o.ID, t)
		}
	}
}

// isrChanges counts the changes of the ISRs of partitions that this broker leads.
type isrChanges struct{ shrinks, expands atomic.Int64 }

func (c *isrChanges) count(self metadata.BrokerID, t metadata.TopicChange) {
	if t.Before == nil || t.After == nil {
		return
	}
	for i := range min(len(t.Before.Partitions), len(t.After.Partitions)) {
		switch a, b := &t.Before.Partitions[i], &t.After.Partitions[i]; {
		case b.Leader != self:
		case len(b.ISR) < len(a.ISR):
			c.shrinks.Add(1)
		case len(b.ISR) > len(a.ISR):
			c.expands.Add(1)
		}
	}
}
