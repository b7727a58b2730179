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
