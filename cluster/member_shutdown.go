package cluster

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
)

const (
	// leaveTimeout bounds a controlled shutdown.
	leaveTimeout = 10 * time.Second
	// deregisterTimeout bounds Deregister. If Deregister times out, the controller's failure
	// detector notices the exit.
	deregisterTimeout = time.Second
)

// ControlledShutdown performs a controlled shutdown. Leaderships move to other ISR members, this
// broker leaves the ISRs that are large enough without it, and another node becomes the controller.
// It logs and keeps the partitions that no other broker can lead. Clients must be served until it
// returns.
func (m *Member) ControlledShutdown(ctx context.Context) {
	m.mu.Lock()
	m.mu.leaving = true
	m.mu.Unlock()
	if m.isSingleBroker() || len(m.Image().Brokers()) < 2 || !m.controlledShutdown() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	stuck, err := m.log.drain(ctx, m.o.BrokerID, true)
	if err != nil {
		m.o.Logger.Warn("failed to transfer partition leadership before shutdown", "err", err)
	}
	if len(stuck) > 0 {
		m.o.Logger.Warn("some partitions will have no leader while this broker is down, because no other replica can take over",
			"partitions", len(stuck), "first", stuck[0])
	}
	if ctx.Err() != nil {
		return
	}
	if err := quorum.TransferLeadershipWithRetry(ctx, m.o.Quorum); err != nil {
		m.o.Logger.Warn("failed to transfer the controller role", "err", err)
	}
}

// controlledShutdown returns controlled.shutdown.enable.
func (m *Member) controlledShutdown() bool {
	l := m.ControllerView().ConfigLayers()
	return l.BrokerBool("controlled.shutdown.enable")
}

// Deregister fences this broker. Call it last, after the partitions are closed.
func (m *Member) Deregister(ctx context.Context) {
	if m.isSingleBroker() || len(m.Image().Brokers()) < 2 || m.Incarnation().IsZero() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, deregisterTimeout)
	defer cancel()
	err := m.log.proposeUntilDone(ctx, unplanned, func(v controller.View) []metadata.Command {
		me, ok := v.Image.Broker(m.o.BrokerID)
		fence, could := v.FenceBroker(m.o.BrokerID)
		if !ok || !could || me.Incarnation != m.Incarnation() {
			return nil
		}
		return []metadata.Command{fence}
	})
	if err != nil {
		m.o.Logger.Debug("deregistration failed", "err", err)
	}
}

// drain moves the leaderships off a broker, for Admin.Drain and Member.ControlledShutdown.
func (l *metadataLog) drain(ctx context.Context, id metadata.BrokerID,
	on bool,
) (stuck []controller.TopicPartition, err error) {
	if err := l.awaitLatestImage(ctx); err != nil {
		return nil, err
	}
	var rejected error
	err = l.proposeUntilDone(ctx, required, func(v controller.View) []metadata.Command {
		var cmd metadata.DrainBroker
		if cmd, stuck, rejected = v.DrainBroker(id, on); rejected != nil {
			return nil
		}
		b, _ := v.Image.Broker(id)
		if b.Draining == on && len(cmd.Changes) == 0 {
			return nil
		}
		return []metadata.Command{cmd}
	})
	if rejected != nil {
		return nil, rejected
	}
	return stuck, err
}
