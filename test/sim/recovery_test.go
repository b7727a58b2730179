package sim

import (
	"fmt"
	"io"
	"maps"
	"os"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/testkit"
)

// The metadata and two of three disks are rolled back. In every second world, the brokers accept
// writes in that state before they are recovered. The third disk returns later.
func TestOldDiskRejoinsAfterClusterRecovery(t *testing.T) {
	testkit.Slow(t)
	for seed := *first; seed < *first+uint64(28**more); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			var traceOut io.Writer
			if *traceZones {
				traceOut = os.Stdout
			}
			o := RandomOptions(seed).WithDiskLoss()
			o.Brokers, o.Faults, o.ProduceInterval, o.Journal = 3, nil, 50*time.Millisecond, false
			w := newWorld(o, traceOut)
			recoverFromOlderDisks(w)
			if w.failure != nil {
				t.Fatal(w.failure)
			}
		})
	}
}

func recoverFromOlderDisks(w *World) {
	runWith := func(nodes []*node, least time.Duration) {
		for _, n := range nodes {
			n.start()
		}
		w.run(w.now + least + w.between(0, 2*time.Second))
	}
	w.begin()
	runWith(nil, time.Second)
	older, index := w.nodes[:2], len(w.raft.log)
	disks := []diskImage{older[0].takeImage(), older[1].takeImage()}
	if w.o.Seed%4 < 3 { // the same elections then take place twice
		stopAll(w)
		runWith(w.nodes, 3*time.Second)
	}
	runWith(nil, time.Second)
	stopAll(w)
	w.diskFaultInjected = true
	for i, n := range older {
		if err := n.restoreImage(disks[i]); err != nil {
			w.fail("%v", err)
		}
		n.recoverDisk(true)
	}
	for _, value := range w.diskLossOracle.absent(w, anyLog) {
		w.diskLossOracle.destroyed[value], w.diskLossOracle.unnoticed[w.diskLossOracle.committed[value].part] = true, true
	}
	w.raft.log, w.images = w.raft.log[:index], w.images[:index+1]
	if w.o.Seed%2 == 0 {
		for _, p := range w.parts {
			clear(w.oracleOf(p).leaders)
		}
		runWith(older, 4*time.Second)
		stopAll(w)
	}
	im, err := w.newestImage().AfterRecovery(metadata.MinRecoveryEpochJump)
	if err != nil {
		w.fail("%v", err)
		return
	}
	w.raft.recoveredAt = len(w.raft.log)
	w.images[w.raft.recoveredAt] = im
	before := maps.Clone(w.diskLossOracle.committed)
	runWith(older, time.Duration(w.rng.IntN(2))*3*time.Second)
	runWith(w.nodes[2:], time.Second)
	w.runClients(w.now)
	for value, at := range w.diskLossOracle.committed {
		has := map[bool]bool{}
		for _, n := range w.nodes {
			if r := n.replicas[at.part]; r != nil {
				x, _ := r.at(at.offset)
				has[x.value == value] = true
			}
		}
		if _, old := before[value]; has[false] && (has[true] || !old) {
			w.fail("a replica lacks offset %d of partition %d; from before the recovery: %v", at.offset, at.part.index, old)
		}
	}
}

// stopAll kills the brokers, and waits until nothing is in flight.
func stopAll(w *World) {
	for _, n := range w.nodes {
		if n.up {
			n.crash()
		}
	}
	w.run(w.now + 2*time.Second)
	w.raft.tail = nil
}
