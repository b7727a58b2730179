package clustercmd

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
)

func TestWaitEndsEarlyOnlyIfHostNameIsNotFound(t *testing.T) {
	gone, down := &net.DNSError{IsNotFound: true}, &net.DNSError{IsTimeout: true}
	for _, c := range []struct {
		name      string
		lookupErr error
		early     bool
	}{{"karst", gone, true}, {"karst", down, false}, {"karst", nil, false}, {"", gone, false}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := waitWhileResolves(ctx, c.name, func(context.Context, string) ([]string, error) { return nil, c.lookupErr },
				func(ctx context.Context) error {
					<-ctx.Done()
					return ctx.Err()
				})
			if status, _ := exit.Classify(err); (ctx.Err() == nil) != c.early || (status == exit.Unhealthy) != c.early {
				t.Errorf("%+v: %v with status %d; the deadline: %v", c, err, status, ctx.Err())
			}
		})
	}
}
