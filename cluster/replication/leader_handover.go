package replication

import (
	"slices"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
)

// A leader acknowledges a write with acks=1 before any follower has it, so a change of leader can
// lose that write. A handover prevents this for a planned change: the leader holds new writes with
// acks=1, and the change is proposed once the successor has fetched the rest of the log.
//
// Other writes are not held. With acks=all the successor has them before they are acknowledged, and
// with acks=0 the producer would not retry them. The high watermark is not used, because it does
// not advance while the ISR is below min.insync.replicas.

const (
	// HandoverWait is how long a planned change waits for the leaders' responses.
	HandoverWait = time.Second
	// OptionalHandoverWait is how long a leader waits for its successors if the change is optional. The rest
	// of HandoverWait is for the response, without which none of its partitions changes leader.
	OptionalHandoverWait = HandoverWait * 3 / 4
	// MaxWriteHold is how long a leader holds writes if the change does not arrive, for example because
	// the proposing broker has crashed.
	MaxWriteHold = 2 * HandoverWait
)

// HoldWrites starts to hold writes with acks=1, for a leader change that requires the current
// partition epoch, and returns when the hold expires. The hold also ends with that epoch, because
// the change has then been applied or can no longer be.
func (l *Leader) HoldWrites(now time.Time) (until time.Time) {
	until = now.Add(MaxWriteHold)
	l.holds = append(slices.DeleteFunc(l.holds, now.After), until)
	return until
}

// ReleaseWriteHold ends a hold whose change will not be proposed. The holds of concurrent changes
// continue.
func (l *Leader) ReleaseWriteHold(until time.Time) {
	if i := slices.IndexFunc(l.holds, until.Equal); i >= 0 {
		l.holds = slices.Delete(l.holds, i, i+1)
	}
}

// WriteHoldRemaining returns how much longer writes with acks=1 must wait. The result expired is
// true in the first call after the last hold has reached MaxWriteHold.
func (l *Leader) WriteHoldRemaining(now time.Time) (left time.Duration, expired bool) {
	if len(l.holds) == 0 {
		return 0, false
	}
	if left = l.holds[len(l.holds)-1].Sub(now); left > 0 {
		return left, false
	}
	l.holds = nil
	return 0, true
}

// HasReplicated reports whether a follower has all records below the offset end.
func (l *Leader) HasReplicated(to metadata.BrokerID, end int64) bool {
	f := l.follower(to)
	return f != nil && f.end >= end
}
