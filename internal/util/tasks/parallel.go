package tasks

import (
	"context"

	"golang.org/x/sync/errgroup"
)

// RunParallel calls do for 0 to n-1 on at most workers goroutines, and returns when all calls have
// returned.
func RunParallel(workers, n int, do func(i int)) {
	_ = RunParallelUntilError(workers, n, func(i int) error { do(i); return nil })
}

// RunParallelUntilError is like RunParallel, but starts no further call once one has failed, and
// returns the first error.
func RunParallelUntilError(workers, n int, do func(i int) error) error {
	g, failed := errgroup.WithContext(context.Background())
	g.SetLimit(workers)
	for i := range n {
		g.Go(func() error {
			if failed.Err() != nil {
				return nil
			}
			return do(i)
		})
	}
	return g.Wait()
}
