package txn

import (
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// TimeoutTracker finds the transactions that have timed out. It measures monotonic time since this
// coordinator first saw a transaction. So a jump of the wall clock aborts nothing, and a new
// coordinator restarts all timeouts.
//
// The zero value is ready to use. It is not safe for concurrent use.
type TimeoutTracker struct{ seen map[string]openTxnTimer }

type openTxnTimer struct {
	revision uint64
	since    time.Duration
}

// Observe starts the timeout of each open transaction that it has not seen before.
func (c *TimeoutTracker) Observe(im *metadata.Image, mono time.Duration) {
	next := make(map[string]openTxnTimer, len(c.seen))
	for t := range im.ActiveTxns() {
		if t.State != metadata.TxnOngoing {
			continue
		}
		o, ok := c.seen[t.ID]
		if !ok || o.revision != t.Revision {
			o = openTxnTimer{revision: t.Revision, since: mono}
		}
		next[t.ID] = o
	}
	c.seen = next
}

// AbortCommands returns the commands that abort timed-out transactions. The producer's next call
// fails, and it may then get a new epoch by presenting its old one.
func (c *TimeoutTracker) AbortCommands(im *metadata.Image, mono time.Duration, nowMillis int64, r StateMachine) []metadata.Command {
	c.Observe(im, mono)
	var out []metadata.Command
	for t := range im.ActiveTxns() {
		if o, ok := c.seen[t.ID]; ok && o.revision == t.Revision && mono-o.since >= r.timeout(t) {
			out = append(out, AbortCommand(t, nowMillis))
		}
	}
	return out
}

func (r StateMachine) timeout(t *metadata.Txn) time.Duration {
	d := time.Duration(t.TimeoutMillis) * time.Millisecond
	if r.MaxTimeout > 0 {
		d = min(d, r.MaxTimeout)
	}
	return d
}

// unsyncedOutcomeGrace delays the expiration of a transactional id while the metadata still has
// unsynced outcomes of its transactions (see UnsyncedOutcomeReleaser), because they would be
// removed with the id. The delay is limited, because a leader never releases an outcome that was
// missing from its own metadata snapshot.
const unsyncedOutcomeGrace = 7 * 24 * time.Hour

// ExpireIDCommands returns up to limit commands that remove the transactional ids which have been
// unused for longer than Expiry. cutoff(d) returns the time since which the cluster has been
// running for d, not counting downtime.
func (r StateMachine) ExpireIDCommands(im *metadata.Image, cutoff func(time.Duration) time.Time, limit int) (out []metadata.Command) {
	if r.Expiry <= 0 {
		return nil
	}
	oldest, oldestUnsynced := cutoff(r.Expiry).UnixMilli(), cutoff(r.Expiry+unsyncedOutcomeGrace).UnixMilli()
	unsynced := metadata.UnsyncedTxnsOf(im)
	for t := range im.Txns() {
		if len(out) == limit {
			break
		}
		if t.State != metadata.TxnOngoing && !t.State.Prepared() && t.UpdatedMillis < oldest &&
			(!unsynced.Has(t.ID) || t.UpdatedMillis < oldestUnsynced) {
			out = append(out, metadata.DeleteTxn{ID: t.ID, Revision: t.Revision})
		}
	}
	return out
}
