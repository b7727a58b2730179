// Package peerapi implements the client and server sides of the calls between brokers that concern
// partitions: transaction markers, consumer lag, checksums and samples of logs, and leadership
// handovers. Calls that may block use a ConnPool, which gives each call its own connection.
package peerapi

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/broker"
	"github.com/karstlog/karst/internal/group/coordinator"
	"github.com/karstlog/karst/protocol"
	"github.com/karstlog/karst/protocol/kctlmsg"
	txncoordinator "github.com/karstlog/karst/txn/coordinator"
)

// Client calls other brokers. Link is nil on a standalone broker.
type Client struct{ Link wire.Caller }

// peer is one other broker.
type peer struct {
	link wire.Caller
	id   metadata.BrokerID
}

// Request implements kctlmsg.Requester.
func (p peer) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return p.link.Call(ctx, p.id, req)
}

// Server serves the calls of other brokers.
type Server struct {
	*kctlmsg.Workers
	set    *replica.Set
	groups *coordinator.Coordinator
	txns   *txncoordinator.Coordinator
}

// NewServer returns a Server. It starts no goroutine: the caller runs its workers.
func NewServer(set *replica.Set, groups *coordinator.Coordinator, txns *txncoordinator.Coordinator) *Server {
	return &Server{Workers: kctlmsg.NewWorkers(), set: set, groups: groups, txns: txns}
}

// APIs returns the routes for the cluster port.
func (s *Server) APIs() []protocol.API {
	busy := kctlmsg.ChecksumResponse{Failure: broker.ToKctlFailure(kctlmsg.ErrBusy)}
	return []protocol.API{
		wire.TxnMarkersRPC.Handler(s.serveTxnMarkers),
		wire.BeginTxnRPC.Handler(s.serveBegin),
		wire.LeaderHandoverRPC.Handler(s.serveHandover),
		kctlmsg.MeasureLag.API(s.serveLag),
		kctlmsg.ChecksumLogRange.QueuedAPI(s.Workers, busy, s.serveChecksum),
	}
}
