package testkit

import (
	"fmt"
	"os"
	"runtime"
	"testing"
)

// Slow skips a test in `make test`, which passes -short. `make test-all` runs it.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow: `make test-all` runs it")
	}
}

// SlowParallel is Slow for a test that runs in parallel with others.
func SlowParallel(t *testing.T) {
	t.Helper()
	Slow(t)
	t.Parallel()
}

// SkipOrFail skips a test whose prerequisite, such as root or the git history, is missing. With
// KARST_NO_SKIP=1 the test fails instead, so that a machine which should run everything cannot pass
// by running nothing.
func SkipOrFail(t testing.TB, format string, args ...any) {
	t.Helper()
	reason := fmt.Sprintf(format, args...)
	if os.Getenv("KARST_NO_SKIP") == "1" {
		t.Fatalf("KARST_NO_SKIP=1 forbids skipping this test: %s", reason)
	}
	t.Skip(reason)
}

// NeedsLinux calls SkipOrFail on any other operating system.
func NeedsLinux(t testing.TB) {
	t.Helper()
	if runtime.GOOS != "linux" {
		SkipOrFail(t, "this test needs Linux")
	}
}

// NeedsRoot calls SkipOrFail unless the test runs as root.
func NeedsRoot(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		SkipOrFail(t, "this test needs root")
	}
}
