package ops

import (
	"context"
	"time"
)

// Retry repeats a request with exponential backoff.
type Retry struct {
	Retriable       func(error) bool
	Pause, maxPause time.Duration // the first pause; each is twice the one before, up to maxPause
	Timeout         time.Duration // 0: until the context ends
}

// Do calls f until it returns nil or an error that is not retriable, or the timeout or the context ends. It returns the last error of f.
func (a Retry) Do(ctx context.Context, f func() error) error {
	var end <-chan time.Time
	if a.Timeout > 0 {
		end = time.After(a.Timeout)
	}
	for pause := a.Pause; ; pause = min(2*pause, max(a.Pause, a.maxPause)) {
		err := f()
		if err == nil || !a.Retriable(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-end:
			return err
		case <-time.After(pause):
		}
	}
}
