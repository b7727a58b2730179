// Package testkit has test helpers that every package may use: polling for conditions, skipping
// tests, reserving ports and running components in the background.
package testkit

import (
	"context"
	"sync"
	"testing"
)

// Run runs each function in the background, and fails the test if one returns an error. stop
// cancels the functions and waits for them; it may be called more than once.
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
