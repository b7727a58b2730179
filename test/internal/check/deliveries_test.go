package check

import (
	"fmt"
	"testing"
	"time"
)

func wantKinds(t *testing.T, name string, found []Anomaly, want string) {
	t.Helper()
	var got []AnomalyKind
	for _, a := range found {
		got = append(got, a.Kind)
	}
	if fmt.Sprint(got) != "["+want+"]" {
		t.Errorf("%s: got %v, want [%s]", name, found, want)
	}
}

func TestDeliveriesDetectsMissedLateAndReplayedRecords(t *testing.T) {
	p := Partition{Topic: "t"}
	writes := []Write{
		{Value: 1, Partition: p, Invoke: 10, Complete: 11, Outcome: OutcomeOK},
		{Value: 2, Partition: p, Invoke: 20, Complete: 21, Outcome: OutcomeOK, Txn: 1},
		{Value: 3, Partition: p, Invoke: 20, Complete: 21, Outcome: OutcomeOK, Txn: 2},
		{Value: 4, Partition: p, Invoke: 20, Complete: 21, Outcome: OutcomeUnknown},
		{Value: 5, Partition: Partition{Topic: "other"}, Invoke: 20, Complete: 21, Outcome: OutcomeOK},
	}
	for _, c := range []struct {
		name   string
		reader ConsumerSpec
		given  []int64 // to process 0, at 30, 31 and so on
		want   string
	}{
		{"all", ConsumerSpec{}, []int64{1, 2}, ""},
		{"a plain record is missing", ConsumerSpec{}, []int64{2}, "missed"},
		{"a committed record is missing", ConsumerSpec{}, []int64{1}, "missed"},
		{"another reader got them", ConsumerSpec{Process: 1}, []int64{1, 2}, "missed missed"},
		{"it came later", ConsumerSpec{StartedAtEnd: 12, From: 15}, []int64{2}, ""},
		{"it left earlier", ConsumerSpec{To: 15}, []int64{1}, ""},
		{"an older record", ConsumerSpec{StartedAtEnd: 12, From: 15}, []int64{1, 2}, "replayed"},
		{"late", ConsumerSpec{MaxDelay: 18}, []int64{1, 2}, "stuck"},
		{"only a repeat is late", ConsumerSpec{MaxDelay: 19}, []int64{1, 2, 1}, ""},
	} {
		h := History{Writes: writes, Txns: []Txn{{ID: 1, Commit: true, Outcome: OutcomeOK}, {ID: 2, Outcome: OutcomeOK}}}
		for i, value := range c.given {
			h.Reads = append(h.Reads, Read{Partition: p, Value: value, Complete: time.Duration(30 + i)})
		}
		c.reader.Topic = p.Topic
		wantKinds(t, c.name, Deliveries(h, c.reader), c.want)
	}
}
