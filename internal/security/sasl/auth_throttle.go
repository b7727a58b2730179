package sasl

import (
	"context"
	"crypto/sha256"
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/karstlog/karst/internal/util/preauth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// Password guessing is throttled in three ways, and none of them delays another address.
//
// First, an address receives its authentication failures at a fixed rate. That blocks a client that
// waits for the response, while a correct password from the same address succeeds immediately. But
// an attacker can treat a delayed response as a failure. So, second, the attempts for one user are
// also checked at that rate, unless the user has authenticated from that address before. In that
// case, clients with an outdated password must not delay those with the new one.
//
// That leaves an attacker who disconnects early and tries many users. So, third, once an address
// has often disconnected before the response, the first authentications of all its users share one
// rate limit. Each user has one position in that queue, and loses it by disconnecting.

const (
	// A queue lets failureBurst failures pass without delay, and then one per failureDelay. The
	// shared queue applies to an address after failureBurst early disconnects.
	failureBurst = 50
	failureDelay = 200 * time.Millisecond
	// sharedFailureDelay is the cost of a failure in the queue that all users of an address share. It is
	// shorter, so that the outdated passwords of a few users do not use up the rate.
	sharedFailureDelay = 50 * time.Millisecond
	// maxDisconnectPenalty is the longest time for which early disconnects count against an address.
	maxDisconnectPenalty = 5 * time.Minute
	// maxQueues is the number of authentication queues at which the empty ones are removed.
	maxQueues = 10_000
)

// authThrottle throttles password guessing. It holds the queues in which authentication attempts
// wait. The zero value is ready to use.
type authThrottle struct {
	mu struct {
		sync.Mutex
		queues            map[queueKey]*authQueue
		knownGood         map[queueKey]bool
		disconnectPenalty map[netip.Addr]time.Time // by address: when its early disconnects stop counting
	}
}

type queueKey struct {
	from     netip.Addr
	user     [sha256.Size]byte // zero: all users
	deriving bool
	shared   bool // the queue shared by all users of an address that disconnects early
}

// authQueue lets one authentication attempt pass at a time.
type authQueue struct {
	turn         chan struct{}
	delay        time.Duration // the delay that each failure causes
	members      int           // guarded by authThrottle.mu
	delayedUntil time.Time     // when the delay for past failures ends; guarded by turn
}

// attempt runs check, and returns its result. It returns false without a check if ctx ends first.
func (g *authThrottle) attempt(ctx context.Context, user string, check func() bool) bool {
	if preauth.FromContext(ctx) == nil { // the attempt did not come from a network connection
		return check()
	}
	from := preauth.FromContext(ctx).PeerNetwork()
	if g.checkInUserQueue(ctx, queueKey{from: from, user: sha256.Sum256([]byte(user))}, check) {
		return true
	}
	if l, leave := g.awaitTurn(ctx, queueKey{from: from}); l != nil {
		defer leave()
		if l.await(ctx) {
			l.fail()
		}
	}
	if ctx.Err() != nil {
		g.noteEarlyDisconnect(from)
	}
	return false
}

func (g *authThrottle) noteEarlyDisconnect(from netip.Addr) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.disconnectPenalty == nil || len(g.mu.disconnectPenalty) >= maxQueues {
		g.mu.disconnectPenalty = map[netip.Addr]time.Time{}
	}
	owed := max(0, time.Until(g.mu.disconnectPenalty[from])) + failureDelay
	g.mu.disconnectPenalty[from] = time.Now().Add(min(owed, maxDisconnectPenalty))
}

// checkInAddressQueue runs check. If the address often disconnects before the response, the check
// waits in the queue that all its users share.
func (g *authThrottle) checkInAddressQueue(ctx context.Context, from netip.Addr, check func() bool) bool {
	g.mu.Lock()
	disconnectsEarly := time.Until(g.mu.disconnectPenalty[from]) > failureBurst*failureDelay
	g.mu.Unlock()
	if !disconnectsEarly {
		return check()
	}
	return g.checkInQueue(ctx, queueKey{from: from, shared: true}, check)
}

func (g *authThrottle) checkInQueue(ctx context.Context, key queueKey, check func() bool) bool {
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

func (g *authThrottle) checkInUserQueue(ctx context.Context, key queueKey, check func() bool) bool {
	g.mu.Lock()
	knownGood := g.mu.knownGood[key]
	g.mu.Unlock()
	if knownGood {
		return check()
	}
	if !g.checkInQueue(ctx, key, func() bool { return g.checkInAddressQueue(ctx, key.from, check) }) {
		return false
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.knownGood == nil || len(g.mu.knownGood) >= maxCached {
		g.mu.knownGood = map[queueKey]bool{}
	}
	g.mu.knownGood[key] = true
	return true
}

// queueForKeyDerivation waits until the caller may run a key derivation. Each address has one
// position in the queue for derivations, and its users take turns for that position. Users are
// identified by their salt.
func (g *authThrottle) queueForKeyDerivation(ctx context.Context, salt []byte) (leave func(), ok bool) {
	from := preauth.FromContext(ctx).PeerNetwork()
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

// awaitTurn waits until the caller is at the head of an authentication queue. It returns nil if ctx
// ends first.
func (g *authThrottle) awaitTurn(ctx context.Context, key queueKey) (l *authQueue, leave func()) {
	l = g.joinQueue(key)
	slot := preauth.FromContext(ctx)
	slot.MarkWaitingForPeer() // otherwise the waiting connections of an attacker could not be evicted
	defer slot.MarkProcessing()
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

func (g *authThrottle) joinQueue(key queueKey) *authQueue {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.mu.queues[key]
	if l == nil {
		if g.mu.queues == nil {
			g.mu.queues = map[queueKey]*authQueue{}
		}
		if len(g.mu.queues) >= maxQueues {
			maps.DeleteFunc(g.mu.queues, func(_ queueKey, l *authQueue) bool { return l.members == 0 })
		}
		l = &authQueue{turn: make(chan struct{}, 1), delay: failureDelay}
		if key.shared {
			l.delay = sharedFailureDelay
		}
		g.mu.queues[key] = l
	}
	l.members++
	return l
}

func (g *authThrottle) leaveQueue(key queueKey, l *authQueue) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l.members--; l.members == 0 && !l.delayedUntil.After(time.Now()) {
		delete(g.mu.queues, key)
	}
}

// await waits until the queue's rate limit allows another failure. It reports false if ctx ends
// first.
func (l *authQueue) await(ctx context.Context) bool {
	if wait := time.Until(l.delayedUntil.Add(-(failureBurst - 1) * l.delay)); wait > 0 {
		slot := preauth.FromContext(ctx)
		slot.MarkWaitingForPeer()
		defer slot.MarkProcessing()
		timeutil.Sleep(ctx.Done(), wait)
	}
	return ctx.Err() == nil
}

func (l *authQueue) fail() {
	if now := time.Now(); l.delayedUntil.Before(now) {
		l.delayedUntil = now
	}
	l.delayedUntil = l.delayedUntil.Add(l.delay)
}
