package clustercmd

import (
	"context"
	"errors"
	"testing"

	"github.com/karstlog/karst/ops/health"
)

func TestHealthIsUnknownIfTheSecondLookFails(t *testing.T) {
	v := verdict{healthy: true}
	v.confirm(health.Cluster{}, context.DeadlineExceeded, 1)
	if v.healthy || !errors.Is(v.err, context.DeadlineExceeded) {
		t.Errorf("%+v", v)
	}
}

func TestWaitingEndsWithTheReasonsOfTheLastWholeLook(t *testing.T) {
	ctx, timeIsUp := context.WithCancel(t.Context())
	defer timeIsUp()
	first, second := &verdict{}, &verdict{findings: []health.Finding{{ID: "broker-down"}}}
	looks := 0
	got := untilHealthy(ctx, first, func() *verdict {
		if looks++; looks == 1 {
			return second
		}
		timeIsUp()
		return &verdict{err: ctx.Err()}
	})
	if got != second {
		t.Errorf("the verdict is %+v, want %+v", got, second)
	}
}
