// Package check finds anomalies in the histories that clients record during fault tests. It does
// not depend on brokers, so the simulator, the process tests and hand-written histories all use the
// same checkers.
//
// A Recorder collects a History. Durability, Order, Transactions, Pipeline, Deliveries and Liveness
// each check one group of guarantees in it, and All combines the first three. RetentionModel is a
// separate model of when records may be deleted.
//
// A request that timed out or lost its connection has an unknown outcome: it may take effect now,
// later or never. A checker reports an anomaly only if no possible outcome explains the history.
package check

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Outcome is what a client knows about an operation.
type Outcome string

// The outcomes. Time-outs, lost connections, NOT_ENOUGH_REPLICAS_AFTER_APPEND and REQUEST_TIMED_OUT
// are OutcomeUnknown.
const (
	OutcomeOK      Outcome = "ok"
	OutcomeFailed  Outcome = "fail" // nothing happened, and nothing will
	OutcomeUnknown Outcome = "unknown"
)

// Partition names a partition; the topic's id keeps a recreated topic apart from its predecessor.
type Partition struct {
	Topic string `json:"topic"`
	Index int32  `json:"index"`
}

func (p Partition) String() string { return fmt.Sprintf("%s-%d", p.Topic, p.Index) }

func (p Partition) compare(o Partition) int {
	return cmp.Or(cmp.Compare(p.Topic, o.Topic), cmp.Compare(p.Index, o.Index))
}

// AnomalyKind names an anomaly.
type AnomalyKind string

// The anomalies of single records.
const (
	AnomalyLost               AnomalyKind = "lost"      // acknowledged and in no log
	AnomalyMisplaced          AnomalyKind = "misplaced" // acknowledged at an offset that holds something else
	AnomalyFailedWriteVisible AnomalyKind = "undead"    // definitely rejected, but read
	AnomalyPhantom            AnomalyKind = "invented"  // read, and never sent
	AnomalyCorrupt            AnomalyKind = "damaged"   // the payload does not match its checksum
)

// The anomalies of order.
const (
	AnomalyConflictingValues AnomalyKind = "two values" // one offset, two records
	AnomalyDuplicate         AnomalyKind = "duplicate"  // a record of an idempotent producer twice
	AnomalyReordered         AnomalyKind = "reordered"  // records of an idempotent producer out of order
	AnomalyOffsetGap         AnomalyKind = "hole"       // a log skips an offset
	AnomalySkipped           AnomalyKind = "skipped"    // a session skipped a record
	AnomalyNonMonotonicRead  AnomalyKind = "backwards"  // a session received an offset at or below an earlier one
	AnomalyBoundRegressed    AnomalyKind = "went back"  // the high watermark, stable offset or log start decreased
	AnomalyDiverged          AnomalyKind = "diverged"   // replicas differ below the high watermark
)

// The anomalies of transactions, after Adya and Elle.
const (
	AnomalyAbortedRead      AnomalyKind = "G1a" // a record of an aborted transaction was read
	AnomalyIntermediateRead AnomalyKind = "G1b" // a reader saw a part of what a transaction wrote to one partition
	AnomalyCyclicFlow       AnomalyKind = "G1c" // a cycle of write-read dependencies
	// two transactions wrote in different order to two partitions; legal in Kafka's model
	AnomalyWriteCycle         AnomalyKind = "G0"
	AnomalyMixedCycle         AnomalyKind = "G1c with writes" // a cycle of reads and of the order of writes; legal like AnomalyWriteCycle
	AnomalyRealTimeViolation  AnomalyKind = "overtaken"       // records precede those of a transaction that had ended earlier; never legal
	AnomalyPartialTransaction AnomalyKind = "torn"            // only a part of a transaction is in the final logs
	AnomalyOpenTransaction    AnomalyKind = "open"            // still undecided after the workload has ended
)

// The anomalies of pipelines and of progress.
const (
	AnomalyNotProcessed   AnomalyKind = "not processed"
	AnomalyProcessedTwice AnomalyKind = "processed twice"
	AnomalyOffsetsDiffer  AnomalyKind = "offsets differ"
	AnomalyStuck          AnomalyKind = "stuck"
)

// The anomalies of readers and of retention.
const (
	AnomalyMissed      AnomalyKind = "missed"   // a reader that keeps up did not receive a record
	AnomalyReplayed    AnomalyKind = "replayed" // a reader that starts at the end received an older record
	AnomalyOverdue     AnomalyKind = "overdue"  // a record is still there long after it has expired
	AnomalyResurrected AnomalyKind = "returned" // a deleted record, or the value of a deleted key, is there again
)

// Anomaly is one violated guarantee.
type Anomaly struct {
	Kind      AnomalyKind
	Partition Partition
	Text      string
	// Age is the time from a lost record's acknowledgement to the end of the history.
	Age time.Duration
}

func (a Anomaly) String() string { return fmt.Sprintf("%s %s: %s", a.Kind, a.Partition, a.Text) }

// report collects anomalies.
type report []Anomaly

func (r *report) add(k AnomalyKind, p Partition, format string, args ...any) {
	*r = append(*r, Anomaly{Kind: k, Partition: p, Text: fmt.Sprintf(format, args...)})
}

// AnomaliesOfKind selects the anomalies of some kinds.
func AnomaliesOfKind(as []Anomaly, kinds ...AnomalyKind) []Anomaly {
	return slices.DeleteFunc(slices.Clone(as), func(a Anomaly) bool { return !slices.Contains(kinds, a.Kind) })
}
