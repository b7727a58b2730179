package cluster

import "testing"

// Any broker may advance the counter, so the rule for old blocks depends on the image alone.
func TestSkippedProducerIDsAreNotAssigned(t *testing.T) {
	r := registered(t, "", Options{})
	for range producerIDsLow + 1 { // the next block is loaded too
		if _, err := r.NextProducerID(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	const next = 2*ProducerIDGap + 1
	if err := SkipProducerIDs(t.Context(), r.Member, next); err != nil {
		t.Fatal(err)
	}
	if id, err := r.NextProducerID(t.Context()); err != nil || id < next || id > next+ProducerIDGap/100 {
		t.Errorf("id %d, %v", id, err)
	}
}

// An import that was killed has advanced the counter part of the way, and the restarted broker
// allocates a block from there.
func TestResumedProducerIDSkipDiscardsCurrentBlock(t *testing.T) {
	r := registered(t, "", Options{})
	for _, next := range []int64{ProducerIDGap / 2, ProducerIDGap} {
		if err := SkipProducerIDs(t.Context(), r.Member, next); err != nil {
			t.Fatal(err)
		}
		if id, err := r.NextProducerID(t.Context()); err != nil || id < next {
			t.Errorf("after skipping to %d: id %d, %v", next, id, err)
		}
	}
}
