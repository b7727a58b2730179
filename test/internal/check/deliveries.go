package check

import "time"

// ConsumerSpec describes a consumer application that keeps up with a topic. All its instances
// appear as one process in the history.
type ConsumerSpec struct {
	Name    string
	Process int
	Topic   string
	// The reader must receive the records that were sent at or after From, and acknowledged before
	// To. 0 means no limit.
	From, To time.Duration
	// StartedAtEnd, unless 0, is when the reader started at the end of the topic. It must receive
	// no older record.
	StartedAtEnd time.Duration
	// MaxDelay, unless 0, is the longest time from a record's acknowledgement to its first delivery.
	MaxDelay time.Duration
}

// Deliveries checks that each reader received the records that it should have. It does not need
// History.Final, so it also suits topics that delete records.
func Deliveries(h History, readers ...ConsumerSpec) []Anomaly {
	type delivery struct {
		process int
		value   int64
	}
	first := map[delivery]time.Duration{}
	for _, x := range h.Reads {
		d := delivery{x.Process, x.Value}
		if at, again := first[d]; !again || x.Complete < at {
			first[d] = x.Complete
		}
	}
	var r report
	txns := h.txnsByID()
	for _, c := range readers {
		for _, w := range h.Writes {
			uncommitted := w.Txn != 0 && (txns[w.Txn] == nil || !txns[w.Txn].committed())
			if w.Partition.Topic != c.Topic || w.Outcome != OutcomeOK || uncommitted {
				continue
			}
			at, given := first[delivery{c.Process, w.Value}]
			switch {
			case given && w.Complete < c.StartedAtEnd:
				r.add(AnomalyReplayed, w.Partition, "%s began at %s, and got offset %d of %s", c.Name, c.StartedAtEnd, w.Offset, w.Complete)
			case w.Invoke < c.From, c.To > 0 && w.Complete >= c.To:
			case !given:
				r.add(AnomalyMissed, w.Partition, "%s never got offset %d of %s", c.Name, w.Offset, w.Complete)
			case c.MaxDelay > 0 && at-w.Complete > c.MaxDelay:
				r.add(AnomalyStuck, w.Partition, "%s got offset %d of %s only at %s", c.Name, w.Offset, w.Complete, at)
			}
		}
	}
	return r
}
