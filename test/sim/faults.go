package sim

import (
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
)

// Fault is a kind of injected failure.
type Fault string

// The faults.
const (
	FaultKill              Fault = "kill"          // kill -9, back after a while
	FaultKillAll           Fault = "kill-all"      // kill -9 of all brokers together
	FaultKillLeader        Fault = "kill-leader"   // of some partition
	FaultKillRaftLeader    Fault = "kill-raft"     // of the quorum's leader
	FaultPause             Fault = "pause"         // SIGSTOP, SIGCONT
	FaultPauseLeader       Fault = "pause-leader"  // of some partition
	FaultIsolate           Fault = "isolate"       // one broker from all others
	FaultIsolateRaftLeader Fault = "isolate-raft"  // the quorum's leader
	FaultCutOneWay         Fault = "one-way"       // one direction of one link
	FaultCutPair           Fault = "bridge"        // two brokers cannot reach each other
	FaultSplitCluster      Fault = "halves"        // a network partition into two halves
	FaultSlowLink          Fault = "slow"          // one link
	FaultConnectionResets  Fault = "lossy"         // connections break
	FaultPowerLoss         Fault = "power-cut"     // of one machine
	FaultPowerLossAll      Fault = "power-cut-all" // of all machines
	FaultWipeDisk          Fault = "wipe"          // one machine gets an empty disk
	FaultFalseFencing      Fault = "suspect"       // the controller fences a healthy broker
	FaultRaftElection      Fault = "resign"        // the quorum elects another leader
	FaultRestart           Fault = "restart"       // a clean shutdown and a restart
	FaultReassign          Fault = "reassign"      // a partition is reassigned
	FaultTrim              Fault = "trim"          // records are deleted up to some offset
	FaultRecreateTopic     Fault = "recreate"      // a topic is deleted and created again
	FaultChangeMinISR      Fault = "bar"           // min.insync.replicas changes
	FaultLastReplicaFails  Fault = "strand"        // a leader loses all followers and then fails; they return first
	FaultCorruptReplica    Fault = "damage"        // all are killed, and one replica's files are corrupted
	FaultFailedSync        Fault = "failed-sync"   // the page cache has data that never reached the disk
	FaultUnwritableDisk    Fault = "no-writes"     // a disk is full or stalled for a while
	FaultDropInbound       Fault = "deaf"          // a partition's leader can send but not receive
	FaultLongOutage        Fault = "away"          // a broker is down for longer than delete.retention.ms
	FaultDelayedSync       Fault = "late-sync"     // a broker's syncs are delayed
	FaultStaleLeader       Fault = "usurp"         // a leader cannot receive while its ISR is at the minimum
	FaultOnlyLeaderSyncs   Fault = "desert"        // see injector.onlyLeaderSyncs
	FaultOnlyFollowersSync Fault = "rewind"        // see injector.onlyFollowersSync
	FaultStaleTailReturns  Fault = "relay"         // see injector.staleTailReturns
	FaultEmptiedReplica    Fault = "emptied"       // see injector.emptyReplicas

	FaultClosedPort  Fault = "closed-port"  // no other broker can connect to one
	FaultCutLinks    Fault = "cut-links"    // some links of one broker
	FaultLostPackets Fault = "lost-packets" // on all links of one broker
	FaultSlowDisk    Fault = "slow-disk"

	FaultEmptyDisk     Fault = "empty-disk" // see injector.injectDiskLoss
	FaultOlderDisk     Fault = "older-disk"
	FaultMissingLog    Fault = "missing-log"
	FaultRepairedLog   Fault = "repaired-log"
	FaultSnapshotDisks Fault = "snapshot" // of all disks, for FaultOlderDisk

	FaultWrongDefaults    Fault = "odd-defaults" // see retentionOracle.disturb
	FaultClockJump        Fault = "odd-clock"    // a broker's clock changes while it runs
	FaultWrongClockAtBoot Fault = "odd-boot"     // or while it is down

	FaultSourceTrim     Fault = "source-trim"     // the source deletes records
	FaultSourceTruncate Fault = "source-truncate" // an unclean election there
	FaultSourceOutage   Fault = "source-outage"   // mirroring stops for longer than delete.retention.ms

	FaultStoreOutage      Fault = "store-away"  // requests fail or hang, and some take effect much later
	FaultStoreSlow        Fault = "store-slow"  // requests take almost their timeout
	FaultStoreFlaky       Fault = "store-flaky" // some requests fail or hang
	FaultUncleanElection  Fault = "unclean"     // see injector.uncleanElection
	FaultLaggingSuccessor Fault = "handover"    // see injector.laggingSuccessor

	FaultPlannedLeaderChange Fault = "planned-change" // see injector.changeLeader
	FaultKillOldLeader       Fault = "kill-old-leader"
	FaultKillSuccessor       Fault = "kill-successor"
	FaultKillProposer        Fault = "kill-proposer"
)

func allFaults() []Fault {
	return []Fault{
		FaultKill, FaultKillAll, FaultKillLeader, FaultKillRaftLeader, FaultPause, FaultPauseLeader,
		FaultIsolate, FaultIsolateRaftLeader, FaultCutOneWay, FaultCutPair, FaultSplitCluster, FaultSlowLink,
		FaultConnectionResets,
		FaultPowerLoss, FaultPowerLossAll, FaultWipeDisk, FaultFalseFencing, FaultRaftElection, FaultRestart,
		FaultReassign, FaultLastReplicaFails, FaultTrim, FaultRecreateTopic, FaultChangeMinISR,
		FaultCorruptReplica, FaultFailedSync, FaultUnwritableDisk, FaultDropInbound,
	}
}

// injector injects the faults of a world.
type injector struct{ *World }

// nextFault injects a fault and schedules the next.
func (w injector) nextFault() {
	if w.healed {
		return
	}
	w.faults++
	w.inject(w.o.Faults[w.rng.IntN(len(w.o.Faults))])
	w.after(w.between(w.o.FaultEvery/4, w.o.FaultEvery*2), w.nextFault)
}

func (w injector) inject(f Fault) {
	n := w.nodes[w.rng.IntN(len(w.nodes))]
	switch f {
	case FaultKillLeader, FaultPauseLeader, FaultDropInbound:
		if l := w.someLeader(); l != nil {
			n = l
		}
	case FaultKillRaftLeader, FaultIsolateRaftLeader:
		if l := w.raft.leader; l != nil {
			n = l
		}
	}
	w.logf("fault: %s %d", f, n.id)
	switch f {
	case FaultKill, FaultKillLeader, FaultKillRaftLeader:
		w.stop(n, n.crash)
	case FaultKillAll:
		for _, n := range w.nodes {
			w.stop(n, n.crash)
		}
	case FaultPowerLoss:
		w.stop(n, n.losePower)
	case FaultPowerLossAll:
		for _, n := range w.nodes {
			w.stop(n, n.losePower)
		}
	case FaultDelayedSync:
		n.delaySyncs(w.between(500*time.Millisecond, 3*time.Second))
	case FaultOnlyLeaderSyncs, FaultOnlyFollowersSync, FaultStaleTailReturns, FaultUncleanElection, FaultLaggingSuccessor:
		w.runScriptedFault(f)
	case FaultPlannedLeaderChange, FaultKillOldLeader, FaultKillSuccessor, FaultKillProposer:
		w.changeLeader(f, n)
	case FaultStoreOutage, FaultStoreSlow, FaultStoreFlaky:
		w.store.disturb(f)
	case FaultSourceTrim, FaultSourceTruncate, FaultSourceOutage:
		w.disturbSource(f)
	case FaultClosedPort, FaultCutLinks, FaultLostPackets, FaultSlowDisk:
		w.injectPartialFault(f, n)
	case FaultEmptyDisk, FaultOlderDisk, FaultMissingLog, FaultRepairedLog, FaultSnapshotDisks:
		w.injectDiskLoss(f, n)
	case FaultEmptiedReplica:
		w.emptyReplicas(n)
	case FaultWrongDefaults, FaultClockJump, FaultWrongClockAtBoot:
		w.retentionOracle.disturb(f, n)
	case FaultStaleLeader:
		w.makeLeaderStale(n)
	case FaultLongOutage:
		w.longOutage(n)
	case FaultCorruptReplica:
		w.corruptReplica()
	case FaultFailedSync:
		w.stop(n, n.failSync)
	case FaultUnwritableDisk:
		n.blockWrites()
	case FaultWipeDisk:
		if w.quorumSurvivesLossOf(n) {
			w.stop(n, n.wipe)
		}
	case FaultPause, FaultPauseLeader:
		w.pauseAndResume(n)
	case FaultFalseFencing:
		w.fenceFalsely(n)
	case FaultRaftElection:
		w.raft.elect()
	case FaultRestart:
		if n.up && !n.paused {
			n.shutDownCleanly(func() { w.restartLater(n) })
		}
	case FaultReassign:
		w.reassign()
	case FaultLastReplicaFails:
		w.failLastReplica()
	case FaultRecreateTopic:
		w.recreateTopic()
	case FaultChangeMinISR:
		p := w.parts[w.rng.IntN(len(w.parts))]
		w.proposeCommand(metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: p.name},
			Set:      map[string]string{"min.insync.replicas": strconv.Itoa(1 + w.rng.IntN(2))},
		})
	case FaultTrim:
		if t := w.oracles[w.parts[w.rng.IntN(len(w.parts))]]; t.current != nil && t.current.n.up && !t.current.n.paused {
			w.trim(t.current)
		}
	default:
		w.disturbNetwork(f, n)
	}
}

// fenceFalsely has the controller fence a broker.
func (w injector) fenceFalsely(n *node) {
	if l := w.raft.leader; l != nil && l.controller != nil && l != n {
		l.deliver(func() {
			if l.controller != nil {
				l.controller.forceFence(n.id)
			}
		})
	}
}

// quorumSurvivesLossOf reports whether the quorum survives the loss of n's disk.
func (w injector) quorumSurvivesLossOf(n *node) bool {
	whole := 0
	for _, m := range w.nodes {
		if m != n && m.voter {
			whole++
		}
	}
	voters := whole
	if n.voter {
		voters++
	}
	return whole > voters/2
}

func (w injector) someLeader() *node {
	t := w.oracles[w.parts[w.rng.IntN(len(w.parts))]]
	if t.current == nil {
		return nil
	}
	return t.current.n
}

// stop ends a process with the function how, and restarts it after a while.
func (w injector) stop(n *node, how func()) {
	if !n.up {
		return
	}
	how()
	w.restartLater(n)
}

// failLastReplica crashes the followers of a random partition, and after a while its leader too.
func (w injector) failLastReplica() {
	p := w.parts[w.rng.IntN(len(w.parts))]
	last := w.oracles[p].current
	t, ok := w.newestImage().TopicByID(p.topic)
	if last == nil || !ok {
		return
	}
	alone := w.between(500*time.Millisecond, 2500*time.Millisecond)
	for _, id := range t.Partitions[p.index].Replicas {
		if n := w.nodeByID(id); n != last.n && n.up {
			n.crash()
			w.after(alone+w.between(0, 200*time.Millisecond), func() {
				if !n.up {
					n.start()
				}
			})
		}
	}
	w.after(alone, func() {
		if !last.n.up {
			return
		}
		how := last.n.crash
		if w.chance(0.5) {
			how = last.n.losePower
		}
		how()
		w.after(w.between(time.Second, 3*time.Second), func() {
			if !last.n.up {
				last.n.start()
			}
		})
	})
}

// failOnISRExpansion is called when a leader proposes an ISR change. If the ISR grows, it usually
// isolates the joining replicas from the leader, and crashes the leader soon after.
func (w injector) failOnISRExpansion(r *replica, p *replication.ISRProposal) {
	n, runID := r.n, r.n.runID
	if w.healed || len(p.ISR) <= len(r.view.ISR) || w.chance(0.3) {
		return
	}
	if slices.ContainsFunc(r.view.Peers, func(x replication.Peer) bool { return !x.MayJoinISR && slices.Contains(p.ISR, x.Member) }) {
		return // the controller will reject it
	}
	for _, m := range p.ISR {
		if !slices.Contains(r.view.ISR, m.Broker) {
			for _, l := range []link{{n.host, int(m.Broker)}, {int(m.Broker), n.host}} {
				w.net.cut[l] = true
				w.after(time.Second, func() { delete(w.net.cut, l) })
			}
		}
	}
	w.after(w.between(20*time.Millisecond, 500*time.Millisecond), func() {
		if n.runID == runID {
			w.stop(n, n.crash)
		}
	})
}

func (w injector) restartLater(n *node) {
	runID := n.runID
	d := w.between(20*time.Millisecond, 300*time.Millisecond)
	if w.chance(0.3) {
		d = w.between(300*time.Millisecond, 4*time.Second)
	}
	w.after(d, func() {
		if n.runID == runID && !n.up {
			n.start()
		}
	})
}

func (w injector) pauseAndResume(n *node) {
	if !n.up || n.paused {
		return
	}
	n.pause()
	runID := n.runID
	w.after(w.between(50*time.Millisecond, 5*time.Second), func() {
		if n.runID == runID && n.paused {
			n.resume()
		}
	})
}

// disturbNetwork cuts or slows network links for a while.
func (w injector) disturbNetwork(f Fault, n *node) {
	var links []link
	both := func(a, b *node) { links = append(links, link{a.host, b.host}, link{b.host, a.host}) }
	other := w.nodes[w.rng.IntN(len(w.nodes))]
	switch f {
	case FaultIsolate, FaultIsolateRaftLeader:
		for _, m := range w.nodes {
			if m != n {
				both(n, m)
			}
		}
	case FaultDropInbound:
		for _, m := range w.nodes {
			links = append(links, link{m.host, n.host})
		}
	case FaultCutOneWay, FaultSlowLink:
		if n != other {
			links = append(links, link{n.host, other.host})
		}
	case FaultCutPair:
		if n != other {
			both(n, other)
		}
	case FaultSplitCluster:
		left := w.rng.Perm(len(w.nodes))[:len(w.nodes)/2]
		for i, a := range w.nodes {
			for j, b := range w.nodes[:i] {
				if slices.Contains(left, i) != slices.Contains(left, j) {
					both(a, b)
				}
			}
		}
	case FaultConnectionResets:
		w.net.loss = 0.02
		w.after(w.between(200*time.Millisecond, 2*time.Second), func() { w.net.loss = 0 })
	}
	d := w.between(100*time.Millisecond, 5*time.Second)
	for _, l := range links {
		if f == FaultSlowLink {
			w.net.delay[l] = w.between(10*time.Millisecond, 600*time.Millisecond)
		} else {
			w.net.cut[l] = true
		}
	}
	w.after(d, func() {
		for _, l := range links {
			delete(w.net.cut, l)
			delete(w.net.delay, l)
		}
	})
}
