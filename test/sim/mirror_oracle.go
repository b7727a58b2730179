package sim

import (
	"bytes"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/mirror"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/test/internal/check"
)

// A mirror partition has gaps and can be rewound, so it has its own oracle, with these invariants:
//
//  1. A committed record stays until the operator rewinds, or until a power loss removes it while
//     it can still be mirrored again.
//  2. A partition fails only if its source has lost records, or has removed a tombstone or a marker
//     that may not have been mirrored.
//  3. A mirror that ends after it has caught up has the source's key-value view, even after a power
//     loss. The older records that only the mirror has keep the outcomes of their transactions.
//  4. No transaction stays open, and all replicas end up equal.
//  5. The records of local producers that have the source's producer ids are all stored, in a
//     leader epoch that the source has not used.

// mirrorOracle checks these invariants for one partition. It also holds the state that a mirror
// keeps in the metadata.
type mirrorOracle struct {
	source       *source
	committed    map[int64]rec // nil once a power loss may have removed some
	ingestedAt   map[position]time.Time
	rewind       metadata.IngestRewind // the newest
	failure      *mirror.Failure       // until the operator has rewound
	staleKeyRisk mirror.StaleKeyRisk
	drained      *replication.Leader // has all records of the stopped source
}

// position is the end of a batch.
type position struct {
	epoch int32
	end   int64
}

func (t *mirrorOracle) noteAppend(p []byte) {
	_ = eachBatch(p, func(b batch.Batch) error { // the log has verified them
		t.ingestedAt[position{b.LeaderEpoch(), b.NextOffset()}] = t.source.now()
		return nil
	})
}

// fail records a failure, and lets an operator recover it a while later.
func (t *mirrorOracle) fail(r *replica, f *mirror.Failure) {
	w := r.n.w
	if m := w.partitionOf(r.part); m.LeaderEpoch != r.view.LeaderEpoch {
		return // a deposed leader cannot record it
	}
	if !t.source.lost && (!t.source.trimmedTxns() || len(openTxns(r.log)) == 0) {
		w.fail("%s fails although its source has lost nothing: %s", r, f.Text)
	}
	w.logf("%s fails: %+v", r, *f)
	t.failure = f
	c := metadata.IngestChange{Step: metadata.IngestStepRewind, To: f.At}
	if f.FromScratch {
		c.To = 0
	}
	var again func()
	again = func() {
		if m := w.partitionOf(r.part); t.failure == f && m.Ingest.AcceptsBatches() {
			c.LeaderEpoch = m.LeaderEpoch
			w.proposeCommand(alterIngest(r.part, c))
			w.after(300*time.Millisecond, again)
		}
	}
	w.after(w.between(0, 500*time.Millisecond), again)
}

func (w *World) partitionOf(p part) *metadata.Partition {
	t, _ := w.newestImage().TopicByID(p.topic)
	return &t.Partitions[p.index]
}

// trackMirrors updates the mirror oracles from a change of the reference image.
func (w *World) trackMirrors(d metadata.Delta) {
	for _, c := range d.Topics {
		if c.After == nil || w.o.Source == nil {
			continue
		}
		for i, m := range c.After.Partitions {
			p := part{c.ID, c.Name, int32(i)}
			t := w.mirrors[p]
			switch {
			case t == nil:
				t = &mirrorOracle{source: newSource(w, p), committed: map[int64]rec{}, ingestedAt: map[position]time.Time{}}
				w.mirrors[p] = t
				w.after(0, t.source.run)
			case m.Rewind != t.rewind:
				w.rewinds++
				t.failure, t.staleKeyRisk, t.drained = nil, mirror.StaleKeyRisk{}, nil
				maps.DeleteFunc(t.committed, func(offset int64, _ rec) bool { return offset >= m.Rewind.To })
			case m.Ingest == nil && c.Before.Partitions[i].Ingest != nil && w.chance(0.5):
				w.after(0, func() { w.chaos.inject(FaultPowerLossAll) })
			}
			t.rewind = m.Rewind
		}
	}
}

// eachStored visits the records and markers of a log in [from, before).
func (r *replica) eachStored(from, before int64, do func(offset int64, x rec)) {
	from = max(from, r.log.Start())
	p, err := r.read(from, before, math.MaxInt32)
	if err == nil {
		err = eachBatch(p, func(b batch.Batch) error {
			return eachRecord(b, func(offset int64, x rec) error {
				if offset >= from && offset < before {
					do(offset, x)
				}
				return nil
			})
		})
	}
	if err != nil {
		r.n.w.fail("%s: read at %d: %v", r, from, err)
	}
}

// current reports whether a replica's records can be compared with the committed ones.
func (t *mirrorOracle) current(r *replica) bool {
	r.n.w.newestImage() // updates the rewinds
	return t.committed != nil && r.rewind == t.rewind
}

func (t *mirrorOracle) checkCommitted(r *replica, from, hw int64) {
	if !t.current(r) {
		return
	}
	r.eachStored(from, hw, func(offset int64, x rec) {
		if known, ok := t.committed[offset]; ok && known != x {
			r.n.w.fail("%s: committed offset %d holds %v, elsewhere %v", r, offset, x, known)
		}
		t.committed[offset] = x
	})
}

func (t *mirrorOracle) checkLeader(r *replica) {
	if !t.current(r) || r.log.Config().Compact {
		return
	}
	has := map[int64]rec{}
	r.eachStored(0, math.MaxInt64, func(offset int64, x rec) { has[offset] = x })
	for _, offset := range sortedKeys(t.committed) {
		if offset >= r.log.Start() && has[offset] != t.committed[offset] {
			r.n.w.fail("%s leads epoch %d without committed offset %d", r, r.view.LeaderEpoch, offset)
		}
	}
}

// checkOutcomes checks that a consumer at read_committed gets exactly those records of a replica
// that the source has committed, also below the source's log start.
func (t *mirrorOracle) checkOutcomes(r *replica) {
	if r.log.Config().Compact {
		return
	}
	got, err := r.readCommitted(r.log.Start(), false)
	t.source.must(err)
	aborted := t.source.abortedOffsets()
	r.eachStored(0, math.MaxInt64, func(offset int64, x rec) {
		if _, read := got[strconv.FormatInt(x.value, 10)]; x.kind == data && read == aborted[offset] {
			r.n.w.fail("%s gives offset %d another outcome than its source", r, offset)
		}
	})
}

// mirrorRun runs a world whose topics are mirror topics.
type mirrorRun struct{ *World }

func (w mirrorRun) runMirrors() {
	if w.o.Source.Failover {
		w.after(w.between(0, w.o.FaultPeriod-w.now), w.endMirrors)
	}
	w.run(w.o.FaultPeriod)
	w.heal()
	w.after(3*time.Second, w.runOperator)
	if !w.o.Source.Failover {
		for _, p := range w.parts {
			w.mirrors[p].source.stop()
		}
		w.awaitAll("copies that have caught up", func(p part) bool {
			t, r := w.mirrors[p], w.leaderOf(p)
			return r != nil && t.failure == nil && t.drained == r.leader &&
				r.leader.SyncedEnd(r.log.SyncedEnd()) == r.log.End()
		})
		w.endMirrors()
	}
	w.awaitAll("the end of the copies", func(p part) bool { return w.partitionOf(p).Ingest == nil })
	w.run(w.now + 50*time.Millisecond) // a power loss may follow
	w.checkMirrors(!w.o.Source.Failover)
	for id := range int64(sourceProducers) {
		if id == sourceProducers/2 && w.failure == nil {
			w.chaos.inject(FaultKillLeader)
		}
		for _, p := range w.parts {
			w.produceLocally(p, id)
		}
	}
	w.checkMirrors(false)
}

func (w mirrorRun) endMirrors() {
	for _, p := range w.parts {
		var again func()
		again = func() {
			if w.partitionOf(p).Ingest.AcceptsBatches() {
				source := metadata.LeaderEpoch(w.mirrors[p].source.epoch)
				w.proposeCommand(alterIngest(p, metadata.IngestChange{Step: metadata.IngestStepEnd, SourceEpoch: source}))
				w.after(300*time.Millisecond, again)
			}
		}
		again()
	}
}

func (w mirrorRun) awaitAll(what string, ok func(part) bool) {
	w.await(60*time.Second, what, func() bool {
		return !slices.ContainsFunc(w.parts, func(p part) bool { return !ok(p) })
	})
}

// leaderOf returns the replica that leads in the newest epoch, or nil.
func (w mirrorRun) leaderOf(p part) *replica {
	m := w.partitionOf(p)
	if n := w.nodeByID(m.Leader); n != nil {
		if r := n.replicas[p]; r != nil && r.leader != nil && r.view.LeaderEpoch == m.LeaderEpoch {
			return r
		}
	}
	return nil
}

// produceLocally writes the first batch of a local producer whose id the source has used too.
func (w mirrorRun) produceLocally(p part, id int64) {
	w.values++
	value, stored, waiting := w.values, false, (*replication.Leader)(nil)
	w.await(60*time.Second, "a stored record of a local producer", func() bool {
		r := w.leaderOf(p)
		if stored || r == nil || r.ingest != nil || waiting == r.leader {
			return stored
		}
		waiting = r.leader
		o := batch.BuilderOptions{HasProducer: true, ProducerID: id}
		r.append(build(o, []check.Write{{Value: value}}, r.log.Config().Compact), -1, func(offset int64, err error) {
			waiting = nil
			if err != nil {
				w.logf("%s refuses producer %d: %v", r, id, err)
				return
			}
			r.eachStored(offset, offset+1, func(_ int64, x rec) {
				if stored = x.value == value; stored && x.epoch <= w.mirrors[p].source.epoch {
					w.fail("%s writes in epoch %d, which its source has reached too", r, x.epoch)
				}
			})
			if !stored {
				w.fail("%s acknowledged a record of producer %d at %d, and has not stored it", r, id, offset)
			}
		})
		return false
	})
}

// checkMirrors compares the replicas with each other, or with their source.
func (w mirrorRun) checkMirrors(withSource bool) {
	w.await(60*time.Second, "replicas that have caught up", func() bool { return w.inSync() && w.caughtUp() })
	if w.failure != nil {
		w.traceStuckState()
		return
	}
	if err := w.openTransaction(); err != nil {
		w.fail("%v", err)
	}
	for _, p := range w.parts {
		t, from, keyed := w.mirrors[p], int64(0), w.topicOf(p).Compact
		var replicas []*replica
		for _, id := range w.partitionOf(p).Replicas {
			r := w.nodeByID(id).replicas[p]
			replicas, from = append(replicas, r), max(from, r.log.Start())
		}
		want, _ := replicas[0].readCommitted(from, keyed) // the loop reports an error
		if withSource {
			from, want = t.source.log.Start(), t.source.finalView()
			t.checkOutcomes(replicas[0])
		}
		first, _ := replicas[0].read(from, math.MaxInt64, math.MaxInt32)
		for _, r := range replicas {
			if got, err := r.readCommitted(from, keyed); err != nil || !maps.Equal(got, want) {
				w.fail("%s has a wrong table of %d keys from %d on, want %d: %v", r, len(got), from, len(want), err)
			}
			// After a loss, a leader may have ingested committed offsets again with other batch
			// boundaries.
			got, _ := r.read(from, math.MaxInt64, math.MaxInt32)
			if !keyed && t.committed != nil && !bytes.Equal(got, first) {
				w.fail("%s has other batches than %s", r, replicas[0])
			}
		}
	}
}
