//go:build virtualclock

package testcluster

import (
	"context"
	"fmt"
	"go/version"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// RunOnVirtualClock runs a test on the virtual clock of testing/synctest, which advances whenever
// all goroutines wait. So waiting costs nothing, and a busy machine makes no timeout expire. The
// test must open no real socket, and no other test of the process may run at the same time.
func RunOnVirtualClock(t *testing.T, test func(*testing.T)) {
	if err := letClockPassMutexes(); err != nil {
		t.Fatal(err)
	}
	var seconds atomic.Int64
	defer testkit.Run(t, func(ctx context.Context) error { watchVirtualClock(ctx, &seconds); return nil })()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))) // a bubble begins in 2000
		// Libraries leave sleeping goroutines behind, and the clock stops when the test ends.
		t.Cleanup(func() { time.Sleep(time.Hour) })
		t.Cleanup(testkit.Run(t, func(ctx context.Context) error {
			for timeutil.Sleep(ctx.Done(), time.Second) {
				seconds.Add(1)
			}
			return nil
		}))
		test(t)
	})
}

// watchVirtualClock runs outside the bubble. If the virtual clock stops advancing, it ends the
// process with a dump of all stacks.
func watchVirtualClock(ctx context.Context, seconds *atomic.Int64) {
	for last := int64(-1); timeutil.Sleep(ctx.Done(), 3*time.Minute); last = seconds.Load() {
		if seconds.Load() == last {
			debug.SetTraceback("all")
			panic("the virtual clock stands still: a goroutine spins, or waits for a real socket")
		}
	}
}

// These are the first elements of two private arrays of the runtime, so the linker needs
// -checklinkname=0. Before you add a version to knownGo, check their types and lengths in its
// package runtime.
var (
	//go:linkname waitReasons runtime.waitReasonStrings
	waitReasons string
	//go:linkname isIdle runtime.isIdleInSynctest
	isIdle bool
)

const knownReasons = 32

var knownGo = []string{"go1.27"}

// letClockPassMutexes makes a goroutine that waits for a mutex count as idle. Otherwise the clock
// would stop for good when the mutex's holder sleeps, as a log does on a slow disk, and franz-go
// while it gets a producer id (go.dev/issue/77687). That is right only while nothing outside the
// bubble holds a mutex.
var letClockPassMutexes = sync.OnceValue(func() error {
	if !slices.Contains(knownGo, version.Lang(runtime.Version())) {
		return fmt.Errorf("the virtual clock supports %s, but not %s", strings.Join(knownGo, " and "), runtime.Version())
	}
	found := 0
	for i, reason := range unsafe.Slice(&waitReasons, knownReasons) {
		if strings.Contains(reason, "Mutex.") {
			unsafe.Slice(&isIdle, knownReasons)[i] = true
			found++
		}
	}
	return testkit.ErrorUnless(found == 3, "the runtime has %d ways to wait for a mutex, want 3", found)
})
