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

	"github.com/karstlog/karst/internal/memory"
	"github.com/karstlog/karst/internal/stall"
	"github.com/karstlog/karst/protocol"
)

// stalled is a connection whose client neither sends nor reads.
type stalled struct{ net.Conn }

func (stalled) Header() http.Header { return http.Header{} }
func (stalled) WriteHeader(int)     {}

func TestStalledClientsGiveWay(t *testing.T) {
	for _, sends := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &Service{o: &Options{Memory: memory.New(memory.Options{})}}
			conn, client := net.Pipe()
			defer client.Close()
			r := httptest.NewRequest(http.MethodPost, "/", conn)
			if sends { // it stalls at the answer
				r = httptest.NewRequest(http.MethodPost, "/", strings.NewReader(strings.Repeat(" ", 2*smallBodyBytes)))
			}
			go s.ServeHTTP(stalled{conn}, r, protocol.Identity{})
			time.Sleep(5 * stall.Grace)
			pool := s.o.Memory.HTTP.Bodies
			if pool.Used() == 0 {
				t.Fatal("a slow client was cut off although nobody waited")
			}
			ctx, cancel := context.WithTimeout(t.Context(), 3*stall.Grace)
			defer cancel()
			if _, err := pool.Wait(ctx, int(pool.Size())); err != nil {
				t.Errorf("a client that has sent its body (%v) keeps its memory", sends)
			}
		})
	}
}
