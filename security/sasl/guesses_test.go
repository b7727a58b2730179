package sasl

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/lobby"
)

type addressed struct {
	net.Conn
	last byte
}

func (a addressed) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, a.last)} }

func fromAddress(t *testing.T, last byte) context.Context {
	seat, err := lobby.New(lobby.Options{}).Enter(t.Context(), "client", addressed{last: last}, lobby.Plain)
	if err != nil {
		t.Fatal(err)
	}
	return lobby.With(t.Context(), seat)
}

func TestGuessesAreSlowedAndHonestLoginsAreNot(t *testing.T) {
	right := func() bool { return true }
	for _, familiar := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var g guesses
			here, elsewhere := fromAddress(t, 1), fromAddress(t, 2)
			if familiar {
				g.attempt(here, "admin", right)
			}
			ctx, hangUp := context.WithCancel(here)
			var checked, answered atomic.Int64
			var guessers sync.WaitGroup
			for range 500 {
				guessers.Go(func() {
					g.attempt(ctx, "admin", func() bool { checked.Add(1); return false })
					answered.Add(1)
				})
			}
			time.Sleep(10 * time.Second)
			synctest.Wait()
			if answered.Load() != 100 || !familiar && checked.Load() != 100 {
				t.Errorf("familiar %v: %d guesses checked and %d answered in 10 s", familiar, checked.Load(), answered.Load())
			}
			start := time.Now()
			ok := g.attempt(here, "alice", right) && g.attempt(elsewhere, "admin", right) &&
				!g.attempt(elsewhere, "admin", func() bool { return false }) && (!familiar || g.attempt(here, "admin", right))
			if !ok || time.Since(start) > 0 {
				t.Errorf("familiar %v: honest logins: %v after %v", familiar, ok, time.Since(start))
			}
			hangUp()
			guessers.Wait()
		})
	}
}

func TestGuessersHaveOnePlaceInTheQueueOfDerivations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const derivation = 10 * time.Millisecond
		var g guesses
		derive := func(ctx context.Context, salt string) {
			if leave, ok := g.queueToDerive(ctx, []byte(salt)); ok {
				time.Sleep(derivation)
				leave()
			}
		}
		here := fromAddress(t, 1)
		var guessers sync.WaitGroup
		defer guessers.Wait()
		for range 500 {
			guessers.Go(func() { derive(here, "admin") })
		}
		synctest.Wait()
		start := time.Now()
		derive(fromAddress(t, 2), "admin")
		if derive(here, "alice"); time.Since(start) > 4*derivation {
			t.Errorf("two honest logins took %v", time.Since(start))
		}
	})
}
