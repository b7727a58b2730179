// Package sim is a deterministic simulator of a cluster. It runs the real metadata state machine,
// controller, replication state machines and logs in one goroutine. The disks are in memory, and
// the network, the clock and Raft are models.
//
// A World is one simulated run, which is generated from a seed. Brokers crash, pause, and lose
// power or disks. Links are cut, slowed down or reset, and clients retry as real ones do. The
// replication invariants are checked after every step (partition_oracle.go). In the end all faults
// are healed, and the cluster must make progress.
//
// Some worlds have more features:
//
//   - Transactions (package txn) and the real compactor. In the end, each replica must have the
//     same key-value view with read_committed. read_committed.go defines what a fault may lose.
//   - Mirror topics with a simulated source (mirror_source.go). mirror_oracle.go has their
//     invariants.
//   - An object store for tiering and backups. archive_oracle.go has its invariants.
//   - Racks, with the choice of voters and the detection of impaired brokers
//     (impairment_detector_driver.go).
//   - Disks that return empty, older or repaired. faults_disk_loss.go has the only invariant of
//     such worlds.
//   - One broker with other defaults or a wrong clock. retention.go defines what may expire.
//   - Planned leader changes, which must keep records with acks=1 (leader_handover.go).
//
// The simulator never reads the real time or starts a goroutine, so a seed replays exactly.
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
	fetches   int64 // followers' requests so far; also the id of the latest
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
	parts         []part         // the keys of oracles, in the order of creation
	losableValues map[int64]bool // values whose loss was unavoidable

	transactions     map[int64]*transaction               // by each value that a transaction has written
	commits          map[metadata.PrepareTxn]*transaction // proposed
	txnCount         int
	commitCount      int64 // acknowledged
	pipelinedTxns    int64 // entries that have completed a transaction and begun the next
	markerRewrites   int64 // of lost markers
	journalReplays   int64 // of journals
	compactionPasses int64 // of compaction
	rebuilds         int64 // of followers that had missed tombstones or markers

	defaults             map[uuid.UUID]brokerDefault // by incarnation
	mirrors              map[part]*mirrorOracle      // in a world with mirror topics
	rewinds, comparisons int64
	store                *store // nil without one

	diskLossOracle    *diskLossOracle // nil unless Options.DiskLoss is set
	diskFaultInjected bool
	retentionOracle   *retentionOracle // in a world with a misconfigured broker

	handovers HandoverCounts

	impairmentChanges int64                            // how often a controller has changed the set of impairments
	onAck             func(p part, took time.Duration) // may be nil

	clients     int
	values      int64
	producerIDs int64
	ackCount    int64
	faults      int64
	healed      bool
	stopping    bool  // transactional producers stop without ending their transactions
	failure     error // the first violated invariant
}

// startTime is the wall-clock time at which a world begins.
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

// run processes the events up to that time, or until an invariant is violated.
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

// hashIntoTrace adds numbers to the trace hash, which must be equal for two runs of a seed.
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

// fail ends the run because an invariant is violated. Only the first failure is kept.
func (w *World) fail(format string, args ...any) {
	if w.failure == nil {
		w.failure = fmt.Errorf(format, args...)
		w.logf("BROKEN: %v", w.failure)
	}
}

// between returns a random duration in [least, most).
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
