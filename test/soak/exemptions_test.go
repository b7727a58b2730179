package soak

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/check"
	"github.com/karstlog/karst/test/internal/proc"
)

// Some alarms are expected, because they report what the operator has done on purpose, or what the
// applications do: they let records expire within seconds, use future timestamps, and leave their
// groups idle. Invariants 1 and 6 cover the records that these alarms are about. This file defines
// for which subjects the alarms are expected, and until when.

const pendingFinding, missedFinding = "mirror-deletion-pending", "mirror-missed-records"

// expectsFinding reports whether a finding is expected now. Exemptions end when the applications'
// topics are deleted. The exceptions are crashes of brokers, and the guest's rejected requests,
// whose resolution invariant 8 covers.
func (l *model) expectsFinding(f proc.Finding) bool {
	l.Lock()
	defer l.Unlock()
	if f.ID == rejectedFinding {
		return strings.Contains(f.Subject+f.Evidence, guest)
	}
	if f.ID == "broker-crashing" { // the test kills brokers often
		return true
	}
	if len(l.topics) == 0 {
		return false
	}
	name := f.Subject[strings.LastIndexByte(f.Subject, ' ')+1:] // of "group G", or of "mirror M, T"
	t, unmodelled := l.topics[name], slices.Contains([]string{probeTopic, annals, restoredTopic}, name)
	switch f.ID {
	case "low-min-isr":
		return name == notes
	case "retention-held":
		return strings.HasPrefix(f.Subject, clicks) || strings.HasPrefix(f.Subject, restoredTopic)
	case pendingFinding:
		return unmodelled || t != nil && t.mayBlockMirror()
	case missedFinding: // the count stays until mirroring ends
		return unmodelled || slices.Contains(changeableTopics, name) || t != nil && t.trimmed
	case "group-lost-records":
		return name != shareGroup && name != deployedGroup || l.topics[jobs].trimmed
	}
	return f.ID == "group-trouble" || f.ID == "offsets-expiring"
}

// expectsAlert is expectsFinding for the labels of an alert. KarstFinding has no subject, so it is
// accepted if its finding can be expected for some subject. The subject is checked when doctor
// reports the finding.
func (l *model) expectsAlert(labels map[string]string) bool {
	id := cmp.Or(labels["id"], map[string]string{
		"KarstMirrorDeletionPending": pendingFinding, "KarstMirrorTrimPending": pendingFinding,
		"KarstMirrorMissedRecords": missedFinding,
	}[labels["alertname"]])
	return slices.ContainsFunc([]string{notes, clicks, guest}, func(subject string) bool {
		return l.expectsFinding(proc.Finding{ID: id, Subject: cmp.Or(labels["topic"], subject)})
	})
}

// compactionExplains reports whether the sites may differ in so many offsets of a partition. The
// manual allows that in a topic that no longer compacts, up to the first record written since.
func (t *topic) compactionExplains(partition int32, differences int64) bool {
	for _, w := range t.writes {
		if w.Partition.Index == partition && w.Outcome == check.OutcomeOK && !t.compactedSince(w.sent) &&
			w.Offset >= 0 && w.Offset < differences {
			return false
		}
	}
	return !t.policy().compact && t.compactedSince(time.Time{})
}

func TestPastCompactionExplainsOnlyOlderMirrorDifferences(t *testing.T) {
	topic := topicWith(cleanupPolicy{compact: true}, "a", "a", "a")
	topic.policies = append(topic.policies, policyPeriod{})
	topic.markMirrored(at(1))
	if !topic.compactionExplains(0, 1) || topic.compactionExplains(0, 3) {
		t.Error("only the first of three records may differ")
	}
}

func TestExpectedAlarmsAreLimitedToASubjectAndAPeriod(t *testing.T) {
	l := &model{topics: map[string]*topic{jobs: topicWith(cleanupPolicy{}), clicks: topicWith(cleanupPolicy{retention: time.Second})}}
	for _, c := range []struct{ id, intended, other string }{
		{"retention-held", "clicks-0 on broker 1", "jobs-0 on broker 1"},
		{pendingFinding, "mirror main, clicks", "mirror main, jobs"},
		{missedFinding, "mirror main, clicks", "mirror main, jobs"},
		{"group-lost-records", "group classic-steady", "group workers"},
		{"low-min-isr", notes, jobs},
	} {
		f := proc.Finding{ID: c.id, Subject: c.intended}
		if !l.expectsFinding(f) || !l.expectsAlert(map[string]string{"id": c.id}) {
			t.Errorf("%s is not intended for %s", c.id, c.intended)
		}
		if l.expectsFinding(proc.Finding{ID: c.id, Subject: c.other}) || new(model).expectsFinding(f) {
			t.Errorf("%s is intended for %s, or without topics", c.id, c.other)
		}
	}
}

func TestTrimExemptsAMirrorOnlyTemporarily(t *testing.T) {
	topic := topicWith(cleanupPolicy{})
	want := func(when string, excused bool) {
		t.Helper()
		if topic.mayBlockMirror() != excused {
			t.Errorf("%s: excused is not %t", when, excused)
		}
	}
	topic.trimmed = true
	topic.markMirrored(at(1000))
	want("at the first comparison", true)
	topic.markMirrored(at(1001).Add(mirrorDeletionLag))
	want("long after it", false)
	topic.switchSite(nil, at(2000))
	want("at the other site", true)
}

func TestSiteSwitchAllowsGapsOnlyAmongEarlierRecords(t *testing.T) {
	for moved, want := range map[int]string{0: "lost", 2: ""} {
		topic := topicWith(cleanupPolicy{retention: time.Second}, "a", "b", "c")
		topic.switchSite(nil, at(moved))
		wantProblem(t, "a gap", topic.checkLogs(logWith(topic, 0, 3, 0, 2), at(60), at(60)), want)
	}
}

func TestFailbackMayDiscardOnlyCompactableRecords(t *testing.T) {
	topic := topicWith(cleanupPolicy{compact: true}, "a", "a", "a")
	topic.policies = append(topic.policies, policyPeriod{})
	topic.markMirrored(at(1))
	before := logWith(topic, 0, 3, 0, 1, 2)
	wantProblem(t, "an earlier record", topic.checkFailback(before, logWith(topic, 0, 3, 1, 2)), "")
	wantProblem(t, "a later one", topic.checkFailback(before, logWith(topic, 0, 3, 0, 1)), "discarded")
}

func TestUnacknowledgedWriteMayAppearOnlyForALimitedTime(t *testing.T) {
	for absent, want := range map[int]string{30: "", 600: "undead"} {
		topic := topicWith(cleanupPolicy{}, "a")
		topic.writes[1].Outcome, topic.writes[1].Offset = check.OutcomeUnknown, -1
		topic.resolveUnknownWrites(logWith(topic, 0, 0), at(absent))
		wantProblem(t, "a late record", topic.checkLogs(logWith(topic, 0, 1, 0), at(700), at(700)), want)
	}
}
