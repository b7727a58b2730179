package member

import (
	"context"
	"fmt"
	"time"

	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/tick"
)

// A start waits this long for somebody who gossips, to learn of copies of its data before it takes part in anything; it goes
// on looking for them, with this pause, until it is registered.
const (
	firstPeerTimeout = 500 * time.Millisecond
	duplicatePoll    = 50 * time.Millisecond
	probeTimeout     = time.Second
)

// refuseDuplicate ends a start with a copy of the data of a broker that is alive: two servers under one id would vote twice, and
// the others would send to one what the other has to get. When nobody is met in time, it goes on looking during the start.
func (m *Member) refuseDuplicate(ctx context.Context) error {
	if !m.forming.Record().Settled {
		return nil // it begins with this data
	}
	if len(m.seeds) > 0 {
		for end := time.Now().Add(firstPeerTimeout); len(m.gossip.Members()) == 0 && time.Now().Before(end); {
			if !tick.Sleep(ctx.Done(), duplicatePoll) {
				return nil
			}
		}
	}
	if err := m.checkDuplicate(ctx); err != nil {
		return err
	}
	m.o.Start("copies of the data", m.watchDuplicates)
	return nil
}

// watchDuplicates looks until this broker is registered. Whoever is stays: it is the other that has to go.
func (m *Member) watchDuplicates(ctx context.Context) error {
	for tick.Sleep(ctx.Done(), duplicatePoll) {
		if c := m.cluster.Load(); c != nil && !c.Incarnation().IsZero() {
			return nil
		}
		if err := m.checkDuplicate(ctx); err != nil {
			return err
		}
	}
	return nil
}

// checkDuplicate asks those who gossip about the same data directory. Its own earlier lives, which gossip remembers, answer no more,
// or it is this process that answers.
func (m *Member) checkDuplicate(ctx context.Context) error {
	own := m.forming.Record().Directory
	for _, g := range m.gossip.Members() {
		if g.Directory != own || g.ClusterAddr == m.addr {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, probeTimeout)
		a, err := wire.Join.CallAddr(limited, m.link, g.ClusterAddr, &wire.PbJoin{Probe: true})
		cancel()
		if err == nil && toID(a.Directory) == own && a.Gossip != m.gossip.Addr() {
			return fmt.Errorf("broker %d at %s is alive, and this data is a copy of its: start it where that one cannot be reached, or start an empty --data instead",
				m.forming.Record().Node, g.ClusterAddr)
		}
	}
	return nil
}
