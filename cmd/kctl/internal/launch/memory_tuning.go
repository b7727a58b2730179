package launch

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/karstlog/karst/internal/util/memory"
)

// tuneMemory sets the Go runtime's memory limit slightly below the limit for the process. The
// default is 60% of the cgroup's limit, because the cgroup also counts the page cache.
func tuneMemory(limit int64) {
	if os.Getenv("GOMEMLIMIT") != "" && limit == 0 {
		return
	}
	if limit = memory.GCSoftLimit(limit); limit == 0 {
		limit = memory.ContainerLimit(os.DirFS("/")) / 10 * 6
	}
	if limit > 0 {
		debug.SetMemoryLimit(limit)
	}
}

const (
	// releaseAfter is how long no garbage collection must have run before memory is released.
	releaseAfter = 5 * time.Second
	// minHeapGrowth is the growth of the live heap that justifies the two garbage collections which
	// releasing memory costs.
	minHeapGrowth = 8 << 20
)

// releaseAfterGrowth calls release when the live heap has grown and the process has been quiet
// since. Creating or recovering many partitions leaves as much garbage as the partitions themselves
// need, and Go would not return that memory to the system. The function sleeps between garbage
// collections, and returns when ctx ends.
func releaseAfterGrowth(ctx context.Context, quietFor time.Duration, release func()) {
	var settled int64 // the live heap after the last release
	for collected := nextCollection(); ; {
		var quiet <-chan time.Time
		live := memory.LiveHeap()
		if settled = min(settled, live); live-settled > max(minHeapGrowth, settled/8) {
			quiet = time.After(quietFor)
		}
		select {
		case <-ctx.Done():
			return
		case <-collected:
			collected = nextCollection()
		case <-quiet:
			release()
			settled = memory.LiveHeap()
		}
	}
}

// releaseMemory returns all unused memory to the system.
func releaseMemory() {
	runtime.GC() // a sync.Pool is empty only after two collections
	debug.FreeOSMemory()
}

// nextCollection returns a channel that is closed after the next garbage collection.
func nextCollection() <-chan struct{} {
	done := make(chan struct{})
	runtime.AddCleanup(new([32]byte), func(c chan struct{}) { close(c) }, done)
	return done
}
