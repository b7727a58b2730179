package groupcmd

import (
	"context"
	"testing"

	"github.com/karstlog/karst/internal/ops/groupops"
)

func TestWaitReportsTheLastCompleteMeasurementAtItsDeadline(t *testing.T) {
	// Each state stands for the unmet condition of one measurement. The deadline interrupts the last.
	for want, states := range map[string][]string{
		"is 5 records behind":           {"is 5 records behind", "has an unknown lag"},
		"is 1 record behind":            {"is 1 record behind", ""},
		"has an unknown lag":            {"has an unknown lag"},
		"still has incomplete lag data": {""},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		measure := func() ([]groupops.ConsumerGroup, error) {
			g := groupops.ConsumerGroup{State: states[0]}
			if states = states[1:]; len(states) == 0 {
				cancel()
			}
			return []groupops.ConsumerGroup{g}, nil
		}
		_, got, err := pollGroup(ctx, measure, func(g *groupops.ConsumerGroup) string { return g.State })
		cancel()
		if got != want || err != nil {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}
