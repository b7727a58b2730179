package lobby

import (
	"bytes"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/internal/testkit"
)

type peer struct {
	net.Conn
	ip     string
	closed atomic.Bool
	seat   *Seat
}

func (p *peer) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(p.ip)} }
func (p *peer) Close() error         { p.closed.Store(true); return nil }

// silent enters a connection that then waits for its peer.
func silent(t *testing.T, l *Lobby, port, ip string) *peer {
	t.Helper()
	p := &peer{ip: ip}
	var err error
	if p.seat, err = l.Enter(t.Context(), port, p, Plain); err != nil {
		t.Fatal(err)
	}
	p.seat.Wait()
	return p
}

// Under shortage, the oldest silent connection of a crowd goes.
func TestOldestOfTheCrowdGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := New(Options{Seats: 20, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		other := silent(t, l, "client", "192.0.2.1")
		var crowd []*peer
		for i := range 29 {
			time.Sleep(time.Millisecond)
			crowd = append(crowd, silent(t, l, "client", "2001:db8::"+string(rune('1'+i%9))))
		}
		for i, p := range crowd {
			if p.closed.Load() != (i < 10) {
				t.Errorf("connection %d of the crowd: closed %v", i, p.closed.Load())
			}
		}
		if other.closed.Load() {
			t.Error("an older connection of another address was closed")
		}
		if n := strings.Count(log.String(), "host=2001:db8::"); n != 1 {
			t.Errorf("%d warnings:\n%s", n, &log)
		}
	})
}

func TestLoginGetsThroughACrowdFromItsOwnAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, start := New(Options{}), time.Now()
		arrive := func(n int) {
			for range n {
				silent(t, l, "client", "192.0.2.1")
			}
		}
		arrive(3000)
		honest := silent(t, l, "client", "192.0.2.1")
		if took := time.Since(start); took > time.Second {
			t.Errorf("it got a seat after %v", took)
		}
		for range 3 { // round trips
			honest.seat.Answered()
			arrive(1000)
		}
		if _, bytes := l.Used(); honest.closed.Load() || bytes > DefaultBytes {
			t.Errorf("closed %v, %d bytes in use", honest.closed.Load(), bytes)
		}
	})
}

func TestSlowHonestClientsThatComeAtOnceAllLogIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{Seats: 20})
		var logins sync.WaitGroup
		for i := range 200 {
			p := silent(t, l, "client", "192.0.2.1")
			logins.Go(func() {
				for range 3 {
					time.Sleep(300 * time.Millisecond)
					p.seat.Answered()
				}
				p.seat.Work()
				time.Sleep(2 * time.Second) // the broker is slow
				p.seat.LoggedIn()
				if p.closed.Load() {
					t.Errorf("client %d was closed", i)
				}
			})
		}
		logins.Wait()
	})
}

func TestCrowdOnOnePortDoesNotDelayAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, start := New(Options{Seats: 20}), time.Now()
		for range 20 {
			silent(t, l, "http", "192.0.2.1").seat.Work()
		}
		silent(t, l, "cluster", "192.0.2.1")
		if time.Since(start) > 0 {
			t.Errorf("it waited %v", time.Since(start))
		}
	})
}

func TestBytesCountAndAnyLoginFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		var all []*peer
		for range 10 {
			p := silent(t, l, "client", "192.0.2.1")
			if err := p.seat.Receive(100 << 20); err != nil {
				t.Fatal(err)
			}
			p.seat.Wait()
			all = append(all, p)
		}
		if seats, bytes := l.Used(); seats != 3 || bytes != DefaultBytes/4*3 || !all[0].closed.Load() {
			t.Errorf("%d seats with %d bytes", seats, bytes)
		}
	})
}

// Linux queues 4,096 connections, and a newcomer stands behind them all.
func TestFullQueueOfTheKernelPassesWithinASecond(t *testing.T) {
	testkit.Slow(t)
	for name, large := range map[string]int{"silent": 0, "after large requests": 8} {
		synctest.Test(t, func(t *testing.T) {
			l, start := New(Options{}), time.Now()
			for i := range 4096 {
				seat, err := l.Enter(t.Context(), httpPort, &peer{ip: "192.0.2.1"}, costHTTP)
				if err == nil && i < large {
					err = seat.Receive(40 << 10)
				}
				if err != nil {
					t.Fatal(err)
				}
				seat.Wait()
			}
			if took := time.Since(start); took > 750*time.Millisecond {
				t.Errorf("%s: %v", name, took)
			}
		})
	}
}

func TestLargeLoginDoesNotStandBehindACrowdFromElsewhere(t *testing.T) {
	for port, ip := range map[string]string{"http": "192.0.2.1", "client": "192.0.2.2"} {
		synctest.Test(t, func(t *testing.T) {
			l, start := New(Options{}), time.Now()
			var claims sync.WaitGroup
			reserve := func(port, ip string, bytes int, then func(*Seat, error)) {
				seat := silent(t, l, port, ip).seat
				seat.Work()
				claims.Go(func() { then(seat, seat.Receive(bytes)) })
				synctest.Wait()
			}
			var holder *Seat
			for range 4 { // they fill the lobby
				reserve("cluster", "192.0.2.9", 1<<20, func(s *Seat, _ error) { holder = s })
			}
			for range 10 {
				reserve("client", "192.0.2.1", 700<<10, func(s *Seat, _ error) { s.Wait() })
			}
			reserve(port, ip, 400<<10, func(_ *Seat, err error) {
				if took := time.Since(start); err != nil || took > 2*retryPause {
					t.Errorf("%s: %v after %v", port, err, took)
				}
			})
			holder.Leave() // room for one of the crowd, and for the login
			claims.Wait()
		})
	}
}
