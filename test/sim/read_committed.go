package sim

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/karstlog/karst/cluster/replication"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// Only accountForLoss decides what a fault may lose: with karst.durability=cache, the tail of a
// partition that min.insync.replicas machines had not synced when they lost power. That tail may
// hold records of a committed transaction, which is then incomplete. No other loss is allowed.
//
// Every remaining record has the outcome of its own transaction, even if the marker was in the lost
// tail, and no transaction stays open. Worlds with an object store have one exception:
// partitionOracle.undecided.

// keyValueView is the last value of each key, as a read_committed consumer sees a partition. In a
// topic without compaction, every record has its own key.
type keyValueView map[string]int64

func (t keyValueView) put(value int64, keyed bool) {
	key, tombstone := keyOf(value)
	switch {
	case !keyed:
		t[strconv.FormatInt(value, 10)] = value
	case tombstone:
		delete(t, key)
	default:
		t[key] = value
	}
}

// checkMarker checks that the newest committed record, if it is a marker, gives each record that it
// ends the outcome of that record's transaction.
func (w *World) checkMarker(p part, t *partitionOracle) {
	at := len(t.recs) - 1
	m := t.recs[at]
	if m.kind != commitMarker && m.kind != abortMarker || t.undecided {
		return
	}
	w.newestImage() // updates the transaction outcomes
	for i, x := range slices.Backward(t.recs[:at]) {
		if x.kind == removed || x.kind != data && x.producer == m.producer {
			return
		}
		if in := w.transactions[x.value]; in != nil && in.producer.ID == m.producer && in.committed != (m.kind == commitMarker) {
			w.fail("%s-%d: the marker at %d changes the outcome of offset %d, of %s", p.name, p.index, at, i, in)
			return
		}
	}
}

// endsOpen reports whether a transaction is open after these records.
func endsOpen(w *World, recs []rec) bool {
	open := map[int64]bool{}
	for _, x := range recs {
		if in := w.transactions[x.value]; in != nil {
			open[in.producer.ID] = true
		} else if x.kind != data {
			delete(open, x.producer)
		}
	}
	return len(open) > 0
}

// openTransaction returns an error if a replica's last stable offset is below its log end.
func (w *World) openTransaction() error {
	for _, n := range w.nodes {
		for _, r := range n.sortedReplicas() {
			stable, end := r.log.StableOffset(), r.log.End()
			if stable < end && w.exists(r.part) && !w.oracleOf(r.part).undecided {
				x, _ := r.at(stable)
				return fmt.Errorf("%s is stable up to %d of %d: %v stays open", r, stable, end, w.transactions[x.value])
			}
		}
	}
	return nil
}

// rebuildCount counts how often a replica was rebuilt from the same leader while it was not fenced.
type rebuildCount struct {
	from  *replication.Leader
	by    uuid.UUID // incarnation
	times int
}

// checkRebuild fails if a follower is rebuilt repeatedly. Its leader must keep the tombstones and
// markers until the follower has caught up.
func (w *World) checkRebuild(r *replica) {
	source := w.nodeByID(r.view.Leader).replicas[r.part]
	if source == nil || !slices.Contains(source.view.Peers, replication.Peer{Member: r.n.self(), MayJoinISR: true}) {
		return
	}
	c := &w.oracleOf(r.part).rebuildCount
	if c.from != source.leader || c.by != r.n.incarnation {
		*c = rebuildCount{from: source.leader, by: r.n.incarnation}
	}
	if c.times++; c.times > 2 {
		w.fail("%s was copied again %d times from the same leader", r, c.times)
	}
}

// checkKeyValueViews reads the replicas of a partition from their disks. Each must have the view
// that follows from the committed records and the transaction outcomes in the metadata log.
func (w *World) checkKeyValueViews(p part, replicas []*replica) {
	if w.oracleOf(p).undecided {
		return
	}
	start, keyed := int64(0), w.topicOf(p).Compact
	for _, r := range replicas {
		start = max(start, r.log.Start())
	}
	want, committed := keyValueView{}, w.oracleOf(p).recs
	for _, x := range committed[min(start, int64(len(committed))):] {
		if in := w.transactions[x.value]; x.kind == data && (in == nil || in.committed) {
			want.put(x.value, keyed)
		}
	}
	for _, r := range replicas {
		got, err := r.readCommitted(start, keyed)
		if err != nil {
			w.fail("%s: read at read_committed: %v", r, err)
		}
		if err := got.differs(w, p, want); err != nil {
			w.fail("%s: %v", r, err)
		}
	}
}

// differs returns an error for the first key whose value is not the expected one.
func (t keyValueView) differs(w *World, p part, want keyValueView) error {
	if maps.Equal(t, want) {
		return nil
	}
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(t)), slices.Sorted(maps.Keys(want))) {
		if t[key] != want[key] {
			return fmt.Errorf("key %s has %s, and should have %s",
				key, w.describeValue(p, t[key]), w.describeValue(p, want[key]))
		}
	}
	return nil
}

func (w *World) describeValue(p part, value int64) string {
	if value == 0 {
		return "no value"
	}
	at := slices.IndexFunc(w.oracleOf(p).recs, func(x rec) bool { return x.value == value })
	return fmt.Sprintf("value %d (committed offset %d, %v)", value, at, w.transactions[value])
}

// readCommitted reads up to the stable offset, from the store and then from the disk.
func (r *replica) readCommitted(from int64, keyed bool) (keyValueView, error) {
	stable, local := r.log.StableOffset(), max(from, r.log.LocalStart())
	aborted, abortedErr := r.log.AbortedTxns(from, stable)
	p, err := r.read(local, stable, math.MaxInt32)
	if err = errors.Join(err, abortedErr); err == nil && from < local {
		older, olderAborted, archiveErr := r.n.w.store.archivedPart(r, from, local)
		p, aborted, err = append(older, p...), append(olderAborted, aborted...), archiveErr
	}
	if err != nil {
		return nil, err
	}
	return keyValueViewOf(p, aborted, from, keyed)
}

// keyValueViewOf reads as Kafka's consumer does: it skips a producer's batches from the first
// offset of an aborted transaction to its next abort marker.
func keyValueViewOf(p []byte, aborted []files.AbortedTxn, from int64, keyed bool) (keyValueView, error) {
	got, skipping := keyValueView{}, map[int64]bool{}
	return got, eachBatch(p, func(b batch.Batch) error {
		aborted = slices.DeleteFunc(aborted, func(a files.AbortedTxn) bool {
			began := a.First <= b.LastOffset()
			skipping[a.ProducerID] = skipping[a.ProducerID] || began
			return began
		})
		if m, ok := producer.ParseMarker(b); ok && !m.Commit {
			delete(skipping, m.ProducerID)
		}
		if b.Control() || b.Transactional() && skipping[b.ProducerID()] {
			return nil
		}
		return eachRecord(b, func(offset int64, x rec) error {
			if offset >= from {
				got.put(x.value, keyed)
			}
			return nil
		})
	})
}
