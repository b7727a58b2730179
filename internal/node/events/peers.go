package events

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

const (
	peerTimeout = 2 * time.Second
	// fencedTimeout applies to a fenced broker. It is shorter, because such a broker may be down
	// for days, and the console queries often.
	fencedTimeout = 400 * time.Millisecond
	// timeoutBackoff is how long a broker is not queried again after a timeout. Otherwise each page
	// of a long history would wait for it.
	timeoutBackoff = 5 * time.Second
	maxSkew        = time.Minute
)

// recentTimeouts records when a call to each broker last timed out.
type recentTimeouts struct{ at sync.Map }

func (s *recentTimeouts) add(id metadata.BrokerID) { s.at.Store(id, time.Now()) }

func (s *recentTimeouts) has(id metadata.BrokerID) bool {
	at, ok := s.at.Load(id)
	return ok && time.Since(at.(time.Time)) < timeoutBackoff
}

// queryPeer returns another broker's response to a query, or a gap if there is none.
func (r *Reader) queryPeer(ctx context.Context, b *metadata.Broker, q kctlmsg.EventQuery) kctlmsg.EventPage {
	id, timeout := b.ID, peerTimeout
	if b.Fenced {
		timeout = fencedTimeout
	}
	if r.timedOut.has(id) {
		return gap(id, kctlmsg.EventGapUnreachable)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	defer func(began time.Time) {
		if time.Since(began) > timeout*9/10 {
			r.timedOut.add(id)
		}
	}(time.Now())
	request := &wire.PbReadEvents{Since: q.Since.UnixMicro(), Before: cursorToWire(q.Before)}
	a, err := wire.ReadEventsRPC.Call(ctx, r.Peers, id, request)
	if err != nil && ctx.Err() == nil { // an idle connection may date from before the broker's restart
		a, err = wire.ReadEventsRPC.Call(ctx, r.Peers, id, request)
	}
	if err != nil {
		return gap(id, kctlmsg.EventGapUnreachable)
	}
	return pageFromWire(id, a, r.Log.o.Wall())
}

func gap(id metadata.BrokerID, reason kctlmsg.EventGapReason) kctlmsg.EventPage {
	return kctlmsg.EventPage{Gaps: []kctlmsg.EventGap{{Broker: int32(id), Reason: reason}}}
}

func pageFromWire(id metadata.BrokerID, a *wire.PbEvents, now time.Time) kctlmsg.EventPage {
	page := kctlmsg.EventPage{Events: make([]kctlmsg.Event, len(a.Events)), Next: cursorFromWire(a.Next)}
	for i, b := range a.Events {
		if json.Unmarshal(b, &page.Events[i]) != nil {
			return gap(id, kctlmsg.EventGapUnreadable)
		}
	}
	if now.Sub(time.UnixMicro(a.Now)).Abs() > maxSkew {
		page.Gaps = gap(id, kctlmsg.EventGapClockSkew).Gaps
	}
	for _, g := range a.Gaps {
		page.Gaps = append(page.Gaps, kctlmsg.EventGap{
			Broker: int32(id), Reason: kctlmsg.EventGapReason(g.Reason), Until: time.UnixMicro(g.Until).UTC(),
		})
	}
	return page
}

// PeerAPI serves the log to the Readers of other brokers.
func (l *Log) PeerAPI() protocol.API {
	return wire.ReadEventsRPC.Handler(func(c *protocol.Call, q *wire.PbReadEvents) { wire.ReadEventsRPC.Reply(c, l.respond(q)) })
}

func (l *Log) respond(q *wire.PbReadEvents) *wire.PbEvents {
	page := l.page(kctlmsg.EventQuery{Since: time.UnixMicro(q.Since), Before: cursorFromWire(q.Before)})
	a := &wire.PbEvents{Next: cursorToWire(page.Next), Now: l.o.Wall().UnixMicro()}
	for _, e := range page.Events {
		b, _ := json.Marshal(e) // the caller reports what it cannot decode
		a.Events = append(a.Events, b)
	}
	for _, g := range page.Gaps {
		a.Gaps = append(a.Gaps, &wire.PbEventGap{Reason: string(g.Reason), Until: g.Until.UnixMicro()})
	}
	return a
}

func cursorToWire(p *kctlmsg.EventCursor) *wire.PbEventPlace {
	if p == nil {
		return nil
	}
	return &wire.PbEventPlace{Time: p.Time.UnixMicro(), Id: p.ID, Kind: string(p.Kind)}
}

func cursorFromWire(p *wire.PbEventPlace) *kctlmsg.EventCursor {
	if p == nil {
		return nil
	}
	return &kctlmsg.EventCursor{Time: time.UnixMicro(p.Time).UTC(), ID: p.Id, Kind: kctlmsg.EventKind(p.Kind)}
}
