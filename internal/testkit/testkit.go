// Package testkit has the helpers that tests of every package may use.
package testkit

import (
	"context"
	"sync"
	"testing"
)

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
