// Package tasks runs goroutines so that their owner can cancel them, wait for them and limit their
// number.
package tasks

import (
	"context"
	"sync"
)

// Group is a set of goroutines that are cancelled together.
type Group struct {
	ctx    context.Context
	cancel context.CancelFunc
	mu     sync.RWMutex // orders Go against the end of Run
	wg     sync.WaitGroup
}

// NewGroup makes a Group.
func NewGroup() *Group {
	g := &Group{}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Go runs f on a new goroutine, with a context that is cancelled when Run's context ends. After
// that, Go returns false and runs nothing.
func (g *Group) Go(f func(context.Context)) bool {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.ctx.Err() != nil {
		return false
	}
	g.wg.Go(func() { f(g.ctx) })
	return true
}

// Run waits for ctx to end, then cancels the goroutines and waits for them.
func (g *Group) Run(ctx context.Context) error {
	<-ctx.Done()
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()
	g.wg.Wait()
	return nil
}
