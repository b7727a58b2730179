package sasl

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/util/preauth"
)

type addressed struct {
	net.Conn
	last byte
}

func (a addressed) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, a.last)} }

func fromAddress(t *testing.T, last byte) context.Context {
	slot, err := preauth.New(preauth.Options{}).Acquire(t.Context(), "client", addressed{last: last}, preauth.PlaintextCost)
	if err != nil {
		t.Fatal(err)
	}
	return preauth.NewContext(t.Context(), slot)
}

func TestWrongPasswordsAreThrottledAndCorrectOnesAreNot(t *testing.T) {
	right := func() bool { return true }
	for _, knownGood := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var g authThrottle
			here, elsewhere := fromAddress(t, 1), fromAddress(t, 2)
			if knownGood {
				g.attempt(here, "admin", right)
			}
			ctx, hangUp := context.WithCancel(here)
			var checked, responded atomic.Int64
			var guessers sync.WaitGroup
			for range 500 {
				guessers.Go(func() {
					g.attempt(ctx, "admin", func() bool { checked.Add(1); return false })
					responded.Add(1)
				})
			}
			time.Sleep(10 * time.Second)
			synctest.Wait()
			if responded.Load() != 100 || !knownGood && checked.Load() != 100 {
				t.Errorf("familiar %v: %d guesses checked and %d answered in 10 s", knownGood, checked.Load(), responded.Load())
			}
			start := time.Now()
			ok := g.attempt(here, "alice", right) && g.attempt(elsewhere, "admin", right) &&
				!g.attempt(elsewhere, "admin", func() bool { return false }) && (!knownGood || g.attempt(here, "admin", right))
			if !ok || time.Since(start) > 0 {
				t.Errorf("familiar %v: honest logins: %v after %v", knownGood, ok, time.Since(start))
			}
			hangUp()
			guessers.Wait()
		})
	}
}

func TestEarlyDisconnectsAcrossManyUsersAreThrottled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g authThrottle
		here, right := fromAddress(t, 1), func() bool { return true }
		g.attempt(here, "admin", right)
		attack, stop := context.WithCancel(here)
		var checked atomic.Int64
		var guessers sync.WaitGroup
		defer guessers.Wait()
		defer stop()
		for i := range 40 {
			guessers.Go(func() {
				for n := 0; attack.Err() == nil; n++ {
					ctx, hangUp := context.WithTimeout(attack, 100*time.Millisecond)
					g.attempt(ctx, fmt.Sprint(i, "-", n), func() bool { checked.Add(1); return false })
					<-ctx.Done()
					hangUp()
				}
			})
		}
		time.Sleep(2 * time.Second)
		before := checked.Load()
		time.Sleep(5 * time.Second)
		if n := checked.Load() - before; n > 110 {
			t.Errorf("%d guesses were checked in 5 s", n)
		}
		start := time.Now()
		ok := g.attempt(here, "admin", right) && g.attempt(fromAddress(t, 2), "ann", right)
		if !ok || time.Since(start) > 0 {
			t.Errorf("a familiar user and another address: %v after %v", ok, time.Since(start))
		}
		if ok = g.attempt(here, "ann", right); !ok || time.Since(start) > time.Second {
			t.Errorf("a new user among the guessers: %v after %v", ok, time.Since(start))
		}
	})
}

func TestEachAddressGetsOneKeyDerivationSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const derivation = 10 * time.Millisecond
		var g authThrottle
		derive := func(ctx context.Context, salt string) {
			if leave, ok := g.queueForKeyDerivation(ctx, []byte(salt)); ok {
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
		derive(here, "alice")
		if time.Since(start) > 4*derivation {
			t.Errorf("two honest logins took %v", time.Since(start))
		}
	})
}
