package protocol

import (
	"sync"
	"time"
)

// A transfer may take StallTimeout, plus the time that its bytes need at minRate bytes per second.
// Stricter limits apply to a partial frame or an unread response that holds memory while other
// connections need memory: it may take lowMemoryStall, plus the time that its bytes need at
// lowMemoryRate.
const (
	minRate        = 8 << 10
	lowMemoryStall = 2 * time.Second
	lowMemoryRate  = 256 << 10
)

// readerWait is what the reading goroutine of a connection waits for.
type readerWait int8

const (
	notWaiting            readerWait = iota // a request is being handled
	waitingForRequest                       // the first byte of a request
	waitingForRestOfFrame                   // the rest of a request
	waitingOffSocket                        // a response to be sent, the end of a throttle, or a password check
	waitingForMemory                        // a buffer
)

// activity records what a connection is waiting for and since when. One server goroutine checks all connections, so reads and
// writes need no deadlines. Times are relative to the server's start.
type activity struct {
	mu struct {
		sync.Mutex
		reading      readerWait
		active       time.Duration // when the last request was read or the last response was sent
		frameSince   time.Duration // start of the wait for a partial frame; 0: none
		got          int           // bytes of that frame received so far
		writingSince time.Duration // 0: not writing
		writing      int           // size of the write in progress
	}
}

// timeouts holds the time limits of a connection.
type timeouts struct {
	idle, stall time.Duration
	unread      time.Duration // for the peer to read a response
	lowMemory   bool          // others wait for memory
	holdsUnread bool          // the connection is charged for responses while their pool is full
}

// timeouts returns the timeouts that apply now. A client that does not read, such as a consumer
// paused in a debugger, keeps its connection as long as an idle one does, unless memory is short.
// The default idle timeout is the upper limit, because an unread response keeps deleted segments on
// the disk.
func (o *ServerOptions) timeouts(lowMemory bool) timeouts {
	p := timeouts{idle: o.IdleTimeout, stall: o.StallTimeout, unread: o.StallTimeout, lowMemory: lowMemory}
	if !lowMemory && !o.Internal {
		p.unread = max(p.stall, min(p.idle, DefaultIdleTimeout))
	}
	return p
}

// recordWait records that the reader blocks after got bytes of a frame.
func (p *activity) recordWait(now time.Duration, r readerWait, got int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.reading, p.mu.got = r, got
	if r == waitingForRestOfFrame && p.mu.frameSince == 0 {
		p.mu.frameSince = now
	}
	if r == waitingForMemory { // that wait is not the peer's fault
		p.mu.frameSince = 0
	}
}

// recordReaderResumed records that the reader has resumed.
func (p *activity) recordReaderResumed() {
	p.mu.Lock()
	p.mu.reading = notWaiting
	p.mu.Unlock()
}

// recordFrameComplete notes that a frame is complete.
func (p *activity) recordFrameComplete(now time.Duration) {
	p.mu.Lock()
	p.mu.active, p.mu.frameSince, p.mu.got = now, 0, 0
	p.mu.Unlock()
}

// recordWrite records the start of a write of n bytes, or its end if n is 0.
func (p *activity) recordWrite(now time.Duration, n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.writing, p.mu.writingSince = n, now
	if n == 0 {
		p.mu.active, p.mu.writingSince = now, 0
	}
}

// check returns why the connection must end, or nil, and whether to poll it for a close by the peer.
func (p *activity) check(now time.Duration, inFlight bool, allow timeouts) (end error, ask bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	m := &p.mu
	if m.writingSince > 0 && now-m.writingSince > transferTimeLimit(allow.unread, m.writing, minRate) {
		return ErrPeerStalled, false
	}
	if m.writingSince > 0 && allow.holdsUnread &&
		now-m.writingSince > transferTimeLimit(lowMemoryStall, m.writing, lowMemoryRate) {
		return errUnread, false
	}
	switch m.reading {
	case waitingForRestOfFrame:
		limit := transferTimeLimit(allow.stall, m.got, minRate)
		if allow.lowMemory && m.got > smallBytes {
			limit = min(limit, transferTimeLimit(lowMemoryStall, m.got, lowMemoryRate))
		}
		if now-m.frameSince > limit {
			return ErrPeerStalled, false
		}
	case waitingForRequest:
		if !inFlight && m.writingSince == 0 && now-m.active > allow.idle {
			return ErrConnIdle, false
		}
	case waitingOffSocket:
		return nil, true
	}
	return nil, false
}

// transferTimeLimit returns the time limit for transferring a number of bytes.
func transferTimeLimit(stall time.Duration, bytes int, rate time.Duration) time.Duration {
	return stall + time.Duration(bytes)*time.Second/rate
}
