package registry

import (
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/memory"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/refusal"
	"github.com/karstlog/karst/schema/registry/routes"
	"github.com/karstlog/karst/schema/registry/state"
)

func TestBusyRegistryIsNotAClusterFailure(t *testing.T) {
	busy := state.AsError(state.Busy())
	busy.Message = "other words"
	for err, want := range map[error]bool{busy: false, state.Errorf(busy.Code, "no leader"): true} {
		s := openService(memory.New(memory.Options{}))
		now := time.Now()
		s.o.Refusals = refusal.NewLedger(func() time.Time { return now }, slog.New(slog.DiscardHandler),
			prometheus.NewRegistry())
		s.newUser(protocol.Identity{}, http.MethodPut, "/mode").countRefusal(t.Context(), routes.Refusal(err), now)
		if got := s.o.Refusals.Begun(); len(got) == 0 || got[0].Class.BlamesCluster() != want {
			t.Errorf("%v: recorded %+v", err, got)
		}
	}
}
