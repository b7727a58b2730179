package backup

import (
	"context"
	"slices"
	"sync"

	"github.com/karstlog/karst/cluster/metadata"
)

// Proposer appends commands to the metadata log.
type Proposer func(context.Context, []metadata.Command) []error

// TxnGate sits between the transaction coordinator and the metadata log.
//
// While a backup chooses its offsets, the gate is closed and blocks the commands that decide or
// complete a transaction. Otherwise a backup could have a transaction's commit marker in one
// partition and be missing its records in another. Producers and all other commands are not
// affected. The gate opens when the context of HoldTxnEnds ends, rather than by a call, so a backup
// that hangs cannot block transactions. The zero value is an open gate.
type TxnGate struct {
	mu struct {
		sync.Mutex
		opened   chan struct{} // nil while the gate is open; closed when it opens
		inFlight int           // proposals that have passed the gate and have not returned yet
		drained  chan struct{} // closed when inFlight drops to 0; nil while no backup waits for that
	}
}

// Propose proposes commands to the metadata log. If one of them ends a transaction, it first waits
// until the gate is open.
func (g *TxnGate) Propose(ctx context.Context, cs []metadata.Command, propose Proposer) []error {
	if !slices.ContainsFunc(cs, endsTxn) {
		return propose(ctx, cs)
	}
	for opened := g.enter(); opened != nil; opened = g.enter() {
		select {
		case <-opened:
		case <-ctx.Done():
			return slices.Repeat([]error{ctx.Err()}, len(cs))
		}
	}
	defer g.leave()
	return propose(ctx, cs)
}

func endsTxn(c metadata.Command) bool {
	switch c.(type) {
	case metadata.PrepareTxn, metadata.CompleteTxn:
		return true
	}
	return false
}

// enter counts the caller as in flight and returns nil if the gate is open. Otherwise it returns
// the channel that is closed when the gate opens.
func (g *TxnGate) enter() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.opened == nil {
		g.mu.inFlight++
	}
	return g.mu.opened
}

func (g *TxnGate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.inFlight--; g.mu.inFlight == 0 && g.mu.drained != nil {
		close(g.mu.drained)
		g.mu.drained = nil
	}
}

// HoldTxnEnds closes the gate until ctx ends, even if the caller is stuck by then. It returns once
// all proposals that passed the gate earlier have returned.
func (g *TxnGate) HoldTxnEnds(ctx context.Context) error {
	opened, drained := make(chan struct{}), make(chan struct{})
	g.mu.Lock()
	g.mu.opened = opened
	if g.mu.inFlight == 0 {
		close(drained)
	} else {
		g.mu.drained = drained
	}
	g.mu.Unlock()
	context.AfterFunc(ctx, func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		close(opened)
		if g.mu.opened == opened { // otherwise a later call of HoldTxnEnds has closed the gate again
			g.mu.opened = nil
		}
	})
	select {
	case <-drained:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
