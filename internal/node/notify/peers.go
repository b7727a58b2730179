package notify

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/node/notify/alertstate"
	"github.com/karstlog/karst/internal/util/tasks"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
)

// exchangeTimeout leaves a broker enough time to stop waiting for its disk and still respond.
const exchangeTimeout = storeTimeout + time.Second

// storedStatus returns this broker's status once its state is on the disk.
func (s *Service) storedStatus() *wire.PbLedger {
	s.mu.Lock()
	status := s.tracker.Status()
	stored := s.file.store(status.State) // under the lock, so that no older state follows a newer one
	s.mu.Unlock()
	timeutil.Sleep(stored, storeTimeout)
	return &wire.PbLedger{
		Ready: status.Ready, HasController: s.o.View().HasController, HasAddress: status.HasWebhook,
		Sending: status.Sending, State: status.State,
	}
}

// exchange sends the status to all other brokers, and returns the responses that arrived.
func (s *Service) exchange(ctx context.Context) (responses []alertstate.PeerStatus) {
	own, peers := s.storedStatus(), s.o.Peers()
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	replies := make([]*wire.PbLedger, len(peers))
	tasks.RunParallel(len(peers), len(peers), func(i int) {
		for try := 0; try < 2 && replies[i] == nil; try++ { // an idle connection may be from before a restart
			replies[i], _ = wire.ExchangeAlertsRPC.Call(ctx, s.o.Link, peers[i], own)
		}
	})
	for i, a := range replies {
		if a != nil {
			responses = append(responses, alertstate.PeerStatus{
				Broker: int32(peers[i]), Ready: a.GetReady(), HasController: a.GetHasController(),
				HasWebhook: a.GetHasAddress(), Sending: a.GetSending(), State: a.GetState(),
			})
		}
	}
	return responses
}

// PeerAPI returns the route for the cluster port. It waits for the disk, so Options.Link must give
// each call a connection of its own.
func (s *Service) PeerAPI() protocol.API {
	return wire.ExchangeAlertsRPC.Handler(func(c *protocol.Call, q *wire.PbLedger) {
		if err := locked(s, func(l *alertstate.Tracker) error { return l.Merge(q.GetState()) }); err != nil {
			c.CloseWithError(err)
			return
		}
		wire.ExchangeAlertsRPC.Reply(c, s.storedStatus())
		timeutil.Wake(s.wake)
	})
}
