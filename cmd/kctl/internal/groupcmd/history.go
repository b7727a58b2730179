package groupcmd

import (
	"fmt"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/output"
	"github.com/karstlog/karst/cmd/kctl/internal/ui"
	"github.com/karstlog/karst/cmd/kctl/internal/units"
	"github.com/karstlog/karst/ops/groupops"
	"github.com/karstlog/karst/protocol/private"
)

func printHistory(s *ui.Session, p *output.Printer, g *groupops.ConsumerGroup) error {
	fmt.Fprintln(s.Out)
	if g.RebalancesMissing != "" {
		fmt.Fprintln(s.Out, "the rebalance history is not available:", ui.Printable(g.RebalancesMissing))
		return nil
	}
	if len(g.Rebalances) == 0 {
		fmt.Fprintln(s.Out, "no rebalances recorded")
		return nil
	}
	now := s.Now()
	return output.PrintRows(p, []output.Column[private.Rebalance]{
		{
			Key: "when", Value: func(r private.Rebalance) any { return units.FormatTimestamp(r.StartedMs) },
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
	}, g.Rebalances)
}
