package sim

import (
	"errors"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/controller"
	"github.com/karstlog/karst/cluster/durability"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/txn"
)

// activeController is the controller on the node that leads the quorum. It executes the decisions
// of package controller.
type activeController struct {
	backups       *backupDriver // nil without a store
	n             *node
	alive         *controller.FailureDetector
	fencing       map[metadata.BrokerID]bool
	fixing        bool
	fencingStates map[metadata.BrokerID]fencingState

	rebalanced time.Duration // when preferred leaders were last elected

	// It coordinates the transactions too.
	clock      txn.TimeoutTracker
	completing map[*metadata.Txn]time.Duration            // when the markers of a decided transaction are requested again
	following  map[*metadata.Txn]txn.AddPartitionsRequest // the next transactions, which wait for a completion
}

const heartbeatInterval = 100 * time.Millisecond

// view returns the input for the controller's decisions.
func (n *node) view() controller.View {
	return controller.View{Image: n.image, Self: n.id, StaticConfig: n.static, Impaired: *n.impaired()}
}

func (n *node) self() metadata.Member {
	return metadata.Member{Broker: n.id, Incarnation: n.incarnation}
}

// beginControl starts the controller. The barrier has passed, so the image is current.
func (n *node) beginControl() {
	b := &activeController{n: n, alive: controller.NewFailureDetector(n.mono()), fencing: map[metadata.BrokerID]bool{}}
	b.completing, b.following = map[*metadata.Txn]time.Duration{}, map[*metadata.Txn]txn.AddPartitionsRequest{}
	b.fencingStates = map[metadata.BrokerID]fencingState{}
	n.controller = b
	b.tick()
	if o := n.w.o.Store; o != nil {
		b.backups = &backupDriver{activeController: b}
		b.backups.every(gcInterval, func() { b.backups.collectGarbage(func(bool) {}) })
		b.backups.every(o.BackupEvery, func() { b.backups.takeBackup(5) })
	}
}

func (n *node) endControl() { n.controller = nil }

// tick pings every broker, fences those that time out, and repairs partitions.
func (b *activeController) tick() {
	if b.n.controller != b {
		return
	}
	for _, x := range b.n.image.Brokers() {
		b.ping(metadata.Member{Broker: x.ID, Incarnation: x.Incarnation})
	}
	for _, dead := range b.n.view().GroupFenceDecisions(b.alive.Tick(b.n.mono(), b.n.image.Brokers(), b.n.self())) {
		b.fence(dead)
	}
	b.repair()
	b.recover()
	b.maintainTxns()
	// Worlds with racks check how long recovery takes, so they also elect preferred leaders at the
	// product's interval.
	if !b.fixing && (b.n.w.chance(0.05) || b.n.impairmentDriver != nil && b.n.w.now-b.rebalanced >= 5*time.Second) {
		b.rebalanced = b.n.w.now
		b.alter(b.n.view().ElectPreferredLeaders(10, b.mayLeadAgain))
	}
	b.n.schedule(heartbeatInterval, b.tick)
}

// mayLeadAgain implements karst.leader.return.delay.ms. Only worlds with racks run long enough for
// it.
func (b *activeController) mayLeadAgain(id metadata.BrokerID) bool {
	fenceState, ok := b.fencingStates[id]
	return b.n.impairmentDriver == nil || ok && !fenceState.fenced && b.n.w.now-fenceState.since >= 5*time.Second
}

func (b *activeController) ping(who metadata.Member) {
	m := b.n.w.nodeByID(who.Broker)
	if net := b.n.w.net; m == b.n || net.closed[link{m.host, b.n.host}] && net.closed[link{b.n.host, m.host}] {
		return
	}
	// its connection was reset, and a new one gets ECONNREFUSED
	if (!m.up || m.incarnation != who.Incarnation) && b.n.w.net.bidirectional(b.n.host, m.host) {
		b.n.schedule(b.n.w.between(0, 50*time.Millisecond), func() {
			if m.incarnation != who.Incarnation || !m.up {
				b.alive.RecordExit(who, b.n.mono())
			}
		})
		return
	}
	b.n.w.net.send(b.n.conn(m, toControl), func() {
		m.deliver(func() {
			if m.incarnation != who.Incarnation {
				return
			}
			m.w.net.send(m.conn(b.n, toControl), func() { b.n.deliver(func() { b.alive.RecordHeartbeat(who, b.n.mono()) }) })
		})
	})
}

// forceFence fences the registered incarnation of a broker, whether or not it has failed.
func (b *activeController) forceFence(id metadata.BrokerID) {
	if x, ok := b.n.image.Broker(id); ok {
		b.fence([]controller.FenceDecision{{Member: metadata.Member{Broker: id, Incarnation: x.Incarnation}}})
	}
}

func (b *activeController) fence(dead []controller.FenceDecision) {
	dead = slices.DeleteFunc(dead, func(v controller.FenceDecision) bool { return b.fencing[v.Member.Broker] })
	fences, rest := b.n.view().FenceBrokers(dead)
	if len(fences) == 0 {
		return
	}
	var cmds []metadata.Command
	for _, c := range fences {
		b.fencing[c.ID], cmds = true, append(cmds, c)
		b.n.w.logf("controller %d fences broker %d", b.n.id, c.ID)
	}
	if len(rest) > 0 {
		cmds = append(cmds, metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: rest})
	}
	b.n.propose(cmds, func([]error, error) {
		for _, c := range fences {
			delete(b.fencing, c.ID)
		}
	})
}

// repair proposes the leader and ISR changes that the brokers' states require.
func (b *activeController) repair() {
	if b.fixing {
		return
	}
	v := b.n.view()
	changes := v.AvoidImpairedBrokers()
	for t := range b.n.image.Topics() {
		changes = append(changes, v.RepairTopic(t)...)
	}
	b.alter(changes)
}

func (b *activeController) alter(changes []metadata.PartitionChange) {
	if len(changes) == 0 {
		return
	}
	b.fixing = true
	b.n.propose([]metadata.Command{metadata.AlterPartitions{Broker: metadata.NoBroker, Changes: changes}}, func([]error, error) {
		b.fixing = false
	})
}

// recover collects the log ends of Unproven partitions.
func (b *activeController) recover() {
	for t := range b.n.image.Topics() {
		for i := range t.Partitions {
			if p := &t.Partitions[i]; b.n.view().NeedsRecoveryElection(t, p) && b.n.w.chance(0.3) {
				b.collectLogEnds(t, int32(i), p.Replicas)
			}
		}
	}
}

func (b *activeController) collectLogEnds(t *metadata.Topic, index int32, from []metadata.BrokerID) {
	var ends []controller.LogEnd
	p := part{t.ID, t.Name, index}
	for _, id := range from {
		m := b.n.w.nodeByID(id)
		b.n.w.net.request(b.n.conn(m, toControl), func() {
			m.deliver(func() {
				end, ok := m.logEnd(p)
				if !ok {
					return
				}
				m.w.net.send(m.conn(b.n, toControl), func() {
					b.n.deliver(func() {
						ends = append(ends, end)
						b.decideRecovery(t.ID, index, ends)
					})
				})
			})
		})
	}
}

// runOperator simulates an impatient operator. It elects a leader for a partition whose last
// replicas returned without their records, and repairs a log that no other replica can replace.
func (w *World) runOperator() {
	if l := w.raft.leader; l != nil && l.controller != nil && !l.controller.fixing {
		for _, p := range w.parts {
			if t, ok := l.image.TopicByID(p.topic); ok && l.up { // a repair may have stopped it
				l.controller.forceElection(p, &t.Partitions[p.index])
			}
		}
	}
	w.after(time.Second, w.runOperator)
}

func (b *activeController) forceElection(p part, m *metadata.Partition) {
	w := b.n.w
	// The operator replaces a leader only in worlds with disk loss, or after an allowed data loss.
	mayBeStuck := m.Leader != metadata.NoBroker && (w.diskLossOracle != nil || w.oracleOf(p).lossAllowed)
	if !m.Unverified && !mayBeStuck {
		return
	}
	var ends []controller.LogEnd
	for _, id := range m.Replicas {
		if end, ok := w.nodeByID(id).logEnd(p); ok && w.nodeByID(id).up {
			ends = append(ends, end)
		}
	}
	switch c, err := b.n.view().ElectLongestLog(controller.TopicPartition{Topic: p.name, Partition: p.index}, ends); {
	case len(ends) == 0:
	case err == nil:
		w.logf("operator: unclean leader %d of %s-%d", c.Leader, p.name, p.index)
		w.oracleOf(p).lossAllowed = true
		w.nodeByID(c.Leader).markBehind(p)
		b.alter([]metadata.PartitionChange{c})
	case w.diskLossOracle != nil && controller.BestElectionCandidate(ends) == nil:
		n := w.nodeByID(ends[0].Replica.Broker)
		w.chaos.stop(n, func() { n.stop(); n.repairMissing(p) })
	}
}

// reassign reassigns a partition to other brokers, or cancels a reassignment that is in progress.
func (w injector) reassign() {
	l, p := w.raft.leader, w.parts[w.rng.IntN(len(w.parts))]
	if l == nil || l.controller == nil || l.controller.fixing {
		return
	}
	t, ok := l.image.TopicByID(p.topic)
	if !ok {
		return
	}
	r := controller.Reassignment{TopicPartition: controller.TopicPartition{Topic: p.name, Partition: p.index}}
	m := &t.Partitions[p.index]
	if !controller.IsReassigning(m) || w.chance(0.3) {
		for _, i := range w.rng.Perm(len(w.nodes))[:len(m.Replicas)] {
			r.Replicas = append(r.Replicas, w.nodes[i].id)
		}
	}
	if only := w.nodeByID(m.Replicas[0]).replicas[p]; len(m.Replicas) == 1 && only != nil && only == w.oracleOf(p).current {
		w.oracleOf(p).syncedBeforeReassign = min(only.log.SyncedEnd(), only.log.HighWatermark())
	}
	c, err := l.view().Reassign(r)
	w.logf("%s-%d: reassign from %v to %v: %v", p.name, p.index, m.Replicas, r.Replicas, err)
	if err == nil {
		l.controller.alter([]metadata.PartitionChange{c})
	}
}

// shutDownCleanly transfers the node's leaderships, closes its logs, and announces the shutdown.
func (n *node) shutDownCleanly(stopped func()) {
	end := func() {
		n.w.logf("broker %d stops", n.id)
		if f, ok := n.view().FenceBroker(n.id); ok { // the deregistration may get lost
			n.propose([]metadata.Command{f}, func([]error, error) {})
		}
		n.stop()
		stopped()
	}
	c, _, err := n.view().DrainBroker(n.id, true)
	if err != nil || c.Incarnation != n.incarnation {
		end()
		return
	}
	n.w.logf("broker %d drains", n.id)
	n.propose([]metadata.Command{c}, func([]error, error) { n.schedule(50*time.Millisecond, end) })
}

func (b *activeController) decideRecovery(id uuid.UUID, index int32, ends []controller.LogEnd) {
	t, ok := b.n.image.TopicByID(id)
	if b.n.controller != b || !ok {
		return
	}
	// The wait for absent replicas is longer than these worlds, so it is over in half of them.
	if c, ok := b.n.view().HoldRecoveryElection(t, index, ends, time.Duration(b.n.w.o.Seed%2)*controller.AbsentReplicaWait); ok {
		if c.Behind {
			leader := b.n.w.nodeByID(c.Leader)
			if !leader.up {
				return
			}
			leader.markBehind(part{id, t.Name, index})
		}
		b.n.w.logf("controller %d recovers %s-%d with leader %d", b.n.id, t.Name, index, c.Leader)
		b.alter([]metadata.PartitionChange{c.PartitionChange})
	}
}

// beginMembership persists a new start id, and registers the broker with it.
func (n *node) beginMembership() {
	k := &n.durable
	completeness := metadata.LogCompletenessFull
	k.unsyncedLost = len(k.starts) > 0 && (len(k.starts) > 1 && k.unsyncedLost || !k.clean && k.boot != n.boot)
	switch {
	case len(k.starts) == 0 || k.suspectedLoss:
		completeness = metadata.LogCompletenessUnknown
	case k.unsyncedLost:
		completeness = metadata.LogCompletenessSynced
	}
	n.lostCache = k.unsyncedLost || k.suspectedLoss
	k.starts = append(slices.Clip(k.starts), n.incarnation)
	n.durable.boot, n.durable.clean = n.boot, false
	n.register(completeness)
}

func (n *node) register(completeness metadata.LogCompleteness) {
	c := metadata.RegisterBroker{
		Broker:            metadata.Broker{ID: n.id, Incarnation: n.incarnation, Rack: n.rack},
		KnownIncarnations: slices.Clone(n.durable.starts), Completeness: completeness,
	}
	if len(n.replicas) == 0 {
		v := controller.View{Image: n.w.newestImage(), Self: n.id} // as after a barrier
		causes, missesRecords := n.markLogs(v.Image)
		c.KnownIncarnations = v.IncarnationsToRegister(c.KnownIncarnations, missesRecords)
		if causes != 0 {
			c.Completeness = metadata.LogCompletenessUnknown
		}
	}
	c, _ = durability.LimitRegistrationToSyncedTopics(n.w.newestImage(), c, n.durable.synced)
	n.propose([]metadata.Command{c}, func(errs []error, err error) {
		if err == nil && errs[0] == nil {
			n.confirmed = true
			n.durable.starts, n.durable.suspectedLoss = []uuid.UUID{n.incarnation}, false
			return
		}
		n.schedule(n.w.between(20*time.Millisecond, 200*time.Millisecond), func() { n.register(completeness) })
	})
}

// stayRegistered registers again when the image shows that this process was fenced.
func (n *node) stayRegistered() {
	b, ok := n.image.Broker(n.id)
	if !n.confirmed || !ok || b.Incarnation != n.incarnation || !b.Fenced {
		return
	}
	n.confirmed = false
	n.schedule(n.w.between(20*time.Millisecond, 300*time.Millisecond), func() { n.register(metadata.LogCompletenessFull) })
}

// imageChanged applies the new image to the replicas, once this incarnation of the broker is the
// registered one.
func (n *node) imageChanged() {
	n.stayRegistered()
	self, ok := n.image.Broker(n.id)
	if !ok || self.Incarnation != n.incarnation {
		return
	}
	n.trackSyncedTopics()
	present := map[part]bool{}
	for t := range n.image.Topics() {
		for i := range t.Partitions {
			p := part{t.ID, t.Name, int32(i)}
			if m := &t.Partitions[i]; slices.Contains(m.Replicas, n.id) && !n.durable.unservable[p] {
				present[p] = true
				n.serve(p, m)
			}
		}
	}
	for _, r := range n.sortedReplicas() {
		if !present[r.part] {
			n.drop(r)
		}
	}
}

func (n *node) serve(p part, m *metadata.Partition) {
	r := n.replicas[p]
	if r == nil {
		var err error
		if r, err = n.openReplica(p, true); err != nil {
			n.w.fail("broker %d: open %s-%d: %v", n.id, p.name, p.index, err)
			return
		}
		n.replicas[p] = r
		if n.runID > 1 {
			r.tail = replication.UnverifiedLogTail()
		}
	}
	r.fsync = n.usesFsync(p.name)
	r.applyIngestState(m)
	archiver{r}.applyPointer()
	r.applyView(n.viewOf(p, m))
}

func (n *node) viewOf(p part, m *metadata.Partition) replication.PartitionView {
	v := replication.PartitionViewOf(m)
	layers := n.view().ConfigLayers()
	layers.Topic = n.image.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: p.name})
	v.MinInsync, v.OftenTrimmed = layers.ConfiguredMinISR(), replication.IsTopicOftenTrimmed(n.image, p.name, m)
	for _, id := range m.Replicas {
		if b, ok := n.image.Broker(id); ok {
			v.Peers = append(v.Peers, replication.Peer{
				Broker: id, Incarnation: b.Incarnation, MayJoinISR: !b.Fenced && !b.Draining,
				Rack: b.Rack,
			})
		}
	}
	return v
}

// drop deletes a replica that is no longer assigned to this broker.
func (n *node) drop(r *replica) {
	r.endWaits(errNotLeader)
	r.leader, r.follower = nil, nil
	r.wake()
	r.log.CloseWithoutSync()
	delete(n.replicas, r.part)
	n.removeLog(r.part)
}

// proposeISR sends a leader's proposal to the controller.
func (n *node) proposeISR(p part, x *replication.ISRProposal, done func(replication.ProposalOutcome)) {
	change := controller.ISRChange{TopicID: p.topic, Partition: p.index, LeaderEpoch: x.LeaderEpoch, PartitionEpoch: x.PartitionEpoch}
	change.ISR, change.Successor = x.ISR, x.Successor
	c, err := n.view().ChangeISR(n.self(), change)
	if err != nil {
		n.schedule(0, func() { done(replication.ProposalRejected) })
		return
	}
	if to := c.Changes[0]; to.Kind == metadata.ElectionUnclean {
		n.w.nodeByID(to.Leader).markBehind(p)
	}
	n.propose([]metadata.Command{c}, func(errs []error, err error) {
		switch {
		case errors.Is(err, errUnknownOutcome):
			done(replication.ProposalUncertain)
		case err != nil || errs[0] != nil:
			done(replication.ProposalRejected)
		default:
			done(replication.ProposalApplied)
		}
	})
}
