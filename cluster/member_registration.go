package cluster

import (
	"context"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

// runMembership keeps this broker registered: if the broker is fenced, it registers again. It
// returns *ReplacedError when another process has registered with this broker's id. It first reads
// the image after Register, so it also sees a fence that was committed before Register returned.
func (m *Member) runMembership(ctx context.Context) error {
	select {
	case <-m.joined:
	case <-ctx.Done():
		return nil
	}
	return m.watchBrokers(ctx, func(*metadata.Image) error { return m.stayRegistered(ctx) })
}

// runPeers stays connected to the registered brokers, and disconnects from incarnations that have
// been replaced.
func (m *Member) runPeers(ctx context.Context) error {
	var before []*metadata.Broker
	return m.watchBrokers(ctx, func(im *metadata.Image) error {
		for _, old := range before {
			if b, ok := im.Broker(old.ID); ok && b.Incarnation != old.Incarnation {
				m.o.Peers.DisconnectIncarnation(metadata.Member{Broker: old.ID, Incarnation: old.Incarnation})
			}
		}
		before = im.Brokers()
		m.liveness.noteFenced(im.Brokers(), m.o.Mono())
		m.o.Peers.KeepConnected(m.otherBrokers(im))
		return nil
	})
}

// watchBrokers calls changed with the current image, and again after each change of a broker, until
// changed fails or ctx ends.
func (m *Member) watchBrokers(ctx context.Context, changed func(*metadata.Image) error) error {
	sub := m.o.Quorum.Subscribe()
	defer sub.Close()
	for {
		im, d, err := sub.Next(ctx)
		if err != nil {
			return nil //nolint:nilerr // ctx has ended, which is no failure
		}
		if len(d.Brokers) == 0 {
			continue
		}
		if err := changed(im); err != nil {
			return err
		}
	}
}

func (m *Member) otherBrokers(im *metadata.Image) []metadata.BrokerID {
	var ids []metadata.BrokerID
	for _, b := range im.Brokers() {
		if b.ID != m.o.BrokerID && b.ClusterAddr != "" {
			ids = append(ids, b.ID)
		}
	}
	return ids
}

// stayRegistered registers this broker again for as long as it is fenced and is not shutting down.
func (m *Member) stayRegistered(ctx context.Context) error {
	backoff := timeutil.Backoff{First: retryInterval, Max: time.Second}
	for n := 0; ; n++ {
		m.mu.Lock()
		last, leaving := m.mu.registered, m.mu.leaving
		m.mu.Unlock()
		me, ok := m.Image().Broker(m.o.BrokerID)
		switch {
		case last == nil || leaving:
			return nil
		case ok && me.Incarnation != last.Broker.Incarnation:
			return &ReplacedError{m.o.BrokerID}
		case !ok || !me.Fenced:
			return nil
		}
		m.o.Logger.Warn("this broker was fenced; registering again", "broker", m.o.BrokerID)
		again := *last
		again.KnownIncarnations = nil // the process has not restarted, so its logs cannot have lost records
		err := m.log.propose(ctx, []metadata.Command{again})[0]
		if err == nil || ctx.Err() != nil {
			return nil
		}
		m.o.Logger.Debug("not registered", "err", err)
		if !timeutil.Sleep(ctx.Done(), backoff.Delay(n)) {
			return nil
		}
	}
}
