package ops

import (
	"errors"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/karstlog/karst/internal/ops/operr"
)

// Errors of a leader change are retried until the timeout. Other errors are not retried.
func TestRequestsAreRetriedDuringALeaderChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		err := retryFailover(t.Context(), time.Minute, func() error {
			if asked++; asked < 5 {
				killed := &kadm.ShardErrors{Errs: []kadm.ShardError{{Err: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}}}}
				return operr.Wrap("out-0",
					[]error{kerr.OffsetNotAvailable, kerr.LeaderNotAvailable, kerr.NotLeaderForPartition, killed}[asked%4])
			}
			return nil
		})
		if err != nil || asked != 5 {
			t.Errorf("asked %d times: %v", asked, err)
		}
		began := time.Now()
		err = retryFailover(t.Context(), time.Minute, func() error { return kerr.LeaderNotAvailable })
		if took := time.Since(began); !errors.Is(err, kerr.LeaderNotAvailable) || took != time.Minute {
			t.Errorf("after %v: %v", took, err)
		}
		asked = 0
		err = retryFailover(t.Context(), time.Minute, func() error { asked++; return kerr.UnknownTopicOrPartition })
		if !errors.Is(err, kerr.UnknownTopicOrPartition) || asked != 1 {
			t.Errorf("asked %d times: %v", asked, err)
		}
	})
}
