package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/config"
	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/internal/util/timeutil"
)

const (
	// standbyInterval is how often other brokers check whether they have become the controller. They
	// also get a notification when the leader changes.
	standbyInterval = time.Second
	// maintenanceInterval is how often the controller does its background work.
	maintenanceInterval = time.Second
	// maxChanges is how many partitions one command changes.
	maxChanges = 1000
)

// controllerLoop does the controller's work while this node leads the metadata log: it fences dead
// brokers, elects leaders and changes the quorum. It exists on every broker, since any broker may
// become the controller. State that is valid for only one term is in controllerTerm.
type controllerLoop struct {
	log            *metadataLog
	quorum         *quorum.Quorum
	member         *Member
	liveness       *liveness // updated by Member from heartbeats and gossip
	peers          PeerCaller
	quorumRemovals quorumRemovalQueue
	config         *config.Broker
	mono           func() time.Time
	logger         *slog.Logger
	failures       *taskhealth.Tracker
	metrics        *metrics
	balancer       Balancer // may be nil
}

func newControllerLoop(o Options, m *Member, counts *metrics) *controllerLoop {
	return &controllerLoop{
		log: m.log, quorum: o.Quorum, member: m, liveness: m.liveness, peers: o.Peers, config: o.Config, mono: o.Mono,
		logger: o.Logger, failures: o.Failures, metrics: counts,
	}
}

// run acts as the controller whenever this node leads the metadata log, until ctx ends.
func (c *controllerLoop) run(ctx context.Context) {
	timer := time.NewTicker(standbyInterval)
	defer timer.Stop()
	for {
		changed := c.quorum.LeadershipChanged()
		if c.quorum.IsLeader() {
			c.runTerm(ctx, c.quorum.Term())
		}
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
			return
		}
	}
}

// runTerm runs one term as controller. It begins with a barrier, which waits until the local
// metadata has all decisions of earlier controllers.
func (c *controllerLoop) runTerm(ctx context.Context, term uint64) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := c.quorum.Barrier(ctx); err != nil || !c.leadsInTerm(term) {
		return
	}
	c.logger.Info("this broker is the controller", "term", term)
	c.liveness.beginTerm(c.mono())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	changes := make(chan metadata.Delta)
	wg.Go(func() { c.forwardMetadataChanges(ctx, changes) })
	t := newControllerTerm(c, term, &wg)
	wg.Go(func() { t.runImpairmentDetector(ctx) })
	wg.Go(func() { t.runFailureDetector(ctx) })
	wg.Go(func() { t.runPlannedChanges(ctx) })
	level, tidy := time.NewTimer(suspectCheckInterval), time.NewTicker(maintenanceInterval)
	defer level.Stop()
	defer tidy.Stop()
	for {
		changed := c.quorum.LeadershipChanged()
		if !c.leadsInTerm(term) {
			break
		}
		select {
		case <-changed:
		case d := <-changes:
			t.repairPartitions(ctx, d)
		case <-c.log.impairments.changed:
			t.avoidImpaired(ctx)
		case <-level.C:
			level.Reset(timeutil.UntilTick(time.Now(), tickInterval))
			t.storeMinLevel(ctx)
		case <-tidy.C:
			t.runMaintenance(ctx)
		case <-t.electionsApplied:
			if t.moreElections {
				t.rebalanceLeaders(t.mono())
			}
		case <-ctx.Done():
			return
		}
	}
	c.metrics.behind.Set(0)
	c.logger.Info("this broker is no longer the controller", "term", term)
}

func (c *controllerLoop) leadsInTerm(term uint64) bool {
	return c.quorum.IsLeader() && c.quorum.Term() == term
}

// forwardMetadataChanges sends each metadata change to the channel. The first delta covers all
// metadata.
func (c *controllerLoop) forwardMetadataChanges(ctx context.Context, changes chan<- metadata.Delta) {
	sub := c.quorum.Subscribe()
	defer sub.Close()
	for {
		_, d, err := sub.Next(ctx)
		if err != nil {
			return
		}
		if d.IsEmpty() { // a rejected command changes nothing, and must not trigger another repair
			continue
		}
		select {
		case changes <- d:
		case <-ctx.Done():
			return
		}
	}
}

// controllerTerm holds the state of one term as controller. The goroutine of runTerm calls its
// methods, and owns the fields that are not synchronized. That goroutine must never wait for an
// individual broker, so electLongestLogs runs in the background. runFailureDetector,
// runImpairmentDetector and runPlannedChanges have their own goroutines.
type controllerTerm struct {
	*controllerLoop
	term                           uint64
	work                           *sync.WaitGroup                 // background goroutines
	activeSince, fencedSince       map[metadata.BrokerID]time.Time // see trackBrokerStates
	lastRebalance                  time.Time
	moreElections                  bool   // the last round of preferred elections reached its limit
	raisedAt                       uint64 // image index at which raiseReplication found nothing to do
	offsetsRemovals, shareRemovals replicaRemovalTracker
	registryRemovals               replicaRemovalTracker
	lastLagWarning                 time.Time // last warning about metadata lag
	leaderless                     bool      // some partition may need an election by longest log
	recoverableSince               map[controller.TopicPartition]time.Time
	recovering, balancing          atomic.Bool
	repairFailed                   bool            // the changes of a repair may not have been applied
	avoided                        controller.View // the last view in which avoidImpaired had nothing to do
	balanced                       bool            // the balancer has taken a step since balancing was switched on

	// fencing is nil unless fence is running. The channel is closed when it has finished.
	fencing atomic.Pointer[chan struct{}]

	// These channels have capacity 1, and pass work to runPlannedChanges.
	plannedRepairs     chan struct{}
	preferredElections chan []metadata.PartitionChange
	// electionsApplied has capacity 1, and starts the next round of preferred elections.
	electionsApplied chan struct{}

	pings struct {
		sync.Mutex
		inFlight map[metadata.BrokerID]bool // brokers with a ping in flight
	}
}

func newControllerTerm(c *controllerLoop, term uint64, work *sync.WaitGroup) *controllerTerm {
	t := &controllerTerm{
		controllerLoop: c, term: term, work: work,
		activeSince: map[metadata.BrokerID]time.Time{}, fencedSince: map[metadata.BrokerID]time.Time{},
		lastRebalance: c.mono(), leaderless: true,
		plannedRepairs: make(chan struct{}, 1), preferredElections: make(chan []metadata.PartitionChange, 1),
		electionsApplied: make(chan struct{}, 1),
	}
	t.pings.inFlight = map[metadata.BrokerID]bool{}
	return t
}

// proposeInTerm proposes commands that replace no live leader, unless the term has ended. It does
// not retry: callers decide again on a newer image.
func (t *controllerTerm) proposeInTerm(ctx context.Context, cmds []metadata.Command) {
	t.proposeAndReport(ctx, cmds, t.quorum.ProposeEach)
}

// alterPartitions is proposeInTerm for partition changes, with the handovers that their kind needs.
// An optional change whose handover fails is omitted until its backoff has passed.
func (t *controllerTerm) alterPartitions(ctx context.Context, kind changeKind, changes []metadata.PartitionChange,
) (applied, failed bool) {
	p := t.log.proposer(kind, t.quorum.ProposeEach)
	if kind == optional {
		changes = t.member.postponed.due(t.quorum.Image(), changes, t.mono())
		defer func() { t.member.postponed.add(p.omitted, t.mono()) }()
	}
	return t.proposeAndReport(ctx, alterCommands(changes), p.propose)
}

// proposeAndReport submits commands unless the term has ended, and logs failures. It reports
// whether any command was applied, and whether any failed for a reason other than a conflict.
func (t *controllerTerm) proposeAndReport(ctx context.Context, cmds []metadata.Command, submit submitFunc,
) (applied, failed bool) {
	if len(cmds) == 0 || !t.leadsInTerm(t.term) {
		return false, false
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for i, err := range submit(ctx, cmds) {
		command := fmt.Sprintf("%T", cmds[i])
		applied = applied || err == nil
		if isPostponed(err) {
			err = nil
		}
		t.reportOutcome(command, err)
		if err != nil {
			t.logger.Warn("the controller failed to apply a metadata change", "command", command, "err", err)
			failed = true
		}
	}
	return applied, failed
}

// reportOutcome passes the outcome of a change that the controller made on its own initiative to
// the failure tracker. A failed change is not necessarily tried again.
func (t *controllerTerm) reportOutcome(change string, err error) {
	t.failures.Report(taskhealth.Task{
		Kind: taskhealth.KindController, Name: change, Owner: t, Grace: taskhealth.FailoverGrace, Expiry: taskhealth.RetryExpiry,
	}, err)
}

// MirroringEnded reports whether the term is over.
func (t *controllerTerm) MirroringEnded() bool { return !t.leadsInTerm(t.term) }

// alterCommands packs partition changes into commands of at most maxChanges each.
func alterCommands(changes []metadata.PartitionChange) []metadata.Command {
	var cmds []metadata.Command
	for len(changes) > 0 {
		n := min(len(changes), maxChanges)
		cmds = append(cmds, metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes[:n]})
		changes = changes[n:]
	}
	return cmds
}

// repairPartitions fixes the leaders and ISRs of changed topics, or of all topics if a broker
// changed or the last repair failed. Changes that need a handover are left to runPlannedChanges.
func (t *controllerTerm) repairPartitions(ctx context.Context, d metadata.Delta) {
	t.awaitFencing(ctx)
	v := t.log.view()
	var changes []metadata.PartitionChange
	if len(d.Brokers) > 0 || t.repairFailed {
		for topic := range v.Image.Topics() {
			changes = append(changes, v.RepairTopic(topic)...)
		}
	} else {
		for _, ch := range d.Topics {
			if topic, ok := v.Image.TopicByID(ch.ID); ok {
				changes = append(changes, v.RepairTopic(topic)...)
			}
		}
	}
	urgent := slices.DeleteFunc(changes, v.NeedsHandover)
	if len(urgent) < len(changes) {
		timeutil.Wake(t.plannedRepairs)
	}
	_, t.repairFailed = t.alterPartitions(ctx, unplanned, urgent)
	t.leaderless = t.leaderless || len(d.Brokers)+len(d.Topics) > 0
	if len(d.Brokers) > 0 {
		t.recoverLeaderless(ctx)
	}
}
