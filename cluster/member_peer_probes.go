package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cluster/impairment"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/protocol"
)

// probedBrokers returns the other brokers, or none before this broker has registered. It includes
// fenced brokers, which may be unreachable only for the controller.
func (m *Member) probedBrokers() []*metadata.Broker {
	im := m.Image()
	if m.Incarnation().IsZero() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(im.Brokers()), func(b *metadata.Broker) bool { return b.ID == m.o.BrokerID })
}

// runProbes sends the probes that the Observer asks for, until ctx ends.
func (m *Member) runProbes(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for n := 0; ; n++ {
		began := time.Now()
		interval := timeutil.UntilTick(began, impairment.TickInterval)
		if !timeutil.Sleep(ctx.Done(), interval) {
			return
		}
		late, others := time.Since(began)-interval, m.probedBrokers()
		if m.o.Load != nil && len(others) > 0 && n%int(time.Second/impairment.TickInterval) == 0 {
			m.countLoad()
		}
		m.observe(func(o *impairment.Observer, now time.Time) {
			for _, p := range o.Tick(now, late, others) {
				calls.Go(func() { m.probe(ctx, p) })
			}
		})
	}
}

func (m *Member) countLoad() {
	var writesMuch bool
	m.observe(func(o *impairment.Observer, _ time.Time) { writesMuch = o.IsWriteHeavy() })
	total, overdue := m.o.Load(), writesMuch && m.o.SyncOverdue != nil && m.o.SyncOverdue()
	m.observe(func(o *impairment.Observer, now time.Time) { o.RecordLoad(total, overdue, now) })
}

func (m *Member) probe(ctx context.Context, p impairment.Probe) {
	ctx, cancel := context.WithTimeout(ctx, impairment.UnreachableAfter)
	defer cancel()
	q := &wire.PbProbe{Broker: int32(m.o.BrokerID), Lossy: p.Lossy}
	if p.Large {
		q.Padding = make([]byte, impairment.LargeProbeBytes)
	}
	caller := probeCaller{peers: m.o.Peers}
	a, err := wire.ProbeRPC.Call(ctx, &caller, p.To.Broker, q)
	m.observe(func(o *impairment.Observer, now time.Time) {
		o.RecordProbeResult(p, impairment.ProbeResult{Responded: err == nil, Retransmitted: caller.resent, ReverseSilent: a.GetSilent()}, now)
	})
	if a.GetLeads() {
		m.probedController.Store(&p.To.Broker)
	}
}

// probeCaller is the wire.Caller of one probe.
type probeCaller struct {
	peers  PeerCaller
	resent bool
}

// Call implements wire.Caller.
func (c *probeCaller) Call(ctx context.Context, to metadata.BrokerID, req kmsg.Request) (a kmsg.Response, err error) {
	a, c.resent, err = c.peers.Probe(ctx, to, req)
	return a, err
}

func (m *Member) serveProbe(call *protocol.Call, q *wire.PbProbe) {
	a := &wire.PbProbeAnswer{Padding: q.GetPadding(), Leads: m.o.Quorum.IsLeader()}
	m.observe(func(o *impairment.Observer, now time.Time) {
		a.Silent = o.RecordIncomingProbe(metadata.BrokerID(q.GetBroker()), q.GetLossy(), now)
	})
	wire.ProbeRPC.Reply(call, a)
}

// runDiskProbes periodically measures the latency of a small sync, until ctx ends. The syncs of the
// partition logs are unsuitable for this: their latency grows with the load, and an idle broker has
// none to compare with.
func (m *Member) runDiskProbes(ctx context.Context) {
	for interval := time.Second; m.o.MeasureSync != nil && timeutil.Sleep(ctx.Done(), interval); {
		if len(m.probedBrokers()) == 0 {
			continue
		}
		m.observe((*impairment.Observer).SyncStarted)
		var took time.Duration
		done := make(chan struct{})
		go func() { // returns when the disk responds
			defer close(done)
			took = m.o.MeasureSync()
		}()
		select {
		case <-done:
			m.observe(func(o *impairment.Observer, _ time.Time) { interval = o.SyncFinished(took) })
		case <-ctx.Done():
			timeutil.Sleep(done, callTimeout) // a disk that hangs must not keep the broker from stopping
		}
	}
}
