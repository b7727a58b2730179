package check

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// DurabilityOptions define which acknowledged records must survive.
type DurabilityOptions struct {
	// MayLose reports whether an acknowledged record may be missing, for example because it was
	// sent with acks=0 or acks=1, or shortly before a power loss. If MayLose is nil, only records
	// with acks=all must survive. Records of a transaction that was not committed may always be
	// missing.
	MayLose func(w Write) bool
}

// Durability compares the writes with the logs: acknowledged records are at their offsets, and
// rejected or unsent records are absent. It requires History.Final.
func Durability(h History, o DurabilityOptions) []Anomaly {
	mayLose := o.MayLose
	if mayLose == nil {
		mayLose = func(w Write) bool { return w.Acks != -1 }
	}
	var r report
	txns := h.txnsByID()
	sent := make(map[int64]*Write, len(h.Writes))
	for i := range h.Writes {
		sent[h.Writes[i].Value] = &h.Writes[i]
	}
	at := map[recordLocation]int64{}
	present := map[int64]bool{}
	for _, p := range partitionsOf(h.Final) {
		for _, e := range h.Final[p] {
			at[recordLocation{p, e.Offset}] = e.Value
			present[e.Value] = true
			r.checkSource(sent, p, e)
		}
	}
	for _, w := range h.Writes {
		if w.Outcome == OutcomeOK {
			undecided := w.Txn != 0 && (txns[w.Txn] == nil || !txns[w.Txn].committed())
			r.checkAcked(w, lookup{at, present}, undecided && !present[w.Value] || mayLose(w), h.End)
		}
	}
	for _, x := range h.Reads {
		if x.Corrupt {
			r.add(AnomalyCorrupt, x.Partition, "offset %d, read by %d", x.Offset, x.Process)
			continue
		}
		if !present[x.Value] {
			r.checkSource(sent, x.Partition, LogEntry{Offset: x.Offset, Value: x.Value})
		}
	}
	return r
}

type recordLocation struct {
	partition Partition
	offset    int64
}

type lookup struct {
	at      map[recordLocation]int64
	present map[int64]bool
}

// checkSource checks that a record in a log was sent to that partition, and was not rejected.
func (r *report) checkSource(sent map[int64]*Write, p Partition, e LogEntry) {
	switch w := sent[e.Value]; {
	case w == nil:
		r.add(AnomalyPhantom, p, "value %d at %d was never sent", e.Value, e.Offset)
	case w.Partition != p:
		r.add(AnomalyPhantom, p, "value %d at %d was sent to %s", e.Value, e.Offset, w.Partition)
	case w.Outcome == OutcomeFailed:
		r.add(AnomalyFailedWriteVisible, p, "value %d of producer %d is at %d although it was refused", e.Value, w.Process, e.Offset)
	}
}

func (r *report) checkAcked(w Write, l lookup, excused bool, end time.Duration) {
	if excused {
		return
	}
	other, occupied := l.at[recordLocation{w.Partition, w.Offset}]
	switch {
	case !l.present[w.Value]:
		text := fmt.Sprintf("value %d of producer %d, acknowledged at %d after %s", w.Value, w.Process, w.Offset, w.Complete)
		*r = append(*r, Anomaly{Kind: AnomalyLost, Partition: w.Partition, Text: text, Age: end - w.Complete})
	case w.Offset >= 0 && (!occupied || other != w.Value):
		r.add(AnomalyMisplaced, w.Partition, "value %d was acknowledged at %d, which holds %d", w.Value, w.Offset, other)
	}
}

func partitionsOf[V any](m map[Partition]V) []Partition {
	return slices.SortedFunc(maps.Keys(m), Partition.compare)
}
