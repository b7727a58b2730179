package registry

import (
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/karstlog/karst/internal/schema/registry/routes"
	"github.com/karstlog/karst/internal/schema/registry/state"
	"github.com/karstlog/karst/internal/util/memory"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/errorstats"
)

func TestBusyRegistryIsNotAClusterFailure(t *testing.T) {
	busy := state.AsError(state.NewBusyError())
	busy.Message = "other words"
	for err, want := range map[error]bool{busy: false, state.Errorf(busy.Code, "no leader"): true} {
		s := newTestService(memory.New(memory.Options{}))
		now := time.Now()
		s.o.ErrorStats = errorstats.NewCounters(func() time.Time { return now }, slog.New(slog.DiscardHandler),
			prometheus.NewRegistry())
		s.newUserCall(protocol.Identity{}, http.MethodPut, "/mode").countErrorResponse(t.Context(), routes.ErrorResponse(err), now)
		if got := s.o.ErrorStats.PendingStreaks(); len(got) == 0 || got[0].Class.IsClusterFault() != want {
			t.Errorf("%v: recorded %+v", err, got)
		}
	}
}
