package transport

import (
	"errors"
	"testing"
	"testing/synctest"
)

// By the time that a waiter checks the outcome of a dial, the connection may have broken and
// another caller may be dialling again. There is then neither a connection nor an error, so the
// waiter must wait for the new dial.
func TestDialWaiterRetriesIfConnectionBreaksImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &controlConn{to: 2}
		first, second := make(chan struct{}), make(chan struct{})
		c.mu.dialing = first
		var p *pipelinedConn
		var err error
		responded := false
		go func() {
			p, err = c.ensureConnected(t.Context())
			responded = true
		}()
		synctest.Wait()
		c.mu.dialing = second // the dial succeeded, the connection broke, and somebody dials again
		close(first)
		synctest.Wait()
		if responded {
			t.Fatalf("answered with connection %v and error %v while the next dial is under way", p, err)
		}
		c.mu.dialing, c.mu.err = nil, &ConnRefusedError{Broker: 2}
		close(second)
		synctest.Wait()
		if !responded || p != nil || !errors.As(err, new(*ConnRefusedError)) {
			t.Errorf("connection %v, error %v, want the error of the dial that came after", p, err)
		}
	})
}
