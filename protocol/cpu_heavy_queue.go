package protocol

import (
	"runtime"
	"sync/atomic"
	"time"
)

// contendedTurnLimit is how long a connection serves pipelined requests while others wait in the
// cpuHeavyQueue.
const contendedTurnLimit = 200 * time.Microsecond

// wideRequestBytes is the size from which a request without records names many topics or partitions.
const wideRequestBytes = 2 << 10

// cpuHeavyQueue keeps small requests ahead of connections that use much CPU. Go's scheduler runs
// goroutines in turn, so a thousand connections with a millisecond of work each would delay a
// heartbeat by a second. Such connections wait in this queue instead, and only one for each core is
// in the scheduler's run queue at a time. A connection holds nothing once it has passed the queue,
// so a slow client delays nobody.
type cpuHeavyQueue struct {
	turns   chan struct{}
	writers atomic.Int32 // goroutines that are writing large responses
}

func newCPUHeavyQueue() *cpuHeavyQueue {
	return &cpuHeavyQueue{turns: make(chan struct{}, runtime.GOMAXPROCS(0))}
}

// waitForTurn returns once the heavy connections that came earlier, and all other runnable
// goroutines, have had their turn on the CPU.
func (p *cpuHeavyQueue) waitForTurn() {
	p.turns <- struct{}{}
	runtime.Gosched()
	<-p.turns
}

// isFull reports whether the queue is full, so that waitForTurn would wait.
func (p *cpuHeavyQueue) isFull() bool { return len(p.turns) == cap(p.turns) }

// beginWrite precedes a large write, and endWrite follows it. Writers queue only when there are
// many of them.
func (p *cpuHeavyQueue) beginWrite() {
	if int(p.writers.Add(1)) > 4*cap(p.turns) {
		p.waitForTurn()
	}
}

func (p *cpuHeavyQueue) endWrite() { p.writers.Add(-1) }
