// Package testkit has the helpers that tests of every package may use.
package testkit

import (
	"context"
	"sync"
	"testing"
	"time"
)

// timeout is long, because only a failing test waits for it.
const timeout = time.Minute

// Eventually polls until ok returns true, and fails the test if that takes more than a minute.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(timeout)
	for pause := time.Millisecond; !ok(); pause = min(pause+pause/4, 10*time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", timeout, what)
		}
		time.Sleep(pause)
	}
}

// Run runs parts in the background and reports their errors. stop ends them and waits; it may be called twice.
func Run(t testing.TB, parts ...func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, run := range parts {
		running.Go(func() {
			if err := run(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}
