package health

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// A transaction hangs when it is open in a partition and no coordinator will send its marker. It
// blocks read_committed consumers indefinitely. The marker may have been lost after the commit was
// acknowledged to the producer, so aborting is not always correct: the advice depends on what the
// coordinator knows.

// IsHangingTxn reports whether no coordinator will end an open transaction. The caller must read
// the partition, then the coordinator, then the partition again, to rule out that t has just begun
// or ended.
func IsHangingTxn(t kctlmsg.OpenTxn) bool {
	c := t.Coordinator
	if c == nil || !c.Includes {
		return true
	}
	// The transaction hangs if a later transaction of the producer has added the partition. A
	// higher epoch alone does not show that: the coordinator also raises the epoch when it decides,
	// before it writes the markers.
	return c.State == metadata.TxnOngoing.String() && c.Epoch > t.Epoch
}

// WithCoordinatorState returns the open transactions, each with its producer's state from the
// metadata. It omits transactions in deleted topics, and in mirror topics, where the source cluster
// ends them. It searches the transactional ids with an unfinished transaction first, and all ids
// only for the producers that it has not found there.
func WithCoordinatorState(im *metadata.Image, open []kctlmsg.OpenTxn) (out []kctlmsg.OpenTxn) {
	known := map[int64]*metadata.Txn{}
	for _, t := range open {
		known[t.ProducerID] = nil
	}
	missing := len(known)
	for _, ids := range []iter.Seq[*metadata.Txn]{im.ActiveTxns(), im.Txns()} {
		for id := range ids {
			if missing == 0 {
				break
			}
			if have, wanted := known[id.ProducerID]; wanted && have == nil {
				known[id.ProducerID], missing = id, missing-1
			}
		}
	}
	for _, t := range open {
		topic, ok := im.Topic(t.Topic)
		if !ok || int(t.Partition) < len(topic.Partitions) && topic.Partitions[t.Partition].Ingest.SourceOwnsLog() {
			continue
		}
		t.Coordinator = nil
		if id := known[t.ProducerID]; id != nil {
			includes := id.HasPartition(metadata.TxnPartition{Topic: topic.ID, Partition: t.Partition})
			t.Coordinator = &kctlmsg.CoordinatorTxnState{
				State: id.State.String(), Epoch: id.Epoch, Includes: includes, Version: id.Version,
			}
		}
		out = append(out, t)
	}
	return out
}

// TxnOutcome is what the coordinator knows about whether a hanging transaction was committed or
// aborted.
type TxnOutcome string

// The outcomes. The coordinator remembers only a producer's last transaction. That is certainly the
// hanging one only if each transaction has an epoch of its own.
const (
	TxnCommitted         TxnOutcome = "committed"
	TxnAborted           TxnOutcome = "aborted"
	TxnProbablyCommitted TxnOutcome = "probably committed"
	TxnProbablyAborted   TxnOutcome = "probably aborted"
	TxnOutcomeUnknown    TxnOutcome = "unknown"
)

// TxnOutcomeOf is the outcome of a hanging transaction.
func TxnOutcomeOf(t kctlmsg.OpenTxn) TxnOutcome {
	c := t.Coordinator
	if c == nil {
		return TxnOutcomeUnknown
	}
	commit, abort := c.State == metadata.TxnCompleteCommit.String(), c.State == metadata.TxnCompleteAbort.String()
	same, next := c.Epoch == t.Epoch, int(c.Epoch) == int(t.Epoch)+1
	switch {
	case commit && next && c.Version == 2:
		return TxnCommitted
	case abort && next && c.Version == 2:
		return TxnAborted
	case commit && (same || next && c.Version < 0):
		return TxnProbablyCommitted
	case abort && (same || next): // a timeout raises the epoch under every protocol
		return TxnProbablyAborted
	}
	return TxnOutcomeUnknown
}

// ExplainHangingTxn describes what the coordinator knows about a hanging transaction, and how to
// end it.
func ExplainHangingTxn(t kctlmsg.OpenTxn) (knows, fix string) {
	where := fmt.Sprintf("--topic %s --partition %d --start-offset %d --yes",
		humanize.ShellQuote(t.Topic), t.Partition, t.Start)
	commit, abort := "`kctl txn commit "+where+"`", "`kctl txn abort "+where+"`"
	const unless = "if the hanging transaction was the producer's last one, run "
	switch TxnOutcomeOf(t) {
	case TxnCommitted:
		return "the coordinator committed the transaction, but the commit marker is missing", commit
	case TxnAborted:
		return "the coordinator aborted the transaction, but the abort marker is missing", abort
	case TxnProbablyCommitted:
		return "the producer's last transaction, which is probably this one, was committed", unless + commit
	case TxnProbablyAborted:
		return "the producer's last transaction, which is probably this one, was aborted", unless + abort
	}
	knows = "no transaction coordinator has a record of the producer"
	if c := t.Coordinator; c != nil {
		knows = fmt.Sprintf("the coordinator no longer knows whether this transaction was committed or aborted; "+
			"the producer's current state is %s, at epoch %d", c.State, c.Epoch)
	}
	return knows, "check the producer's application log, or the other partitions that the transaction wrote to, to " +
		"see whether the transaction was committed. If it was, run " + commit + ". If it was not, run " + abort
}

// StillHangingTxns returns the transactions that both of two successive searches have found.
func StillHangingTxns(first, second []kctlmsg.OpenTxn) []kctlmsg.OpenTxn {
	seen := map[kctlmsg.OpenTxn]bool{}
	for _, t := range first {
		t.Coordinator = nil
		seen[t] = true
	}
	return slices.DeleteFunc(slices.Clone(second), func(t kctlmsg.OpenTxn) bool {
		t.Coordinator = nil
		return !seen[t]
	})
}

// hangingRecheckDelay delays the second snapshot, which leaves time for the markers that a
// coordinator writes again after startup.
func hangingRecheckDelay(s *Snapshot) time.Duration { return recheckIf(len(s.Hanging) > 0) }

func hangingTxns(s *Snapshot) (out []Finding) {
	found := s.Hanging
	if s.Recheck != nil && !slices.ContainsFunc(s.Recheck.Gaps, func(g MissingInput) bool { return g.What == InputHangingTxns }) {
		found = StillHangingTxns(found, s.Recheck.Hanging)
	}
	for _, t := range found {
		knows, fix := ExplainHangingTxn(t)
		out = append(out, Finding{
			Severity: Critical, Subject: fmt.Sprintf("%s-%d", t.Topic, t.Partition), Topic: t.Topic, Fix: fix,
			Evidence: fmt.Sprintf("a transaction of producer %d (epoch %d) is hanging at offset %d and blocks "+
				"read_committed consumers: %s", t.ProducerID, t.Epoch, t.Start, knows),
		})
	}
	return out
}
