package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/karstlog/karst/protocol/kctlmsg"
)

func TestAbsentFindingIsResolvedOnlyIfItWasChecked(t *testing.T) {
	dead := func(s *Snapshot) { delete(s.Nodes, 2); s.Brokers[1].State = "fenced" }
	noMirrors := func(s *Snapshot) { s.Gaps = []MissingInput{{What: "mirrors", Of: SnapshotMirrors}} }
	noQuorum := func(s *Snapshot) { s.Controller = -1 }
	for _, c := range []struct {
		id, subject string
		cause       fault
		want        bool
	}{
		{"dir-full", "broker 2 /d", dead, false},
		{"dir-full", "broker 3 /d", dead, true},
		{"dir-full", "broker 22 /d", dead, true},
		{"two-replicas", "t", dead, false},
		{"group-trouble", "group g", dead, true},
		{"hanging-transaction", "t-0", func(s *Snapshot) { delete(s.Nodes, 2) }, false},
		{"log-damaged", "t-0 on broker 3", func(s *Snapshot) { s.LogErrors = map[int32]string{3: "why"} }, false},
		{"mirror-behind", "mirror m", noMirrors, false},
		{"low-min-isr", "t", noMirrors, true},
		{"mirror-stalled", "mirror m", func(s *Snapshot) { s.Recheck = healthySnapshot(); noMirrors(s.Recheck) }, false},
		{"group-trouble", "group g", func(s *Snapshot) { s.Gathered &^= SnapshotGroups }, false},
		{"under-min-isr", "t", func(s *Snapshot) { s.Topics[0].Partitions[0].Leader = -1 }, false},
		{"under-min-isr", "t", noQuorum, false},
		{brokerDownID, "broker 2", noQuorum, true},
	} {
		s, f := healthySnapshot(), Finding{ID: c.id, Subject: c.subject, Topic: "t"}
		if !RunAllChecks(s).WasChecked(f) {
			t.Errorf("%s is not checked in a sound cluster", c.id)
		}
		c.cause(s)
		if got := RunAllChecks(s).WasChecked(f); got != c.want {
			t.Errorf("%s of %s: checked is %v", c.id, c.subject, got)
		}
	}
}

func TestMissingSnapshotPartIsReportedAsNotChecked(t *testing.T) {
	for i, name := range partNames {
		s, part := healthySnapshot(), SnapshotParts(1<<i)
		s.Gathered &^= part
		found := RunChecks(s, Checks())
		if len(found) != 1 || found[0].ID != FindingIDNotChecked || found[0].Severity != Warning || found[0].Subject != name {
			t.Errorf("without %s: %+v", name, found)
		}
		others := slices.DeleteFunc(Checks(), func(c Check) bool { return c.Needs&part != 0 })
		if found := RunChecks(s, others); len(found) > 0 {
			t.Errorf("without %s and its checks: %+v", name, found)
		}
	}
	if 1<<len(partNames)-1 != AllSnapshotParts {
		t.Error("a part has no name")
	}
}

func TestIncidentKeyIgnoresPartitionCounts(t *testing.T) {
	key := func(subject string) string { return Finding{ID: leaderlessID, Subject: subject}.IncidentKey() }
	if first := key("t (1 of 6 partitions)"); first != key("t (2 of 8 partitions)") || first == key("u") {
		t.Errorf("%q", first)
	}
}

func TestQuickCheckOnlyAddsFindingsToResult(t *testing.T) {
	s := healthySnapshot()
	s.Topics[0].Partitions[0].Leader, s.Partitions.Leaderless = -1, 1
	delete(s.Nodes, 2)
	r := RunAllChecks(s)
	for _, c := range []Cluster{s.Cluster, healthySnapshot().Cluster} {
		if got := r.MergeQuickCheckFindings(QuickCheck(c, s.Taken)); outline(got) != outline(r.Findings) {
			t.Errorf("%s, want %s", outline(got), outline(r.Findings))
		}
	}
	delete(s.Nodes, 3)
	got := r.MergeQuickCheckFindings(QuickCheck(s.Cluster, s.Taken))
	if len(got) != len(r.Findings)+1 || !got[1].IsAboutBroker(3) {
		t.Errorf("%+v", got)
	}
}

func TestQuickCheckDoesNotAssumeASpareBroker(t *testing.T) {
	s := healthySnapshot()
	delete(s.Nodes, 3)
	s.Brokers[2].State = "fenced"
	if fix := QuickCheck(s.Cluster, s.Taken)[0].Fix; !strings.Contains(fix, "add a broker") {
		t.Error(fix)
	}
}

func TestBrokerWithBlockedClusterPortIsReportedAsImpairedNotDown(t *testing.T) {
	s := healthySnapshot()
	closedPort(s)
	n := s.Nodes[3]
	n.LapsedLeaders = 27
	s.Nodes[3] = n
	if f := UnhealthyFindings(s.Cluster)[1]; !strings.Contains(f.Evidence, "leadership of 27 of them has moved") {
		t.Errorf("%+v", f)
	}
	delete(s.Nodes, 3)
	s.Relayed = true
	if got := outline(RunChecks(s, Checks())); got != "broker-impaired< not-checked<broker 3" {
		t.Error(got)
	}
}

func TestSortKeepsClientErrorsBelowTheirCause(t *testing.T) {
	found := []Finding{
		{ID: "dir-full", Severity: Critical},
		{ID: "clients-refused", Severity: Warning, Cause: "dir-full"},
		{ID: "log-damaged", Severity: Critical},
	}
	SortFindings(found)
	if found[1].Cause != found[0].ID {
		t.Error(outline(found))
	}
}

func TestFindingsAboutRecoveredBrokerAreDropped(t *testing.T) {
	r := Result{Findings: []Finding{
		{ID: brokerDownID, Subject: "broker 2", brokers: []int32{2}},
		{ID: leaderlessID, Subject: "orders", brokers: []int32{2}},
		{ID: brokerDownID, Subject: "broker 3", brokers: []int32{3}},
		{ID: dirFullID, Subject: "broker 2"},
	}}
	later := Cluster{
		Brokers: []kctlmsg.Broker{{ID: 2, State: "alive"}, {ID: 3, State: "fenced"}}, Nodes: map[int32]kctlmsg.Node{2: {}},
	}
	if got := r.WithoutRecoveredBrokers(later); len(got) != 2 || got[0].Subject != "broker 3" || got[1].ID != dirFullID {
		t.Errorf("%+v", got)
	}
}
