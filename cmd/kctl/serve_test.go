package main

import (
	"context"
	"runtime/debug"
	"testing"
	"time"

	"github.com/karstlog/karst/cmd/kctl/internal/clitest"
)

// karst.memory.limit, or --memory-limit, is the limit for the whole process. The garbage
// collector's target is one eighth lower.
func TestMemoryLimitOfServe(t *testing.T) {
	before := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(before) })
	for limit, argv := range map[int64][]string{
		900 << 20 / 8 * 7: {"--memory-limit", "900MiB"},
		800 << 20 / 8 * 7: {"--set", "karst.memory.limit=838860800"},
	} {
		ctx, cancel := context.WithCancel(t.Context())
		s, _, errOut := clitest.NewSession("", nil)
		ended := make(chan error, 1)
		go func() {
			ended <- run(ctx, s, append([]string{"serve", "--data", t.TempDir(), "--listen", "127.0.0.1:0", "--http-addr", ""}, argv...))
		}()
		for end := time.Now().Add(time.Minute); debug.SetMemoryLimit(-1) != limit; time.Sleep(5 * time.Millisecond) {
			if time.Now().After(end) {
				t.Errorf("%v: the limit is %d", argv, debug.SetMemoryLimit(-1))
				break
			}
		}
		cancel()
		if err := <-ended; err != nil && ctx.Err() == nil {
			t.Error(err, errOut.String())
		}
	}
}
