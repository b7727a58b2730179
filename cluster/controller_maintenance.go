package cluster

import (
	"context"
	"maps"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/quorum"
	"github.com/karstlog/karst/internal/config"
)

const (
	// rebalanceInterval is how often the controller looks for partitions whose leader is not the
	// preferred replica. It runs the elections in rounds of maxElectionsPerRound, or of
	// 1/electionRoundDivisor of the partitions in a large cluster. Each round starts when the
	// previous one has been applied.
	rebalanceInterval    = 5 * time.Second
	maxElectionsPerRound = 500
	electionRoundDivisor = 10
	// maxReplicaIncreases is how many partitions of an internal topic get more replicas at a time.
	maxReplicaIncreases = 50
	// replicaRemovalGrace is how long internal topics get no more replicas after a replica was removed.
	replicaRemovalGrace = 10 * time.Second
	// warnInterval is the minimum time between repeated warnings.
	warnInterval = time.Minute
)

// runMaintenance does the controller's periodic work, such as electing preferred leaders, adding
// replicas to internal topics, adjusting the voters and recovering leaderless partitions.
func (t *controllerTerm) runMaintenance(ctx context.Context) {
	now := t.mono()
	t.trackBrokerStates(now)
	if t.repairFailed {
		t.repairPartitions(ctx, metadata.Delta{})
	}
	t.recoverLeaderless(ctx)
	t.avoidImpaired(ctx)
	t.raiseReplication(ctx, now)
	t.runBalancer(ctx)
	t.removeQueuedServers(ctx)
	t.adjustVoters(ctx, now)
	t.reportMetadataLag(now)
	if rebalanceEvery, _ := leaderRebalanceSettings(t.log.view().ConfigLayers()); now.Sub(t.lastRebalance) >= rebalanceEvery {
		t.rebalanceLeaders(now)
	}
}

// rebalanceLeaders starts a round of preferred elections, if they are enabled.
func (t *controllerTerm) rebalanceLeaders(now time.Time) {
	v := t.log.view()
	layers := v.ConfigLayers()
	if _, on := leaderRebalanceSettings(layers); !on {
		return
	}
	t.lastRebalance = now
	t.trackBrokerStates(now)
	delay := layers.BrokerDuration("karst.leader.return.delay.ms")
	settled := func(id metadata.BrokerID) bool {
		since, ok := t.activeSince[id]
		return ok && now.Sub(since) >= delay
	}
	// Postponed changes do not count towards the limit, or they could fill every round.
	limit, postponed := max(maxElectionsPerRound, v.Image.PartitionCount()/electionRoundDivisor), &t.member.postponed
	changes := postponed.due(v.Image, v.ElectPreferredLeaders(limit+postponed.count(), settled), now)
	t.moreElections = len(changes) >= limit
	changes = changes[:min(len(changes), limit)]
	if len(changes) == 0 {
		return
	}
	select {
	case t.preferredElections <- changes:
		t.logger.Info("moving partition leadership back to the preferred leaders", "partitions", len(changes))
	default: // the previous elections are still waiting
	}
}

// leaderRebalanceSettings returns leader.imbalance.check.interval.seconds and
// auto.leader.rebalance.enable. Unless the interval is set explicitly, it is rebalanceInterval and
// not Kafka's five minutes.
func leaderRebalanceSettings(l config.Layers) (rebalanceEvery time.Duration, on bool) {
	const interval = "leader.imbalance.check.interval.seconds"
	rebalanceEvery = rebalanceInterval
	if v, _ := l.BrokerValue(interval); v.Source != config.SourceDefault {
		rebalanceEvery = l.BrokerDuration(interval)
	}
	return rebalanceEvery, l.BrokerBool("auto.leader.rebalance.enable")
}

// trackBrokerStates records since when each broker has been active or fenced.
func (t *controllerTerm) trackBrokerStates(now time.Time) {
	seen := map[metadata.BrokerID]bool{}
	for _, b := range t.quorum.Image().Brokers() {
		seen[b.ID] = true
		in, out := t.activeSince, t.fencedSince
		if b.Fenced {
			in, out = out, in
		}
		if _, ok := in[b.ID]; !ok {
			in[b.ID] = now
		}
		delete(out, b.ID)
	}
	// An impaired broker must be healthy for a while before it leads again or replaces a voter.
	maps.DeleteFunc(t.activeSince, func(id metadata.BrokerID, _ time.Time) bool { return t.member.ImpairmentState().AvoidsBroker(id) })
	for _, times := range []map[metadata.BrokerID]time.Time{t.activeSince, t.fencedSince} {
		maps.DeleteFunc(times, func(id metadata.BrokerID, _ time.Time) bool { return !seen[id] })
	}
}

// raiseReplication gives internal topics more replicas when brokers have joined.
func (t *controllerTerm) raiseReplication(ctx context.Context, now time.Time) {
	im := t.quorum.Image()
	if im.Index() == t.raisedAt {
		return
	}
	t.raisedAt = im.Index()
	t.addRegistryTopicReplicas(ctx, now)
	offsets, share := t.offsetsRemovals.recentlyLostReplica(im, metadata.OffsetsTopic, now),
		t.shareRemovals.recentlyLostReplica(im, metadata.ShareStateTopic, now)
	if offsets || share {
		t.raisedAt = 0
		return
	}
	brokers := len(im.Brokers())
	t.addTopicReplicas(ctx, metadata.OffsetsTopic, int(t.config.Groups.OffsetsTopicReplicationFactor(brokers)))
	t.addTopicReplicas(ctx, metadata.ShareStateTopic, min(int(t.config.Share.ReplicationFactor), brokers))
}

// replicaRemovalTracker detects that a replica was removed from a partition of a topic. An operator
// removes a replica in order to rebuild it. If the controller added the replica again immediately,
// its broker might never see the removal and would keep the old log.
type replicaRemovalTracker struct {
	seen  *metadata.Topic
	until time.Time
}

// recentlyLostReplica reports whether a replica was removed within replicaRemovalGrace.
func (w *replicaRemovalTracker) recentlyLostReplica(im *metadata.Image, topic string, now time.Time) bool {
	if t, ok := im.Topic(topic); ok && t != w.seen {
		for i := 0; w.seen != nil && i < min(len(w.seen.Partitions), len(t.Partitions)); i++ {
			if len(t.Partitions[i].Replicas) < len(w.seen.Partitions[i].Replicas) {
				w.until = now.Add(replicaRemovalGrace)
			}
		}
		w.seen = t
	}
	return now.Before(w.until)
}

func (t *controllerTerm) addTopicReplicas(ctx context.Context, topic string, factor int) {
	v := t.log.view()
	changes := v.RaiseReplicationFactor(topic, factor, maxReplicaIncreases)
	if len(changes) > 0 {
		t.raisedAt = 0 // check the topics again next time, in case the proposal fails
		t.logger.Info("internal topic gets more replicas", "topic", topic, "partitions", len(changes))
		t.alterPartitions(ctx, unplanned, changes)
	}
	if cmd, ok := v.EnforceCompaction(topic); ok {
		t.raisedAt = 0
		t.proposeInTerm(ctx, []metadata.Command{cmd})
	}
}

// reportMetadataLag exports the largest lag in the metadata log and warns if it is high. A broker that falls behind the retained
// entries needs a full snapshot.
func (t *controllerTerm) reportMetadataLag(now time.Time) {
	id, behind := farthestBehind(t.quorum.Image(), t.log.self, t.liveness.progress)
	t.metrics.behind.Set(float64(behind))
	switch late := behind > quorum.TrailingEntries/2; {
	case late && now.Sub(t.lastLagWarning) >= warnInterval:
		t.lastLagWarning = now
		t.logger.Warn("a broker is lagging far behind in applying the metadata log",
			"broker", id, "entries", behind, "kept", quorum.TrailingEntries)
	case !late:
		t.lastLagWarning = time.Time{}
	}
}

// farthestBehind returns the unfenced broker with the lowest applied index in its last heartbeat.
func farthestBehind(im *metadata.Image, self metadata.BrokerID, of func(metadata.BrokerID) brokerProgress) (id metadata.BrokerID, behind uint64) {
	id = metadata.NoBroker
	for _, b := range im.Brokers() {
		p := of(b.ID)
		if !b.Fenced && b.ID != self && !p.at.IsZero() && im.Index() > p.index+behind {
			id, behind = b.ID, im.Index()-p.index
		}
	}
	return id, behind
}
