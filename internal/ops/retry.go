package ops

import (
	"context"
	"time"

	"github.com/karstlog/karst/internal/util/timeutil"
)

// Retry repeats a request with exponential backoff.
type Retry struct {
	Retriable           func(error) bool
	Backoff, maxBackoff time.Duration // the first delay, which doubles after each attempt up to maxBackoff
	Timeout             time.Duration // 0: until the context ends
}

// Do calls f until it returns nil or an error that is not retriable, or the timeout or the context ends. It returns the last error of f.
func (a Retry) Do(ctx context.Context, f func() error) error {
	var end <-chan time.Time
	if a.Timeout > 0 {
		end = time.After(a.Timeout)
	}
	backoff := timeutil.Backoff{First: a.Backoff, Max: max(a.Backoff, a.maxBackoff)}
	for n := 0; ; n++ {
		err := f()
		if err == nil || !a.Retriable(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-end:
			return err
		case <-time.After(backoff.Delay(n)):
		}
	}
}
