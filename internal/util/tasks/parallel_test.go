package tasks

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

func TestEachVisitsEveryIndexOnceWithinWorkerLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Int32
		calls, release := make([]int, 10), make(chan struct{})
		go func() {
			synctest.Wait()
			if n := begun.Load(); n != 3 {
				t.Errorf("%d calls run at once, want 3", n)
			}
			close(release)
		}()
		RunParallel(3, len(calls), func(i int) {
			begun.Add(1)
			<-release
			calls[i]++
		})
		if !slices.Equal(calls, slices.Repeat([]int{1}, 10)) {
			t.Errorf("calls for each index: %v", calls)
		}
	})
}

func TestUntilErrorStopsAfterFirstFailure(t *testing.T) {
	var called []int
	failure := errors.New("failed")
	err := RunParallelUntilError(1, 5, func(i int) error {
		called = append(called, i)
		if i == 1 {
			return failure
		}
		return nil
	})
	if err != failure || !slices.Equal(called, []int{0, 1}) {
		t.Errorf("called for %v, and returned %v", called, err)
	}
}
