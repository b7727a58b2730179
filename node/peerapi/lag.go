package peerapi

import (
	"context"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/group/coordinator"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/private"
)

// Measure asks a leader for the lag of groups on its partitions. It returns nil if the broker does not respond.
func (c Client) Measure(ctx context.Context, leader metadata.BrokerID, places []coordinator.Place) []coordinator.Distance {
	if c.Link == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, private.Timeout)
	defer cancel()
	q := private.MeasureRequest{}
	for _, p := range places {
		q.Places = append(q.Places, private.Place(p))
	}
	a, err := private.Measure.Call(ctx, peer{c.Link, leader}, q)
	if err != nil {
		return nil
	}
	out := make([]coordinator.Distance, 0, len(a.Distances))
	for _, d := range a.Distances {
		out = append(out, coordinator.Distance(d))
	}
	return out
}

// serveLag answers other brokers for partitions that are led here.
func (s *Server) serveLag(c *protocol.Call, q private.MeasureRequest) {
	a := private.Measured{Distances: []private.Distance{}}
	for _, p := range q.Places {
		a.Distances = append(a.Distances, private.Distance(s.groups.Measure(coordinator.Place(p))))
	}
	private.Measure.Reply(c, a)
}
