package tasks

import "context"

// Semaphore admits as many concurrent holders as its channel has capacity. With a capacity of 1, it
// is a mutex whose callers stop waiting when their context ends.
type Semaphore chan struct{}

// Acquire waits until the semaphore admits the caller, who must then call Release. It returns the
// error of ctx if ctx ends first.
func (s Semaphore) Acquire(ctx context.Context) error {
	select {
	case s <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release undoes one successful Acquire.
func (s Semaphore) Release() { <-s }
