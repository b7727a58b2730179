package registry

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/security/acl"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/internal/util/slowclient"
	"github.com/karstlog/karst/protocol"
)

// stalledConn is a connection whose client neither sends nor reads.
type stalledConn struct{ net.Conn }

func (stalledConn) Header() http.Header { return http.Header{} }
func (stalledConn) WriteHeader(int)     {}

// newTestService returns a registry that admits every body, and has no leader.
func newTestService(budget *memory.Budget) *Service {
	s := New(Options{
		Memory: budget, RevokedAt: func(string) int64 { return 0 }, Registry: prometheus.NewRegistry(),
		Authorize: func(acl.Request) acl.Decision { return acl.Decision{Allowed: true} },
	})
	s.copy.published.Store(&snapshot{state: state.New(0)})
	return s
}

func TestLeaderRejectsChangeAfterCredentialRevocation(t *testing.T) {
	s := newTestService(memory.New(memory.Options{}))
	s.o.RevokedAt = func(string) int64 { return 20 }
	w := writeAttempt{leader: s.leader.local, base: s.copy.published.Load()}
	for known, allowed := range map[int64]bool{0: false, 10: false, 20: true, 30: true} {
		c := state.Change{Kind: state.ChangeSetMode, Mode: state.ModeReadOnly, Principal: "User:a", RevokedAt: known}
		_, err := w.decide(c)
		if (err == nil) != allowed {
			t.Errorf("a login that knows the revocation at %d: %v", known, err)
		}
	}
}

func TestStalledClientsAreEvictedUnderMemoryPressure(t *testing.T) {
	for _, sends := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newTestService(memory.New(memory.Options{}))
			conn, client := net.Pipe()
			defer client.Close()
			r := httptest.NewRequest(http.MethodPut, "/mode", conn)
			if sends { // the client stalls while reading the response
				blanks := strings.Repeat(" ", 2*slowclient.SmallBodyBytes)
				r = httptest.NewRequest(http.MethodPut, "/mode", strings.NewReader(blanks))
			}
			go s.ServeHTTP(stalledConn{conn}, r, protocol.Identity{})
			time.Sleep(5 * slowclient.GracePeriod)
			pool := s.o.Memory.HTTP.Bodies
			if pool.Used() == 0 {
				t.Fatal("a slow client was cut off although nobody waited")
			}
			ctx, cancel := context.WithTimeout(t.Context(), 3*slowclient.GracePeriod)
			defer cancel()
			if _, err := pool.Reserve(ctx, int(pool.Size())); err != nil {
				t.Errorf("a client that has sent its body (%v) keeps its memory", sends)
			}
		})
	}
}
