package node

import (
	"context"
	"errors"
	"testing"
)

func TestComponentFailureIsReportedOnce(t *testing.T) {
	ctx, fail := context.WithCancelCause(t.Context())
	defer fail(nil)
	parts := &components{fail: fail}
	parts.start("log", func(context.Context) error { return errors.New("removed") }, func() error { return errors.New("close failed") })
	<-ctx.Done()
	if got := parts.stop(context.Cause(ctx)).Error(); got != "log: removed\nlog: close failed" {
		t.Errorf("got %q", got)
	}
}
