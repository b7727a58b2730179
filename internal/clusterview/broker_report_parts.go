package clusterview

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/protocol"
)

// A report has two parts: the clients with their telemetry, and everything else. Every broker
// builds a view once a minute, so a view must not include the clients, or each broker would hold a
// row for every connection in the cluster. wire.ClusterViewPartRPC returns one part.

const reportTimeout = 8 * time.Second

// partQuery selects one part of a report.
type partQuery struct {
	clients bool
	maxAge  time.Duration
}

// servePart returns one part of this broker's report.
func (m *Service) servePart(ctx context.Context, q partQuery) (*report, error) {
	part := m.report
	if q.clients {
		part = m.localClients
	}
	return part.computedAfter(ctx, time.Now().Add(-q.maxAge))
}

func (m *Service) partRoute() protocol.API {
	return wire.ClusterViewPartRPC.Handler(func(from *protocol.Call, q *wire.PbModelPartRequest) {
		r, err := &report{}, errStarting
		if m.running.Load() {
			ctx, cancel := context.WithTimeout(from.Ctx(), reportTimeout)
			defer cancel()
			r, err = m.servePart(ctx, partQuery{clients: q.GetClients(), maxAge: time.Duration(q.GetMaxAge())})
		}
		a := &wire.PbModelPart{Report: encode(r, err)}
		if err == nil {
			a.Connections = int64(r.connections)
		}
		wire.ClusterViewPartRPC.Reply(from, a)
	})
}

// fetchParts requests one part of each broker's report, from all brokers concurrently.
func (m *Service) fetchParts(ctx context.Context, im *metadata.Image, q partQuery,
) (map[metadata.BrokerID]*report, failures) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	return forEachBroker(im, func(b *metadata.Broker) (*report, error) {
		if b.ID == m.o.ID {
			return m.servePart(ctx, q)
		}
		to, err := m.peer(ctx, b.ID)
		if err != nil {
			return nil, err
		}
		return fetchPart(ctx, b, to, q)
	})
}

func fetchPart(ctx context.Context, b *metadata.Broker, to peer, q partQuery) (*report, error) {
	a, err := wire.ClusterViewPartRPC.Call(ctx, to, b.ID, &wire.PbModelPartRequest{MaxAge: int64(q.maxAge), Clients: q.clients})
	if err != nil {
		return nil, err
	}
	r, err := decode[*report](a.GetReport())
	if err != nil {
		return nil, err
	}
	r.connections = Count(a.GetConnections())
	return r, nil
}
