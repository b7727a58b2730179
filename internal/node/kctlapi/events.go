package kctlapi

import (
	"context"

	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/node/events"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// ListEventsAPI returns the route that serves the event history. It needs its own workers, because
// without a quorum all the others can be waiting for the metadata log.
func (h *Handlers) ListEventsAPI(w *kctlmsg.Workers, history *events.Reader) protocol.API {
	serve := func(ctx context.Context, c *protocol.Call, q kctlmsg.EventQuery) kctlmsg.EventPage {
		return history.Read(ctx, q, h.o.Authorizer.Caller(c).DecideForReader)
	}
	return kctlmsg.ListEvents.QueuedAPIWithCall(w, kctlmsg.EventPage{Failure: broker.ToKctlFailure(kctlmsg.ErrBusy)}, serve)
}
