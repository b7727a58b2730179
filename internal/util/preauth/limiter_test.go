package preauth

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
	slot   *Slot
}

func (p *peer) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(p.ip)} }
func (p *peer) Close() error         { p.closed.Store(true); return nil }

// addSilentPeer acquires a slot for a connection that then waits for its peer.
func addSilentPeer(t *testing.T, l *Limiter, port, ip string) *peer {
	t.Helper()
	p := &peer{ip: ip}
	var err error
	if p.slot, err = l.Acquire(t.Context(), port, p, PlaintextCost); err != nil {
		t.Fatal(err)
	}
	p.slot.MarkWaitingForPeer()
	return p
}

// At the limit, the oldest silent connection of the address with too many connections is evicted.
func TestOldestConnectionsOfFloodingAddressAreEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		l := New(Options{Slots: 20, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		other := addSilentPeer(t, l, "client", "192.0.2.1")
		var flood []*peer
		for i := range 29 {
			time.Sleep(time.Millisecond)
			flood = append(flood, addSilentPeer(t, l, "client", "2001:db8::"+string(rune('1'+i%9))))
		}
		for i, p := range flood {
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

func TestAuthenticationSurvivesFloodFromSameAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, start := New(Options{}), time.Now()
		arrive := func(n int) {
			for range n {
				addSilentPeer(t, l, "client", "192.0.2.1")
			}
		}
		arrive(3000)
		legitimate := addSilentPeer(t, l, "client", "192.0.2.1")
		if took := time.Since(start); took > time.Second {
			t.Errorf("it got a seat after %v", took)
		}
		for range 3 { // round trips
			legitimate.slot.MarkResponded()
			arrive(1000)
		}
		if _, bytes := l.Used(); legitimate.closed.Load() || bytes > DefaultMemoryLimit {
			t.Errorf("closed %v, %d bytes in use", legitimate.closed.Load(), bytes)
		}
	})
}

func TestBurstOfSlowClientsAllAuthenticate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{Slots: 20})
		var clients sync.WaitGroup
		for i := range 200 {
			p := addSilentPeer(t, l, "client", "192.0.2.1")
			clients.Go(func() {
				for range 3 {
					time.Sleep(300 * time.Millisecond)
					p.slot.MarkResponded()
				}
				p.slot.MarkProcessing()
				time.Sleep(2 * time.Second) // the broker is slow
				p.slot.MarkAuthenticated()
				if p.closed.Load() {
					t.Errorf("client %d was closed", i)
				}
			})
		}
		clients.Wait()
	})
}

func TestFloodOnOnePortDoesNotDelayAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, start := New(Options{Slots: 20}), time.Now()
		for range 20 {
			addSilentPeer(t, l, "http", "192.0.2.1").slot.MarkProcessing()
		}
		addSilentPeer(t, l, "cluster", "192.0.2.1")
		if time.Since(start) > 0 {
			t.Errorf("it waited %v", time.Since(start))
		}
	})
}

func TestReceivedBytesAreChargedUpToAQuarterOfTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := New(Options{})
		var all []*peer
		for range 10 {
			p := addSilentPeer(t, l, "client", "192.0.2.1")
			if err := p.slot.ChargeReceived(100 << 20); err != nil {
				t.Fatal(err)
			}
			p.slot.MarkWaitingForPeer()
			all = append(all, p)
		}
		if slots, bytes := l.Used(); slots != 3 || bytes != DefaultMemoryLimit/4*3 || !all[0].closed.Load() {
			t.Errorf("%d seats with %d bytes", slots, bytes)
		}
	})
}

// Linux's accept queue holds 4,096 connections, and a new client waits behind all of them.
func TestFullAcceptQueueDrainsWithinASecond(t *testing.T) {
	testkit.Slow(t)
	for name, large := range map[string]int{"silent": 0, "after large requests": 8} {
		synctest.Test(t, func(t *testing.T) {
			l, start := New(Options{}), time.Now()
			for i := range 4096 {
				slot, err := l.Acquire(t.Context(), httpPort, &peer{ip: "192.0.2.1"}, costHTTP)
				if err == nil && i < large {
					err = slot.ChargeReceived(40 << 10)
				}
				if err != nil {
					t.Fatal(err)
				}
				slot.MarkWaitingForPeer()
			}
			if took := time.Since(start); took > 750*time.Millisecond {
				t.Errorf("%s: %v", name, took)
			}
		})
	}
}

func TestLargeAuthRequestDoesNotQueueBehindOtherOrigins(t *testing.T) {
	for port, ip := range map[string]string{"http": "192.0.2.1", "client": "192.0.2.2"} {
		synctest.Test(t, func(t *testing.T) {
			l, start := New(Options{}), time.Now()
			var reservations sync.WaitGroup
			reserve := func(port, ip string, bytes int, then func(*Slot, error)) {
				slot := addSilentPeer(t, l, port, ip).slot
				slot.MarkProcessing()
				reservations.Go(func() { then(slot, slot.ChargeReceived(bytes)) })
				synctest.Wait()
			}
			var holder *Slot
			for range 4 { // they use up the memory limit
				reserve("cluster", "192.0.2.9", 1<<20, func(s *Slot, _ error) { holder = s })
			}
			for range 10 {
				reserve("client", "192.0.2.1", 700<<10, func(s *Slot, _ error) { s.MarkWaitingForPeer() })
			}
			reserve(port, ip, 400<<10, func(_ *Slot, err error) {
				if took := time.Since(start); err != nil || took > 2*retryInterval {
					t.Errorf("%s: %v after %v", port, err, took)
				}
			})
			holder.Release() // frees memory for one flooding connection and the last client
			reservations.Wait()
		})
	}
}
