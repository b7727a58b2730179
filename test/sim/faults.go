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
	Kill              Fault = "kill"          // kill -9, back after a while
	KillAll           Fault = "kill-all"      // kill -9 of all brokers together
	KillLeader        Fault = "kill-leader"   // of some partition
	KillRaftLeader    Fault = "kill-raft"     // of the quorum's leader
	Pause             Fault = "pause"         // SIGSTOP, SIGCONT
	PauseLeader       Fault = "pause-leader"  // of some partition
	Isolate           Fault = "isolate"       // one broker from all others
	IsolateRaftLeader Fault = "isolate-raft"  // the quorum's leader
	CutOneWay         Fault = "one-way"       // one direction of one link
	CutPair           Fault = "bridge"        // two brokers cannot reach each other
	SplitCluster      Fault = "halves"        // a network partition into two halves
	SlowLink          Fault = "slow"          // one link
	ConnectionResets  Fault = "lossy"         // connections break
	PowerLoss         Fault = "power-cut"     // of one machine
	PowerLossAll      Fault = "power-cut-all" // of all machines
	WipeDisk          Fault = "wipe"          // one machine gets an empty disk
	FalseFencing      Fault = "suspect"       // the controller fences a healthy broker
	RaftElection      Fault = "resign"        // the quorum elects another leader
	Restart           Fault = "restart"       // a clean shutdown and a restart
	Reassign          Fault = "reassign"      // a partition is reassigned
	Trim              Fault = "trim"          // records are deleted up to some offset
	RecreateTopic     Fault = "recreate"      // a topic is deleted and created again
	ChangeMinISR      Fault = "bar"           // min.insync.replicas changes
	LastReplicaFails  Fault = "strand"        // a leader loses all followers and then fails; they return first
	CorruptReplica    Fault = "damage"        // all are killed, and one replica's files are corrupted
	FailedSync        Fault = "failed-sync"   // the page cache has data that never reached the disk
	UnwritableDisk    Fault = "no-writes"     // a disk is full or stalled for a while
	DropInbound       Fault = "deaf"          // a partition's leader can send but not receive
	LongOutage        Fault = "away"          // a broker is down for longer than delete.retention.ms
	DelayedSync       Fault = "late-sync"     // a broker's syncs are delayed
	StaleLeader       Fault = "usurp"         // a leader cannot receive while its ISR is at the minimum
	OnlyLeaderSyncs   Fault = "desert"        // see injector.onlyLeaderSyncs
	OnlyFollowersSync Fault = "rewind"        // see injector.onlyFollowersSync
	StaleTailReturns  Fault = "relay"         // see injector.staleTailReturns
	EmptiedReplica    Fault = "emptied"       // see injector.emptyReplicas

	ClosedPort  Fault = "closed-port"  // no other broker can connect to one
	CutLinks    Fault = "cut-links"    // some links of one broker
	LostPackets Fault = "lost-packets" // on all links of one broker
	SlowDisk    Fault = "slow-disk"

	EmptyDisk     Fault = "empty-disk" // see injector.injectDiskLoss
	OlderDisk     Fault = "older-disk"
	MissingLog    Fault = "missing-log"
	RepairedLog   Fault = "repaired-log"
	SnapshotDisks Fault = "snapshot" // of all disks, for OlderDisk

	WrongDefaults    Fault = "odd-defaults" // see retentionOracle.disturb
	ClockJump        Fault = "odd-clock"    // a broker's clock changes while it runs
	WrongClockAtBoot Fault = "odd-boot"     // or while it is down

	SourceTrim     Fault = "source-trim"     // the source deletes records
	SourceTruncate Fault = "source-truncate" // an unclean election there
	SourceOutage   Fault = "source-outage"   // mirroring stops for longer than delete.retention.ms

	StoreOutage      Fault = "store-away"  // requests fail or hang, and some take effect much later
	StoreSlow        Fault = "store-slow"  // requests take almost their timeout
	StoreFlaky       Fault = "store-flaky" // some requests fail or hang
	UncleanElection  Fault = "unclean"     // see injector.uncleanElection
	LaggingSuccessor Fault = "handover"    // see injector.laggingSuccessor

	PlannedLeaderChange Fault = "planned-change" // see injector.changeLeader
	KillOldLeader       Fault = "kill-old-leader"
	KillSuccessor       Fault = "kill-successor"
	KillProposer        Fault = "kill-proposer"
)

func allFaults() []Fault {
	return []Fault{
		Kill, KillAll, KillLeader, KillRaftLeader, Pause, PauseLeader, Isolate, IsolateRaftLeader, CutOneWay, CutPair, SplitCluster, SlowLink, ConnectionResets,
		PowerLoss, PowerLossAll, WipeDisk, FalseFencing, RaftElection, Restart, Reassign, LastReplicaFails, Trim, RecreateTopic, ChangeMinISR,
		CorruptReplica, FailedSync, UnwritableDisk, DropInbound,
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
	case KillLeader, PauseLeader, DropInbound:
		if l := w.someLeader(); l != nil {
			n = l
		}
	case KillRaftLeader, IsolateRaftLeader:
		if l := w.raft.leader; l != nil {
			n = l
		}
	}
	w.logf("fault: %s %d", f, n.id)
	switch f {
	case Kill, KillLeader, KillRaftLeader:
		w.stop(n, n.crash)
	case KillAll:
		for _, n := range w.nodes {
			w.stop(n, n.crash)
		}
	case PowerLoss:
		w.stop(n, n.losePower)
	case PowerLossAll:
		for _, n := range w.nodes {
			w.stop(n, n.losePower)
		}
	case DelayedSync:
		n.delaySyncs(w.between(500*time.Millisecond, 3*time.Second))
	case OnlyLeaderSyncs, OnlyFollowersSync, StaleTailReturns, UncleanElection, LaggingSuccessor:
		w.runScriptedFault(f)
	case PlannedLeaderChange, KillOldLeader, KillSuccessor, KillProposer:
		w.changeLeader(f, n)
	case StoreOutage, StoreSlow, StoreFlaky:
		w.store.disturb(f)
	case SourceTrim, SourceTruncate, SourceOutage:
		w.disturbSource(f)
	case ClosedPort, CutLinks, LostPackets, SlowDisk:
		w.injectPartialFault(f, n)
	case EmptyDisk, OlderDisk, MissingLog, RepairedLog, SnapshotDisks:
		w.injectDiskLoss(f, n)
	case EmptiedReplica:
		w.emptyReplicas(n)
	case WrongDefaults, ClockJump, WrongClockAtBoot:
		w.retentionOracle.disturb(f, n)
	case StaleLeader:
		w.makeLeaderStale(n)
	case LongOutage:
		w.longOutage(n)
	case CorruptReplica:
		w.corruptReplica()
	case FailedSync:
		w.stop(n, n.failSync)
	case UnwritableDisk:
		n.blockWrites()
	case WipeDisk:
		if w.quorumSurvivesLossOf(n) {
			w.stop(n, n.wipe)
		}
	case Pause, PauseLeader:
		w.pauseAndResume(n)
	case FalseFencing:
		w.fenceFalsely(n)
	case RaftElection:
		w.raft.elect()
	case Restart:
		if n.up && !n.paused {
			n.shutDownCleanly(func() { w.restartLater(n) })
		}
	case Reassign:
		w.reassign()
	case LastReplicaFails:
		w.failLastReplica()
	case RecreateTopic:
		w.recreateTopic()
	case ChangeMinISR:
		p := w.parts[w.rng.IntN(len(w.parts))]
		w.proposeCommand(metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: p.name},
			Set:      map[string]string{"min.insync.replicas": strconv.Itoa(1 + w.rng.IntN(2))},
		})
	case Trim:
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
func (w injector) failOnISRExpansion(r *replica, p *replication.Proposal) {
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
	case Isolate, IsolateRaftLeader:
		for _, m := range w.nodes {
			if m != n {
				both(n, m)
			}
		}
	case DropInbound:
		for _, m := range w.nodes {
			links = append(links, link{m.host, n.host})
		}
	case CutOneWay, SlowLink:
		if n != other {
			links = append(links, link{n.host, other.host})
		}
	case CutPair:
		if n != other {
			both(n, other)
		}
	case SplitCluster:
		left := w.rng.Perm(len(w.nodes))[:len(w.nodes)/2]
		for i, a := range w.nodes {
			for j, b := range w.nodes[:i] {
				if slices.Contains(left, i) != slices.Contains(left, j) {
					both(a, b)
				}
			}
		}
	case ConnectionResets:
		w.net.loss = 0.02
		w.after(w.between(200*time.Millisecond, 2*time.Second), func() { w.net.loss = 0 })
	}
	d := w.between(100*time.Millisecond, 5*time.Second)
	for _, l := range links {
		if f == SlowLink {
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
