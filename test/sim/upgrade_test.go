package sim

import (
	"fmt"
	"io"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/testkit"
)

// In these worlds no topic sets min.insync.replicas, and the brokers disagree about its default, as
// they do during an upgrade from 0.8.0 or a rollback to it.

// oldDefault is the configuration with which a broker computes the same minimum as 0.8.0.
var oldDefault = map[string]string{"min.insync.replicas": "1"}

// upgradeWorld returns a world that has not begun, in which all brokers have the old default.
func upgradeWorld(o Options) *World {
	var traceOut io.Writer
	if *traceZones {
		traceOut = os.Stdout
	}
	o.Topics = []TopicOptions{{Partitions: 2, Replicas: 3}}
	w := newWorld(o, traceOut)
	for _, n := range w.nodes {
		n.static = oldDefault
	}
	return w
}

// switchReleases keeps restarting random brokers on the other release until the world is healed.
func switchReleases(w *World) {
	if w.healed {
		return
	}
	if n := w.nodes[w.rng.IntN(len(w.nodes))]; n.up && !n.paused {
		n.shutDownCleanly(func() {
			if n.static == nil {
				n.static = oldDefault
			} else {
				n.static = nil
			}
			w.chaos.restartLater(n)
		})
	}
	w.after(w.between(300*time.Millisecond, 1500*time.Millisecond), func() { switchReleases(w) })
}

// disagreement is a moment at which a leader is alone in the ISR, and the controller's minimum
// differs from its own.
type disagreement struct{ leaderIsOld bool }

func watchDisagreements(w *World, seen map[disagreement]bool) {
	for _, n := range w.nodes {
		controller := w.raft.leader
		if !n.up || controller == nil || len(n.static) == len(controller.static) {
			continue
		}
		for _, r := range n.replicas {
			if r.leader != nil && len(r.view.ISR) == 1 {
				seen[disagreement{n.static != nil}] = true
			}
		}
	}
	w.after(50*time.Millisecond, func() { watchDisagreements(w, seen) })
}

// With intact disks, every leader has all committed records. With failing disks, every committed
// record is served, or its loss is reported.
func TestMixedMinISRDefaultsLoseNoRecordSilently(t *testing.T) {
	testkit.Slow(t)
	for name, draw := range map[string]func(uint64) Options{
		"intact disks": func(seed uint64) Options {
			o := RandomOptions(seed).WithOnlyFaults(FaultKill, FaultKillLeader, FaultKillRaftLeader, FaultPauseLeader,
				FaultIsolate, FaultFalseFencing, FaultRaftElection, FaultReassign)
			o.Brokers, o.FailOnISRExpansion, o.FaultPeriod = 5, seed%2 == 0, 8*time.Second
			return o
		},
		"failing disks": func(seed uint64) Options { return RandomOptions(seed).WithDiskLoss() },
	} {
		seen := map[disagreement]bool{}
		for seed := *first; seed < *first+uint64(30**more); seed++ {
			w := upgradeWorld(draw(seed))
			w.begin()
			switchReleases(w)
			watchDisagreements(w, seen)
			w.runClients(w.o.FaultPeriod)
			if w.failure != nil {
				t.Errorf("%s, seed %d: %v", name, seed, w.failure)
			} else if w.diskLossOracle == nil && lossesIn(w) > 0 {
				t.Errorf("%s, seed %d: committed records were lost", name, seed)
			}
		}
		if len(seen) != 2 {
			t.Errorf("%s: the only disagreements were %+v", name, seen)
		}
	}
}

// A leader is alone in the ISR, while LastKnown still names the replicas that restarted with
// unverified logs. With the old default it commits records. It then loses its disk, and a
// controller of either release elects another replica.
func TestLossOfALoneLeaderIsReportedAcrossAnUpgrade(t *testing.T) {
	for _, c := range []struct{ leaderIsOld, controllerIsOld bool }{{true, false}, {false, true}, {false, false}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			for seed := *first; seed < *first+uint64(4**more); seed++ {
				o := RandomOptions(seed).WithDiskLoss()
				o.Brokers, o.Faults, o.ProduceInterval, o.RaftLag = 3, nil, 50*time.Millisecond, 0
				w := upgradeWorld(o)
				committed := loseLoneLeader(w, c.leaderIsOld, c.controllerIsOld)
				if w.failure != nil {
					t.Errorf("seed %d: %v", seed, w.failure)
				} else if committed != c.leaderIsOld {
					t.Errorf("seed %d: the leader committed records alone: %v", seed, committed)
				}
			}
		})
	}
}

// loseLoneLeader reports whether the leader committed records while it was alone.
func loseLoneLeader(w *World, leaderIsOld, controllerIsOld bool) (committed bool) {
	startAll := func(old bool) {
		for _, n := range w.nodes {
			n.static = nil
			if old {
				n.static = oldDefault
			}
			n.start()
		}
	}
	w.begin()
	w.run(w.now + time.Second)
	p := w.parts[0]
	state := func() *metadata.Partition {
		t, _ := w.newestImage().TopicByID(p.topic)
		return &t.Partitions[p.index]
	}
	leader := w.nodeByID(state().Leader)
	for _, n := range w.nodes {
		if n == leader {
			n.crash()
			continue
		}
		n.stop()
		n.durable.suspectedLoss, n.fetchesFrom = true, w.now+6*time.Second
	}
	startAll(leaderIsOld)
	w.await(3*time.Second, "a lone leader", func() bool {
		r := leader.replicas[p]
		return r != nil && r.leader != nil && slices.Equal(r.view.ISR, []metadata.BrokerID{leader.id})
	})
	if w.failure != nil {
		return false
	}
	before := leader.replicas[p].log.HighWatermark()
	w.run(w.now + 2*time.Second)
	committed = leader.replicas[p].log.HighWatermark() > before
	if len(state().LastKnown) != 3 {
		w.fail("LastKnown is %v, want all replicas", state().LastKnown)
	}
	stopAll(w)
	w.diskFaultInjected = true
	if err := leader.applyDiskFault(FaultEmptyDisk, p, replication.LogState{}); err != nil {
		w.fail("%v", err)
	}
	leader.recoverDisk(true)
	for _, value := range w.diskLossOracle.absent(w, anyLog) {
		w.diskLossOracle.destroyed[value] = true
	}
	startAll(controllerIsOld)
	w.runClients(w.now + 2*time.Second)
	return committed
}
