package launch

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/memory"
)

func TestMemoryIsReleasedOnceAfterEachGrowth(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var largest atomic.Int64 // live heap at a release
	var repeated atomic.Bool
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		releaseAfterGrowth(ctx, time.Millisecond, func() {
			releaseMemory()
			if live := memory.LiveHeap(); live < largest.Swap(live)+minHeapGrowth/2 {
				repeated.Store(true)
			}
		})
	}()
	var kept [][]byte
	for i := range int64(2) {
		kept = append(kept, make([]byte, 4*minHeapGrowth))
		testkit.Eventually(t, "memory is released", func() bool {
			runtime.GC()
			return largest.Load() > (i+1)*4*minHeapGrowth
		})
	}
	cancel()
	<-ended
	if repeated.Load() {
		t.Error("released without growth")
	}
	runtime.KeepAlive(kept)
}
