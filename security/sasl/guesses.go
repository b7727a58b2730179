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

// Guessing is slowed in two places, and neither delays another address.
//
// An address learns of its failures at a fixed pace. That parks whoever waits for the answer, and a
// right password from the same address passes them. But a guesser can take silence for a no. So
// guesses at one user are also checked at that pace, unless the user has logged in from that
// address before: there, clients with an outdated password must not hold up those with the new one.

const (
	freeFailures = 50
	failurePause = 200 * time.Millisecond
	// maxLines is from how many lines those that nobody stands in are forgotten.
	maxLines = 10_000
)

// guesses holds the lines that logins stand in. The zero value is ready.
type guesses struct {
	mu struct {
		sync.Mutex
		lines    map[lineKey]*line
		familiar map[lineKey]bool
	}
}

type lineKey struct {
	from     netip.Addr
	user     [sha256.Size]byte // zero: all users
	deriving bool
}

// line lets one login pass at a time.
type line struct {
	turn    chan struct{}
	members int       // guarded by guesses.mu
	paidAt  time.Time // when its failures are forgiven; guarded by the turn
}

// attempt runs check, and returns its result. It returns false without a check if ctx ends first.
func (g *guesses) attempt(ctx context.Context, user string, check func() bool) bool {
	if lobby.From(ctx) == nil { // not from a port
		return check()
	}
	from := lobby.From(ctx).Network()
	if g.checkInTurn(ctx, lineKey{from: from, user: sha256.Sum256([]byte(user))}, check) {
		return true
	}
	if l, leave := g.enter(ctx, lineKey{from: from}); l != nil {
		defer leave()
		if l.await(ctx) {
			l.fail()
		}
	}
	return false
}

func (g *guesses) checkInTurn(ctx context.Context, key lineKey, check func() bool) bool {
	g.mu.Lock()
	familiar := g.mu.familiar[key]
	g.mu.Unlock()
	if familiar {
		return check()
	}
	l, leave := g.enter(ctx, key)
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
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.familiar == nil || len(g.mu.familiar) >= maxCached {
		g.mu.familiar = map[lineKey]bool{}
	}
	g.mu.familiar[key] = true
	return true
}

// queueToDerive gives each address one place in the queue for key derivations, and its users take
// turns for that. The salt tells users apart.
func (g *guesses) queueToDerive(ctx context.Context, salt []byte) (leave func(), ok bool) {
	from := lobby.From(ctx).Network()
	user, leaveUser := g.enter(ctx, lineKey{from, sha256.Sum256(salt), true})
	if user == nil {
		return nil, false
	}
	address, leaveAddress := g.enter(ctx, lineKey{from: from, deriving: true})
	if address == nil {
		leaveUser()
		return nil, false
	}
	return func() { leaveAddress(); leaveUser() }, true
}

// enter waits for the turn in a line. It returns nil if ctx ends first.
func (g *guesses) enter(ctx context.Context, key lineKey) (l *line, leave func()) {
	l = g.join(key)
	seat := lobby.From(ctx)
	seat.Wait() // or guessers would keep the lobby full
	defer seat.Work()
	select {
	case l.turn <- struct{}{}:
		return l, func() {
			<-l.turn
			g.part(key, l)
		}
	case <-ctx.Done():
		g.part(key, l)
		return nil, nil
	}
}

func (g *guesses) join(key lineKey) *line {
	g.mu.Lock()
	defer g.mu.Unlock()
	l := g.mu.lines[key]
	if l == nil {
		if g.mu.lines == nil {
			g.mu.lines = map[lineKey]*line{}
		}
		if len(g.mu.lines) >= maxLines {
			maps.DeleteFunc(g.mu.lines, func(_ lineKey, l *line) bool { return l.members == 0 })
		}
		l = &line{turn: make(chan struct{}, 1)}
		g.mu.lines[key] = l
	}
	l.members++
	return l
}

func (g *guesses) part(key lineKey, l *line) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if l.members--; l.members == 0 && !l.paidAt.After(time.Now()) {
		delete(g.mu.lines, key)
	}
}

// await waits until the line may fail once more. It reports false if ctx ends first.
func (l *line) await(ctx context.Context) bool {
	if wait := time.Until(l.paidAt.Add(-(freeFailures - 1) * failurePause)); wait > 0 {
		seat := lobby.From(ctx)
		seat.Wait()
		defer seat.Work()
		tick.Sleep(ctx.Done(), wait)
	}
	return ctx.Err() == nil
}

func (l *line) fail() {
	if now := time.Now(); l.paidAt.Before(now) {
		l.paidAt = now
	}
	l.paidAt = l.paidAt.Add(failurePause)
}
