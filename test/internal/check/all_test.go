package check

import (
	"slices"
	"testing"
)

func TestAllChecksEachProducersGuarantees(t *testing.T) {
	for name, c := range map[string]struct {
		sender Write   // of the values 1 and 2
		log    []int64 // the value at each offset; 0 leaves it out
		want   []AnomalyKind
	}{
		"all is there":           {Write{Idempotent: true}, []int64{1, 2}, nil},
		"lost with acks=1":       {Write{Acks: 1}, []int64{1}, []AnomalyKind{AnomalyLost}},
		"an unused offset":       {Write{}, []int64{1, 0, 2}, []AnomalyKind{AnomalyOffsetGap}},
		"a late start":           {Write{}, []int64{0, 1, 2}, []AnomalyKind{AnomalyOffsetGap}},
		"a marker":               {Write{Txn: 1}, []int64{1, 0, 2}, nil},
		"half a transaction":     {Write{Txn: 1}, []int64{1}, []AnomalyKind{AnomalyPartialTransaction}},
		"an idempotent retry":    {Write{Idempotent: true}, []int64{1, 1, 2}, []AnomalyKind{AnomalyDuplicate}},
		"a plain retry":          {Write{InOrder: true}, []int64{1, 2, 1, 2}, nil},
		"one request in flight":  {Write{InOrder: true}, []int64{2, 1}, []AnomalyKind{AnomalyReordered}},
		"two requests in flight": {Write{}, []int64{2, 1}, nil},
	} {
		h, w := History{Final: map[Partition][]LogEntry{}}, c.sender
		for value := int64(1); value <= 2; value++ {
			w.Seq, w.Value, w.Outcome, w.Offset = value, value, OutcomeOK, -1
			h.Writes = append(h.Writes, w)
		}
		for offset, value := range c.log {
			if value != 0 {
				h.Final[w.Partition] = append(h.Final[w.Partition], LogEntry{Offset: int64(offset), Value: value})
			}
		}
		if got := All(h); !slices.EqualFunc(got, c.want, func(a Anomaly, k AnomalyKind) bool { return a.Kind == k }) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
