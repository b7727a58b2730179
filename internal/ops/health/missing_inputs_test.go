package health

import (
	"fmt"
	"slices"
	"testing"
)

func TestSelectedCheckDoesNotPassIfBrokersDoNotRespond(t *testing.T) {
	dead := func(s *Snapshot) { delete(s.Nodes, 2) }
	for _, c := range []struct {
		only  []string
		cause fault
		want  string
	}{
		{[]string{"dir-full"}, dead, "[broker 2]"},
		{[]string{"log-damaged"}, func(s *Snapshot) { s.LogErrors = map[int32]string{3: "why"} }, "[logs of broker 3]"},
		{[]string{"group-trouble"}, func(s *Snapshot) { s.Controller = -1 }, "[the present state of the cluster]"},
		{[]string{"dir-full", brokerDownID}, dead, "[]"},
		{[]string{"leaderless", "election-waits"}, dead, "[]"},
		{[]string{"dir-full", "log-damaged", "group-trouble"}, func(*Snapshot) {}, "[]"},
	} {
		s := healthySnapshot()
		c.cause(s)
		var got []string
		chosen := slices.DeleteFunc(Checks(), func(k Check) bool { return !slices.Contains(c.only, k.ID) })
		for _, g := range s.MissingInputsFor(chosen) {
			got = append(got, g.What)
		}
		if fmt.Sprint(got) != c.want {
			t.Errorf("%v: gaps %q, want %s", c.only, got, c.want)
		}
	}
}

func TestQuorumLossIsListedFirstAndExplainsDataGaps(t *testing.T) {
	s := healthySnapshot()
	s.Controller, s.Gaps = -1, []MissingInput{{What: "running moves"}}
	delete(s.Nodes, 2)
	delete(s.Nodes, 3)
	found := RunChecks(s, Checks())
	if first := found[0]; first.ID != noControllerID || first.IsListedUnderCause() || first.Cause != "brokers 2 and 3" {
		t.Errorf("first: %+v", first)
	}
	if last := found[len(found)-1]; last.ID != FindingIDNotChecked || !last.IsListedUnderCause() || CountRootCauses(found) != 2 {
		t.Errorf("%+v", found)
	}
}
