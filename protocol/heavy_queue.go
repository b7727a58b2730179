package protocol

import (
	"runtime"
	"sync/atomic"
	"time"
)

// crowdedTurn is how long a connection serves pipelined requests while others wait in the
// heavyQueue.
const crowdedTurn = 200 * time.Microsecond

// wideBytes is the size from which a request without records names many topics or partitions.
const wideBytes = 2 << 10

// heavyQueue keeps small requests ahead of connections that use much CPU. Go's scheduler runs
// goroutines in turn, so a thousand connections with a millisecond of work each would delay a
// heartbeat by a second. Such connections wait in this queue instead, and only one for each core is
// in the scheduler's run queue at a time. A connection holds nothing once it has passed the queue,
// so a slow client delays nobody.
type heavyQueue struct {
	turns   chan struct{}
	writers atomic.Int32 // goroutines that are writing large responses
}

func newHeavyQueue() *heavyQueue {
	return &heavyQueue{turns: make(chan struct{}, runtime.GOMAXPROCS(0))}
}

// pass returns once the heavy connections that came earlier, and all other runnable goroutines,
// have had their turn on the CPU.
func (p *heavyQueue) pass() {
	p.turns <- struct{}{}
	runtime.Gosched()
	<-p.turns
}

// crowded reports whether the queue is full, so that pass would wait.
func (p *heavyQueue) crowded() bool { return len(p.turns) == cap(p.turns) }

// beginWrite precedes a large write, and endWrite follows it. Writers queue only when there are
// many of them.
func (p *heavyQueue) beginWrite() {
	if int(p.writers.Add(1)) > 4*cap(p.turns) {
		p.pass()
	}
}

func (p *heavyQueue) endWrite() { p.writers.Add(-1) }
