package groupcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/admin"
	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/protocol/private"
)

// fillHistory adds recent rebalances and their reasons. Only Karst supports the request; with other brokers the history stays empty.
func fillHistory(ctx context.Context, l *admin.Client, groups []ConsumerGroup) {
	byCoordinator := map[int32][]string{}
	for _, g := range groups {
		if g.kind != Share {
			byCoordinator[g.Coordinator] = append(byCoordinator[g.Coordinator], g.ID)
		}
	}
	for id, names := range byCoordinator {
		a, err := private.DescribeGroups.Call(ctx, l.Kafka.Broker(int(id)), private.GroupsRequest{Groups: names})
		if err != nil {
			continue
		}
		for _, d := range a.Groups {
			for i := range groups {
				if groups[i].ID == d.Group {
					groups[i].learn(d)
				}
			}
		}
	}
}

// learn merges the coordinator's report. Its lag is measured at one moment, so it replaces the lag computed here.
func (g *ConsumerGroup) learn(d private.Group) {
	g.rebalances = d.Rebalances
	for _, p := range d.Partitions {
		for i := range g.Partitions {
			q := &g.Partitions[i]
			if q.Topic != p.Topic || q.Partition != p.Partition || p.Lag < 0 {
				continue
			}
			q.Committed, q.End, q.Lag = &p.Committed, &p.End, &p.Lag
			if p.TimeLagMs >= 0 {
				s := float64(p.TimeLagMs) / 1000
				q.TimeLag = &s
			}
			q.CommittedAt = new(units.FormatMillis(p.CommittedMs))
		}
	}
}

func (g *ConsumerGroup) printHistory(s *ui.Session, p *output.Printer) error {
	fmt.Fprintln(s.Out)
	if len(g.rebalances) == 0 {
		fmt.Fprintln(s.Out, "no rebalance is remembered")
		return nil
	}
	now := s.Now()
	return output.PrintRows(p, []output.Column[private.Rebalance]{
		{
			Key: "when", Value: func(r private.Rebalance) any { return units.FormatMillis(r.StartedMs) },
			Text: func(r private.Rebalance) string { return units.FormatAgo(time.UnixMilli(r.StartedMs), now) },
		},
		{Key: "generation", Right: true, Value: func(r private.Rebalance) any { return r.Generation }},
		{Key: "members", Right: true, Value: func(r private.Rebalance) any { return r.Members }},
		{Key: "removed", Right: true, Value: func(r private.Rebalance) any { return r.Removed }},
		{Key: "took", Right: true, Value: func(r private.Rebalance) any { return r.TookMs }, Text: func(r private.Rebalance) string {
			return units.ShortDuration(time.Duration(r.TookMs) * time.Millisecond)
		}},
		{Key: "cause", Value: func(r private.Rebalance) any { return r.Cause }},
		{Key: "member", Value: func(r private.Rebalance) any { return r.Member }},
		{Key: "reason", Value: func(r private.Rebalance) any { return r.Reason }},
	}, g.rebalances)
}
