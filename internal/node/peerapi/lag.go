package peerapi

import (
	"context"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// MeasureLag asks a leader for the lag of groups on its partitions. It returns nil if the broker does not respond.
func (c Client) MeasureLag(ctx context.Context, leader metadata.BrokerID, places []coordinator.LagQuery) []coordinator.LagResult {
	if c.Link == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, kctlmsg.WorkerTimeout)
	defer cancel()
	q := kctlmsg.MeasureLagRequest{}
	for _, p := range places {
		q.Queries = append(q.Queries, kctlmsg.LagQuery(p))
	}
	a, err := kctlmsg.MeasureLag.Call(ctx, peer{c.Link, leader}, q)
	if err != nil {
		return nil
	}
	out := make([]coordinator.LagResult, 0, len(a.Results))
	for _, d := range a.Results {
		out = append(out, coordinator.LagResult(d))
	}
	return out
}

// serveLag serves other brokers' lag requests for the partitions that this broker leads.
func (s *Server) serveLag(c *protocol.Call, q kctlmsg.MeasureLagRequest) {
	a := kctlmsg.MeasureLagResponse{Results: []kctlmsg.LagResult{}}
	for _, p := range q.Queries {
		a.Results = append(a.Results, kctlmsg.LagResult(s.groups.MeasureLocalLag(coordinator.LagQuery(p))))
	}
	kctlmsg.MeasureLag.Reply(c, a)
}
