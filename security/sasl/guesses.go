package sasl

import (
	"context"
	"crypto/sha256"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/lobby"
	"github.com/karstlog/karst/internal/tick"
)

// Password guessing is throttled in three ways, and none of them delays another address.
//
// First, an address is told of its failed logins at a fixed rate. That blocks a client that waits
// for the answer, while a correct password from the same address is answered at once. But a guesser
// can take silence for a failure. So, second, the guesses at one user are also checked at that
// rate, unless the user has logged in from that address before: there, clients with an outdated
// password must not hold up those with the new one.
//
// That leaves the guesser who disconnects early and tries many users. So, third, once an address
// has often disconnected before the answer, the first logins of all its users share one rate limit.
// Each user has one position in that queue, and loses it by disconnecting.

const (
	// A queue lets freeFailures failures pass without delay, and then one in each failurePause. The
	// shared queue applies to an address after as many early disconnects.
	freeFailures = 50
	failurePause = 200 * time.Millisecond
	// sharedPause is the cost of a failure in the queue that all users of an address share. It is
	// shorter, so that the outdated passwords of a few users do not use up the rate.
	sharedPause = 50 * time.Millisecond
	// hangUpsLast is the longest time for which early disconnects count against an address.
	hangUpsLast = 5 * time.Minute
	// maxQueues is the number of login queues at which the empty queues are removed.
	maxQueues = 10_000
)

// guessThrottle throttles password guessing. It holds the queues in which logins wait. The zero
// value is ready to use.
type guessThrottle struct {
	mu struct {
		sync.Mutex
		queues   map[queueKey]*loginQueue
		familiar map[queueKey]bool
		hungUp   map[netip.Addr]time.Time // by address: when its early disconnects stop counting
	}
}

type queueKey struct {
	from     netip.Addr
	user     [sha256.Size]byte // zero: all users
	deriving bool
	shared   bool // the queue shared by all users of an address that disconnects early
}

// loginQueue lets one login pass at a time.
type loginQueue struct {
	turn    chan struct{}
	pause   time.Duration // the delay that each failure causes
	members int           // guarded by guessThrottle.mu
	paidAt  time.Time     // when the delay for past failures ends; guarded by turn
}

// attempt runs check, and returns its result. It returns false without a check if ctx ends first.
func (g *guessThrottle) attempt(ctx context.Context, user string, check func() bool) bool {
	if lobby.From(ctx) == nil { // the login did not come from a network connection
		return check()
	}
	from := lobby.From(ctx).Network()
	if g.checkInTurn(ctx, queueKey{from: from, user: sha256.Sum256([]byte(user))}, check) {
		return true
	}
	if l, leave := g.awaitTurn(ctx, queueKey{from: from}); l != nil {
		defer leave()
		if l.await(ctx) {
			l.fail()
		}
	}
	if ctx.Err() != nil {
		g.noteHangUp(from)
	}
	return false
}

func (g *guessThrottle) noteHangUp(from netip.Addr) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.hungUp == nil || len(g.mu.hungUp) >= maxQueues {
		g.mu.hungUp = map[netip.Addr]time.Time{}
	}
	owed := max(0, time.Until(g.mu.hungUp[from])) + failurePause
	g.mu.hungUp[from] = time.Now().Add(min(owed, hangUpsLast))
}

// checkInAddressQueue runs check. If the address often disconnects before the answer, the check
// waits in the queue that all its users share.
func (g *guessThrottle) checkInAddressQueue(ctx context.Context, from netip.Addr, check func() bool) bool {
	g.mu.Lock()
	hangsUp := time.Until(g.mu.hungUp[from]) > freeFailures*failurePause
	g.mu.Unlock()
	if !hangsUp {
		return check()
	}
	return g.checkInQueue(ctx, queueKey{from: from, shared: true}, check)
}

func (g *guessThrottle) checkInQueue(ctx context.Context, key queueKey, check func() bool) bool {
	l, leave := g.awaitTurn(ctx, key)
	if l == nil {
		return false
	}
	defer leave()
	if !l.await(ctx) {
		return false
	}
	if !check() {
		l.fail()
		return false
	}
	return true
}

func (g *guessThrottle) checkInTurn(ctx context.Context, key queueKey, check func() bool) bool {
	g.mu.Lock()
	familiar := g.mu.familiar[key]
	g.mu.Unlock()
	if familiar {
		return check()
	}
	if !g.checkInQueue(ctx, key, func() bool { return g.checkInAddressQueue(ctx, key.from, check) }) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.familiar == nil || len(g.mu.familiar) >= maxCached {
		g.mu.familiar = map[queueKey]bool{}
	}
	g.mu.familiar[key] = true
	return true
}

// queueForKeyDerivation waits for a key derivation. Each address has one position in the queue for
// derivations, and its users take turns for that position. The salt tells users apart.
func (g *guessThrottle) queueForKeyDerivation(ctx context.Context, salt []byte) (leave func(), ok bool) {
	from := lobby.From(ctx).Network()
	user, leaveUser := g.awaitTurn(ctx, queueKey{from: from, user: sha256.Sum256(salt), deriving: true})
	if user == nil {
		return nil, false
	}
	address, leaveAddress := g.awaitTurn(ctx, queueKey{from: from, deriving: true})
	if address == nil {
		leaveUser()
		return nil, false
	}
	return func() { leaveAddress(); leaveUser() }, true
}

// awaitTurn waits for the turn in a login queue. It returns nil if ctx ends first.
func (g *guessThrottle) awaitTurn(ctx context.Context, key queueKey) (l *loginQueue, leave func()) {
	l = g.joinQueue(key)
	loginSlot := lobby.From(ctx)
	loginSlot.Wait() // otherwise waiting guessers could not be evicted
	defer loginSlot.Work()
	select {
	case l.turn <- struct{}{}:
		return l, func() {
			<-l.turn
			g.leaveQueue(key, l)
		}
	case <-ctx.Done():
		g.leaveQueue(key, l)
		return nil, nil
	}
}

func (g *guessThrottle) joinQueue(key queueKey) *loginQueue {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.mu.queues[key]
	if l == nil {
		if g.mu.queues == nil {
			g.mu.queues = map[queueKey]*loginQueue{}
		}
		if len(g.mu.queues) >= maxQueues {
			maps.DeleteFunc(g.mu.queues, func(_ queueKey, l *loginQueue) bool { return l.members == 0 })
		}
		l = &loginQueue{turn: make(chan struct{}, 1), pause: failurePause}
		if key.shared {
			l.pause = sharedPause
		}
		g.mu.queues[key] = l
	}
	l.members++
	return l
}

func (g *guessThrottle) leaveQueue(key queueKey, l *loginQueue) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l.members--; l.members == 0 && !l.paidAt.After(time.Now()) {
		delete(g.mu.queues, key)
	}
}

// await waits until the queue's rate limit allows another failure. It reports false if ctx ends
// first.
func (l *loginQueue) await(ctx context.Context) bool {
	if wait := time.Until(l.paidAt.Add(-(freeFailures - 1) * l.pause)); wait > 0 {
		loginSlot := lobby.From(ctx)
		loginSlot.Wait()
		defer loginSlot.Work()
		tick.Sleep(ctx.Done(), wait)
	}
	return ctx.Err() == nil
}

func (l *loginQueue) fail() {
	if now := time.Now(); l.paidAt.Before(now) {
		l.paidAt = now
	}
	l.paidAt = l.paidAt.Add(l.pause)
}
