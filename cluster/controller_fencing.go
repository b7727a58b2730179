package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// The controller checks liveness every suspectCheckInterval while some broker is silent, and
	// otherwise every idleCheckInterval. A process exit triggers an immediate check.
	suspectCheckInterval = 25 * time.Millisecond
	idleCheckInterval    = tickInterval
)

// runFailureDetector checks the brokers' liveness until the term ends. FailureDetector.Tick treats
// a gap between two calls as a pause of the process, and restarts all timeouts. So this goroutine
// must never wait for the network or the metadata log, or do work that grows with the partition
// count.
func (t *controllerTerm) runFailureDetector(ctx context.Context) {
	timer := time.NewTimer(suspectCheckInterval)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
		case <-t.liveness.wake:
		case <-ctx.Done():
			return
		}
		if !t.leadsInTerm(t.term) {
			return
		}
		interval := timeutil.UntilTick(time.Now(), idleCheckInterval)
		if t.checkLiveness(ctx) {
			interval = suspectCheckInterval
		}
		timer.Reset(interval)
	}
}

// checkLiveness fences dead brokers and pings silent ones, both in the background. It reports
// whether any broker is dead or silent.
func (t *controllerTerm) checkLiveness(ctx context.Context) (suspect bool) {
	busy := t.fencing.Load() != nil // read before the image, which then includes the last fence
	now := t.mono()
	brokers := t.quorum.Image().Brokers()
	self := metadata.Member{Broker: t.log.self, Incarnation: t.member.Incarnation()}
	dead := t.liveness.checkBrokers(now, brokers, self)
	if len(dead) > 0 && !busy { // if busy, a later check finds the brokers that are still dead
		done := make(chan struct{})
		t.fencing.Store(&done)
		t.work.Go(func() {
			defer close(done)
			defer t.fencing.Store(nil)
			for _, group := range t.log.view().GroupFenceDecisions(dead) {
				t.fence(ctx, group)
			}
		})
	}
	return t.pingSilent(ctx, brokers, now) || len(dead) > 0
}

// fence fences brokers that have failed together, and moves their partitions to other brokers. If a
// change fails or conflicts with a concurrent one, repairPartitions corrects the partition later.
func (t *controllerTerm) fence(ctx context.Context, dead []controller.FenceDecision) {
	fences, rest := t.log.view().FenceBrokers(dead)
	var cmds []metadata.Command
	var details [][]any // for the log, as of the time of the decision
	for _, c := range fences {
		decision := dead[slices.IndexFunc(dead, func(v controller.FenceDecision) bool { return v.Member.Broker == c.ID })]
		cmds, details = append(cmds, c), append(details, []any{
			"broker", c.ID, "reason", string(decision.Reason),
			"silence", t.liveness.silentFor(decision.Member, t.mono()).String(), "partitions", len(c.Changes) + len(rest),
		})
	}
	submit := func(ctx context.Context, cmds []metadata.Command) []error {
		errs := t.quorum.ProposeEach(ctx, cmds)
		for i := range fences {
			if errs[i] == nil {
				t.logger.Warn("broker is fenced", details[i]...)
				t.metrics.fenced.Inc()
			}
		}
		return errs
	}
	t.proposeAndReport(ctx, append(cmds, alterCommands(rest)...), submit)
}

// awaitFencing waits until no fence is in progress. The changes for a rack can span several log
// entries, and a repair between two of them would propose all the remaining ones again.
func (t *controllerTerm) awaitFencing(ctx context.Context) {
	for done := t.fencing.Load(); done != nil; done = t.fencing.Load() {
		select {
		case <-*done:
		case <-ctx.Done():
			return
		}
	}
}

// pingSilent pings the brokers whose heartbeats are overdue, and reports whether there are any.
func (t *controllerTerm) pingSilent(ctx context.Context, brokers []*metadata.Broker, now time.Time) (silent bool) {
	for _, b := range brokers {
		m := metadata.Member{Broker: b.ID, Incarnation: b.Incarnation}
		if b.Fenced || b.ID == t.log.self || t.liveness.silentFor(m, now) < maxProcessPause {
			continue
		}
		silent = true
		if !t.beginPing(b.ID) {
			continue
		}
		t.work.Go(func() {
			defer t.endPing(m.Broker)
			t.ping(ctx, m)
		})
	}
	return silent
}

func (t *controllerTerm) beginPing(id metadata.BrokerID) bool {
	t.pings.Lock()
	defer t.pings.Unlock()
	if t.pings.inFlight[id] {
		return false
	}
	t.pings.inFlight[id] = true
	return true
}

func (t *controllerTerm) endPing(id metadata.BrokerID) {
	t.pings.Lock()
	defer t.pings.Unlock()
	delete(t.pings.inFlight, id)
}

// ping sends a heartbeat from the controller to a silent broker. It first checks whether the
// broker's port accepts connections, because a stalled process gets a longer timeout than an
// unreachable machine.
func (t *controllerTerm) ping(ctx context.Context, m metadata.Member) {
	probe, cancel := context.WithTimeout(ctx, controller.ProbeTimeout)
	defer cancel()
	if t.peers.IsListening(probe, m.Broker) {
		t.liveness.recordOpenPort(m, t.mono())
	}
	a, err := t.member.sendHeartbeat(ctx, m.Broker)
	if err != nil {
		timeutil.Sleep(ctx.Done(), tickInterval)
		return
	}
	if who, ok := memberOf(a.GetBroker(), a.GetIncarnation()); ok && who == m {
		t.liveness.recordHeartbeat(m, t.mono())
		if a.GetMeasured() != nil {
			t.member.recordReport(m, a.GetMeasured().Decode())
		}
	}
}
