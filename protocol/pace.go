package protocol

import (
	"runtime"
	"sync/atomic"
	"time"
)

// crowdedTurn is how long a connection serves pipelined requests while others wait at the pacer.
const crowdedTurn = 200 * time.Microsecond

// wideBytes is the size from which a request without records names many topics or partitions.
const wideBytes = 2 << 10

// pacer keeps small requests ahead of heavy connections. Go's scheduler runs goroutines in turn, so
// a thousand connections with a millisecond of work each would delay a heartbeat by a second. They
// wait here instead, and only one for each core is in the scheduler's queue at a time. Nothing is
// held once a connection has passed, so a slow client delays nobody.
type pacer struct {
	turns   chan struct{}
	writers atomic.Int32 // of large responses
}

func newPacer() *pacer { return &pacer{turns: make(chan struct{}, runtime.GOMAXPROCS(0))} }

// pass returns when the heavy connections that came earlier, and all other goroutines, have run.
func (p *pacer) pass() {
	p.turns <- struct{}{}
	runtime.Gosched()
	<-p.turns
}

// crowded reports whether pass would wait.
func (p *pacer) crowded() bool { return len(p.turns) == cap(p.turns) }

// beginWrite precedes a large write, and endWrite follows it. A few writers need no pacing.
func (p *pacer) beginWrite() {
	if int(p.writers.Add(1)) > 4*cap(p.turns) {
		p.pass()
	}
}

func (p *pacer) endWrite() { p.writers.Add(-1) }
