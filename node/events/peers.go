package events

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
)

const (
	peerTimeout = 2 * time.Second
	// silentFor is how long a broker is not asked again after a timeout. Otherwise each page of a
	// long history would wait for it.
	silentFor = 5 * time.Second
	maxSkew   = time.Minute
)

// silences remembers when brokers have last let a call time out.
type silences struct{ at sync.Map }

func (s *silences) add(id metadata.BrokerID) { s.at.Store(id, time.Now()) }

func (s *silences) has(id metadata.BrokerID) bool {
	at, ok := s.at.Load(id)
	return ok && time.Since(at.(time.Time)) < silentFor
}

// ask returns another broker's answer to a query, or else a gap.
func (r *Reader) ask(ctx context.Context, id metadata.BrokerID, q private.EventQuery) private.Events {
	gap := func(reason private.GapReason) []private.EventGap {
		return []private.EventGap{{Broker: int32(id), Reason: reason}}
	}
	if r.silent.has(id) {
		return private.Events{Gaps: gap(private.GapUnreachable)}
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	defer func(began time.Time) {
		if time.Since(began) > peerTimeout*9/10 {
			r.silent.add(id)
		}
	}(time.Now())
	switch level := r.Level(ctx, id); {
	case level == metadata.UnknownLevel:
		return private.Events{Gaps: gap(private.GapUnreachable)}
	case level < metadata.HistoryLevel:
		return private.Events{Gaps: gap(private.GapOldRelease)}
	}
	request := &wire.PbReadEvents{Since: q.Since.UnixMicro(), Before: placeToWire(q.Before), Limit: int32(limitOf(q))}
	a, err := wire.ReadEvents.Call(ctx, r.Peers, id, request)
	if err != nil && ctx.Err() == nil { // an idle connection may date from before the broker's restart
		a, err = wire.ReadEvents.Call(ctx, r.Peers, id, request)
	}
	if err != nil {
		return private.Events{Gaps: gap(private.GapUnreachable)}
	}
	page := private.Events{Events: make([]private.Event, len(a.Events)), Next: placeFromWire(a.Next)}
	for i, b := range a.Events {
		if json.Unmarshal(b, &page.Events[i]) != nil {
			return private.Events{Gaps: gap(private.GapUnreadable)}
		}
	}
	if r.Log.o.Wall().Sub(time.UnixMicro(a.Now)).Abs() > maxSkew {
		page.Gaps = gap(private.GapClock)
	}
	for _, g := range a.Gaps {
		page.Gaps = append(page.Gaps, private.EventGap{
			Broker: int32(id), Reason: private.GapReason(g.Reason), Until: time.UnixMicro(g.Until).UTC(),
		})
	}
	return page
}

// PeerAPI serves the log to the Readers of other brokers.
func (l *Log) PeerAPI() protocol.API {
	return wire.ReadEvents.Route(func(c *protocol.Call, q *wire.PbReadEvents) { wire.ReadEvents.Reply(c, l.answer(q)) })
}

func (l *Log) answer(q *wire.PbReadEvents) *wire.PbEvents {
	page := l.page(private.EventQuery{
		Since: time.UnixMicro(q.Since), Before: placeFromWire(q.Before), Limit: int(q.Limit),
	})
	a := &wire.PbEvents{Next: placeToWire(page.Next), Now: l.o.Wall().UnixMicro()}
	for _, e := range page.Events {
		b, _ := json.Marshal(e) // the caller reports what it cannot decode
		a.Events = append(a.Events, b)
	}
	for _, g := range page.Gaps {
		a.Gaps = append(a.Gaps, &wire.PbEventGap{Reason: string(g.Reason), Until: g.Until.UnixMicro()})
	}
	return a
}

func placeToWire(p *private.EventPlace) *wire.PbEventPlace {
	if p == nil {
		return nil
	}
	return &wire.PbEventPlace{Time: p.Time.UnixMicro(), Id: p.ID, Kind: string(p.Kind)}
}

func placeFromWire(p *wire.PbEventPlace) *private.EventPlace {
	if p == nil {
		return nil
	}
	return &private.EventPlace{Time: time.UnixMicro(p.Time).UTC(), ID: p.Id, Kind: private.EventKind(p.Kind)}
}
