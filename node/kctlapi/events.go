package kctlapi

import (
	"context"

	"github.com/karstlog/karst/broker"
	"github.com/karstlog/karst/node/events"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
)

// ListEventsAPI serves the history. It needs workers of its own, because without a quorum the others
// can all be waiting for the metadata log.
func (h *Handlers) ListEventsAPI(w *private.Workers, history *events.Reader) protocol.API {
	serve := func(ctx context.Context, c *protocol.Call, q private.EventQuery) private.Events {
		return history.Read(ctx, q, h.o.Authorizer.Caller(c).DecideForReader)
	}
	return private.ListEvents.QueueCall(w, private.Events{Failure: broker.KctlFailure(private.ErrBusy)}, serve)
}
