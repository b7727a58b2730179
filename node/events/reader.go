package events

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tasks"
	"github.com/karstlog/karst/protocol/private"
)

// Reader merges the parts of all brokers. It asks each of them directly, and so needs no quorum.
type Reader struct {
	Log     *Log
	Brokers func() []metadata.BrokerID // the registered ones, as far as this broker knows
	Peers   wire.Caller
	// Level returns the cluster level that a broker supports, or UnknownLevel if it is out of reach.
	Level func(context.Context, metadata.BrokerID) metadata.Level

	silent silences
}

// All returns all events from since on, with nothing hidden.
func (r *Reader) All(ctx context.Context, since time.Time) private.Events {
	var pages []private.Events
	for q := (private.EventQuery{Since: since}); ; {
		page := r.page(ctx, q)
		if pages, q.Before = append(pages, page), page.Next; q.Before == nil {
			return private.MergeEvents(pages...)
		}
	}
}

// page answers a query, with nothing hidden.
func (r *Reader) page(ctx context.Context, q private.EventQuery) private.Events {
	others := slices.DeleteFunc(r.Brokers(), func(id metadata.BrokerID) bool { return int32(id) == r.Log.o.Broker })
	parts := make([]private.Events, len(others))
	tasks.Each(len(others), len(others), func(i int) { parts[i] = r.ask(ctx, others[i], q) })
	parts = append(parts, r.Log.page(q))
	page := private.MergeEvents(parts...)
	for _, p := range parts { // below the end of any broker's page, that broker's events would be lacking
		if p.Next != nil && (page.Next == nil || p.Next.Compare(*page.Next) > 0) {
			page.Next = p.Next
		}
	}
	page.Events = slices.DeleteFunc(page.Events, func(e private.Event) bool {
		return page.Next != nil && e.Place().Compare(*page.Next) < 0
	})
	return limited(page, limitOf(q))
}

func limited(page private.Events, limit int) private.Events {
	if len(page.Events) > limit {
		page.Events, page.Next = page.Events[:limit], new(page.Events[limit-1].Place())
	}
	return page
}
