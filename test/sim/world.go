// Package sim runs a cluster in one goroutine under a seed: the real metadata machine, controller, partition machines and
// logs, on disks in memory, over a network, a clock and a Raft that are models. Brokers crash, pause, lose power and disks;
// links are cut, slow, reset; clients retry as real ones do. After every step the invariants of replication are checked,
// and in the end the network heals and progress is required.
//
// Some worlds also run transactions (package txn) and the real compactor. In the end each replica
// must give the same table at read_committed; read_committed.go says what a fault may take from it.
// In others the topics are copies of a source (mirror_source.go); mirror_oracle.go has their invariants.
// Others have a store, and tier or back up their topics; archive_oracle.go has theirs.
// Worlds with racks also choose their voters and find impaired brokers (impairment.go).
// Where disks come back empty, older or repaired, faults_disk_loss.go has the only rule.
// Where one broker has other defaults or a wrong clock, retention.go says what may expire.
// handover.go has the planned leader changes that must keep records with acks=1.
//
// Nothing here knows the real time or starts a goroutine, so a seed replays bit for bit.
package sim

import (
	"container/heap"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/test/internal/check"
)

// World is one simulated run.
type World struct {
	fetches   int64 // requests of followers so far; it numbers their runs too
	o         Options
	rng       *rand.Rand
	now       time.Duration // since the world began
	seq       uint64
	queue     eventQueue
	traceHash uint64 // hash of all that happened
	steps     int64
	traceOut  io.Writer // nil: no trace

	nodes     []*node
	net       *network
	raft      *raft
	chaos     injector
	producers []*producerClient
	consumers []*consumer
	recorder  *check.Recorder

	images        []*metadata.Image // by index of the quorum's log
	oracles       map[part]*partitionOracle
	topics        []uuid.UUID    // that clients use, or used
	parts         []part         // keys of truths, in the order of their making
	losableValues map[int64]bool // values whose loss was unavoidable

	transactions     map[int64]*transaction               // by the values that were written in them
	commits          map[metadata.PrepareTxn]*transaction // proposed
	txnCount         int
	commitCount      int64 // acknowledged
	pipelinedTxns    int64 // entries that have completed a transaction and begun the next
	markerRewrites   int64 // of lost markers
	journalReplays   int64 // of journals
	compactionPasses int64 // of compaction
	rebuilds         int64 // of followers that had missed removals

	defaults             map[uuid.UUID]brokerDefault // by incarnation
	mirrors              map[part]*mirrorOracle      // in a world with a source
	rewinds, comparisons int64
	store                *store // nil without one

	diskLossOracle    *diskLossOracle // in a world whose disks come back worse
	diskFaultInjected bool
	retentionOracle   *retentionOracle // in a world with an odd broker

	handovers HandoverCounts

	impairmentChanges int64                            // how often a controller has changed its mind on what is impaired
	onAck             func(p part, took time.Duration) // may be nil

	clients     int
	values      int64
	producerIDs int64
	ackCount    int64
	faults      int64
	healed      bool
	stopping    bool  // transactional producers vanish, whatever they have open
	failure     error // the first broken invariant
}

// startTime is what wall clocks show when a world begins.
var startTime = time.UnixMilli(1_700_000_000_000)

type event struct {
	at  time.Duration
	seq uint64
	do  func()
}

type eventQueue []event

func (q eventQueue) Len() int { return len(q) }
func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].seq < q[j].seq
}
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(x any)   { *q = append(*q, x.(event)) }
func (q *eventQueue) Pop() any {
	old := *q
	e := old[len(old)-1]
	old[len(old)-1] = event{}
	*q = old[:len(old)-1]
	return e
}

// after schedules do. Events with the same time run in the order of scheduling.
func (w *World) after(d time.Duration, do func()) {
	w.seq++
	heap.Push(&w.queue, event{w.now + max(d, 0), w.seq, do})
}

// run does what is due until that time, or until an invariant breaks.
func (w *World) run(until time.Duration) {
	for len(w.queue) > 0 && w.failure == nil && w.queue[0].at <= until {
		e := heap.Pop(&w.queue).(event)
		w.now = e.at
		w.steps++
		w.hashIntoTrace(uint64(e.at), e.seq)
		e.do()
	}
	w.now = max(w.now, until)
}

// hashIntoTrace takes numbers into the trace: two runs of a seed must have the same.
func (w *World) hashIntoTrace(ns ...uint64) {
	h := w.traceHash
	for _, n := range ns {
		h = (h ^ n) * 0x9E3779B97F4A7C15
		h ^= h >> 29
	}
	w.traceHash = h
}

// logf writes a line of the trace.
func (w *World) logf(format string, args ...any) {
	if w.traceOut != nil {
		fmt.Fprintf(w.traceOut, "%10.6f %s\n", w.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

// fail ends the run: an invariant is broken. The first one counts.
func (w *World) fail(format string, args ...any) {
	if w.failure == nil {
		w.failure = fmt.Errorf(format, args...)
		w.logf("BROKEN: %v", w.failure)
	}
}

// between draws a duration.
func (w *World) between(least, most time.Duration) time.Duration {
	if most <= least {
		return least
	}
	return least + time.Duration(w.rng.Int64N(int64(most-least)))
}

// chance is true with probability p.
func (w *World) chance(p float64) bool { return p > 0 && w.rng.Float64() < p }

func (w *World) newID() uuid.UUID {
	var id uuid.UUID
	for i := range id {
		id[i] = byte(w.rng.Uint32())
	}
	return id
}
