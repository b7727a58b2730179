package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/util/taskhealth"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func crashed(secondsAgo ...int64) fault {
	return onBroker2(func(n *kctlmsg.Node) {
		for _, s := range secondsAgo {
			n.CrashesAgoMs = append(n.CrashesAgoMs, 1000*s)
		}
	})
}

func alertsAfter(faults ...fault) []Finding {
	s := healthySnapshot()
	for _, cause := range faults {
		cause(s)
	}
	return slices.DeleteFunc(RunChecks(s, Checks()), func(f Finding) bool { return !f.NeedsAttention() })
}

func TestCrashLoopIsReportedWhileItContinues(t *testing.T) {
	for want, cases := range [][]fault{{crashed(40, 20), crashed(700, 680, 660)}, {crashed(2500, 1600, 700)}} {
		for _, cause := range cases {
			if found := alertsAfter(cause); len(found) != want {
				t.Errorf("want %d findings: %+v", want, found)
			}
		}
	}
}

func TestFullDiskIsRootCauseOfItsEffects(t *testing.T) {
	found := alertsAfter(dirFault(kctlmsg.DirProblemFull), usable(gib), placed(1, all[:2], all[:1]),
		onBroker2(func(n *kctlmsg.Node) {
			n.Background.Failing = []kctlmsg.FailingTask{{Part: string(taskhealth.KindReplication)}}
		}),
		withClientErrors(failedWrites("NOT_ENOUGH_REPLICAS")))
	for _, id := range []string{"disk-filling", "under-min-isr", "under-replicated", "background-failing", "requests-failing"} {
		if !slices.ContainsFunc(found, func(f Finding) bool { return f.ID == id && f.IsCausedBy(found[0]) && f.DisplayFix() == "" }) {
			t.Errorf("%s does not follow from the disk: %+v", id, found)
		}
	}
	if found := alertsAfter(dirFault(kctlmsg.DirProblemFull), placed(1, all, all[:2])); CountRootCauses(found) != 2 {
		t.Errorf("another broker's replica follows from the disk: %+v", found)
	}
}

func TestEachErrorAndUserHasItsOwnIncidentKey(t *testing.T) {
	keys := map[string]bool{}
	for _, f := range alertsAfter(onBroker2(func(n *kctlmsg.Node) {
		n.Accepted = AcceptedEntryDigests(nil)
		for _, who := range []kctlmsg.Client{{User: "User:a"}, {User: "User:b"}, {Host: "h1"}, {Host: "h2"}} {
			for _, r := range []kctlmsg.ErrorStreak{
				{Error: "LOGIN_FAILED", BeforeLogin: true},
				{Error: "MESSAGE_TOO_LARGE", Topic: "t"},
				{Error: "TOPIC_AUTHORIZATION_FAILED", Topic: "t"},
			} {
				r.Clients = []kctlmsg.Client{who}
				n.Refusals.Lasting = append(n.Refusals.Lasting, r)
			}
		}
	})) {
		keys[f.IncidentKey()] = true
	}
	if len(keys) != 9 {
		t.Errorf("want three errors, each of two users and of strangers: %v", keys)
	}
}

func TestAcceptEntryMatchesFindings(t *testing.T) {
	topic := Finding{ID: "low-min-isr", Severity: Warning, Subject: "t (1 of 3 partitions)", Topic: "t"}
	group := Finding{ID: "group-trouble", Severity: Warning, Subject: `group "a,b@c"`, Group: "a,b@c"}
	slow := Finding{ID: "broker-impaired", Severity: Warning}
	for _, c := range []struct {
		entry string
		found []Finding
		want  bool
	}{
		{"low-min-isr", []Finding{topic}, true},
		{"low-min-isr:t", []Finding{topic}, true},
		{"low-min-isr:t2", []Finding{topic}, false},
		{"low-min-isr:", []Finding{topic}, false},
		{"group-stopped:group a b c", []Finding{group}, true},
		{"group-lost-records:group a b c", []Finding{group}, false},
		{"dir-full", []Finding{{ID: "dir-full", Severity: Critical}}, false},
		{slow.ID, []Finding{slow, {Severity: Critical, Cause: slow.ID}}, false},
	} {
		Cluster{Nodes: map[int32]kctlmsg.Node{1: {Accepted: AcceptedEntryDigests([]string{c.entry})}}}.MarkAcceptedFindings(c.found)
		if c.found[0].Accepted != c.want {
			t.Errorf("%q: %+v", c.entry, c.found)
		}
	}
}

func TestObjectStoreRaisesNoAlertDuringStartup(t *testing.T) {
	for uptimeMs, want := range map[int64]int{3000: 0, 60_000: 2} {
		found := alertsAfter(onBroker2(func(n *kctlmsg.Node) { n.UptimeMs = uptimeMs }), func(s *Snapshot) {
			s.Archive = ArchiveReports{{Store: "s3://b", HaltReason: "why", Starting: true, Backups: &kctlmsg.BackupStatus{Enabled: true}}}
		})
		if len(found) != want {
			t.Errorf("after %d ms: %+v", uptimeMs, found)
		}
	}
}

func TestQuorumLossFromTLSErrorAdvisesFixingCertificates(t *testing.T) {
	f := LostQuorumFinding(1, nil, time.Minute, "x509: why")
	if !strings.Contains(f.Evidence, "x509: why") || !strings.HasPrefix(f.Fix, "give each broker a valid") {
		t.Errorf("%+v", f)
	}
}

func TestAcceptingOneClientErrorDoesNotSilenceOthers(t *testing.T) {
	found := []Finding{
		{ID: clientsRejectedID, Severity: Warning, Subject: "pay", Kind: "MESSAGE_TOO_LARGE for User:a"},
		{ID: clientsRejectedID, Severity: Warning, Subject: "pay", Kind: "MESSAGE_TOO_LARGE for User:b"},
	}
	for subject, both := range map[string]bool{found[0].SubjectWithKind(): false, "pay": true} {
		node := kctlmsg.Node{Accepted: AcceptedEntryDigests([]string{AcceptedFindingEntry(clientsRejectedID, subject)})}
		Cluster{Nodes: map[int32]kctlmsg.Node{1: node}}.MarkAcceptedFindings(found)
		if !found[0].Accepted || found[1].Accepted != both {
			t.Errorf("with %q accepted: %+v", subject, found)
		}
	}
}

func TestCompactionOutOfSpaceIsAttributedToFullDisk(t *testing.T) {
	s := &Snapshot{Logs: []kctlmsg.DescribeLogsResponse{
		{Broker: 2, Logs: []kctlmsg.LogProblem{{Kind: kctlmsg.LogCleanupBlocked, HeldBy: "room"}}},
	}}
	found := groupUnderFullDisks(append(cleanupBlocked(s), Finding{ID: dirFullID, needsSpaceOn: []int32{2}}))
	if !found[1].IsCausedBy(found[0]) {
		t.Errorf("%+v", found)
	}
}
