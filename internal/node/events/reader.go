package events

import (
	"context"
	"slices"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// Reader merges the event logs of all brokers. It queries each of them directly, and so needs no
// quorum.
type Reader struct {
	Log     *Log
	Brokers func() []*metadata.Broker // the registered ones, as far as this broker knows
	Peers   wire.Caller

	timedOut recentTimeouts
}

// Read returns the events that match a query, redacted to what reader may see.
func (r *Reader) Read(ctx context.Context, q kctlmsg.EventQuery, reader health.AuthorizeFunc) kctlmsg.EventPage {
	others := slices.DeleteFunc(slices.Clone(r.Brokers()), func(b *metadata.Broker) bool {
		return int32(b.ID) == r.Log.o.Broker
	})
	parts := make([]kctlmsg.EventPage, len(others))
	tasks.RunParallel(len(others), len(others), func(i int) { parts[i] = r.queryPeer(ctx, others[i], q) })
	parts = append(parts, r.Log.page(q))
	page := kctlmsg.MergeEvents(parts...)
	for _, p := range parts { // past the end of a broker's page, its events would be missing
		if p.Next != nil && (page.Next == nil || p.Next.Compare(*page.Next) > 0) {
			page.Next = p.Next
		}
	}
	page.Events = slices.DeleteFunc(page.Events, func(e kctlmsg.Event) bool {
		return page.Next != nil && e.Cursor().Compare(*page.Next) < 0
	})
	if len(page.Events) > maxPage {
		page.Events, page.Next = page.Events[:maxPage], new(page.Events[maxPage-1].Cursor())
	}
	page.Events = health.RedactEvents(page.Events, reader)
	return page
}
