package tasks

import (
	"sync"
	"sync/atomic"
)

// Each calls do for 0 to n-1 on at most workers goroutines, and returns when all calls have
// returned.
func Each(workers, n int, do func(i int)) {
	_ = UntilError(workers, n, func(i int) error { do(i); return nil })
}

// UntilError is like Each, but starts no further call once one has failed, and returns the first
// error.
func UntilError(workers, n int, do func(i int) error) error {
	var running sync.WaitGroup
	var taken atomic.Int64
	var first atomic.Pointer[error]
	for range min(workers, n) {
		running.Go(func() {
			for i := int(taken.Add(1)); i <= n && first.Load() == nil; i = int(taken.Add(1)) {
				if err := do(i - 1); err != nil {
					first.CompareAndSwap(nil, new(err))
				}
			}
		})
	}
	running.Wait()
	if err := first.Load(); err != nil {
		return *err
	}
	return nil
}
