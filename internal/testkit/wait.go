package testkit

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

// timeout is long, because only a failing test waits for it.
const timeout = time.Minute

// Eventually polls until ok returns true, and fails the test if that takes more than a minute.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	unmet := errors.New(what)
	Await(t, func() error {
		if ok() {
			return nil
		}
		return unmet
	})
}

// Await polls until check returns nil. After a minute, check's last error fails the test.
func Await(t testing.TB, check func() error) {
	t.Helper()
	Poll(t, 10*time.Millisecond, timeout, check)
}

// AwaitCostly is like Await with a longer polling interval, for a check that starts a process or
// scrapes metrics.
func AwaitCostly(t testing.TB, check func() error) {
	t.Helper()
	Poll(t, 200*time.Millisecond, timeout, check)
}

// Poll calls check until it returns nil. The interval between calls grows from a tenth of
// maxInterval to maxInterval. When limit has elapsed, the test fails with check's last error.
func Poll(t testing.TB, maxInterval, limit time.Duration, check func() error) {
	t.Helper()
	deadline := time.Now().Add(limit)
	for interval := maxInterval / 10; ; interval = min(interval+interval/4, maxInterval) {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %v", limit, err)
		}
		time.Sleep(interval)
	}
}

// ErrorUnless returns nil if ok is true, and otherwise a formatted error. It turns a condition into
// a check for Await.
func ErrorUnless(ok bool, format string, args ...any) error {
	if ok {
		return nil
	}
	return fmt.Errorf(format, args...)
}
