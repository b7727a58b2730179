package soak

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/test/internal/check"
)

// These tests show which errors the model detects, and what it allows.

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func at(second int) time.Time { return noon.Add(time.Duration(second) * time.Second) }

// topicWith returns a topic with one partition. Its record at offset i has the value i+1, and was
// acknowledged in second i. A key that begins with a dash is a tombstone.
func topicWith(p cleanupPolicy, keys ...string) *topic {
	t := newTopic("t", 1, p)
	for i, key := range keys {
		n := int64(i)
		t.writes[n+1] = &write{
			Value: n + 1, Offset: n, Outcome: check.OutcomeOK, Partition: check.Partition{Topic: "t"},
			key: strings.TrimPrefix(key, "-"), tombstone: key[0] == '-', timestamp: at(i), sent: at(i), known: at(i),
		}
	}
	return t
}

// logWith returns a log of that topic with only the given offsets.
func logWith(t *topic, start, end int64, offsets ...int64) []log {
	l := log{start: start, stable: end, end: end}
	for _, offset := range offsets {
		w := t.writes[offset+1]
		l.records = append(l.records, record{check.LogEntry{Offset: offset, Value: w.Value}, w.key, w.tombstone, w.timestamp})
	}
	return []log{l}
}

func wantProblem(t *testing.T, what string, problems []string, kind string) {
	t.Helper()
	found := slices.ContainsFunc(problems, func(text string) bool { return strings.Contains(text, kind) })
	if kind == "" && len(problems) > 0 || kind != "" && !found {
		t.Errorf("%s: the judge finds %q, want %q", what, problems, kind)
	}
}

func TestRecordsAreDeletedOnlyByTheirCleanupPolicy(t *testing.T) {
	for what, c := range map[string]struct {
		policy  cleanupPolicy
		start   int64
		offsets []int64
		want    string
	}{
		"all there":             {cleanupPolicy{}, 0, []int64{0, 1, 2, 3}, ""},
		"the first is gone":     {cleanupPolicy{}, 1, []int64{1, 2, 3}, "lost"},
		"it has expired":        {cleanupPolicy{retention: 59500 * time.Millisecond}, 1, []int64{1, 2, 3}, ""},
		"the second has not":    {cleanupPolicy{retention: 59500 * time.Millisecond}, 2, []int64{2, 3}, "lost"},
		"retention left a hole": {cleanupPolicy{retention: time.Second}, 0, []int64{0, 2, 3}, "lost"},
		"compacted":             {cleanupPolicy{compact: true}, 0, []int64{3}, ""},
		"a last value is gone":  {cleanupPolicy{compact: true}, 0, []int64{1}, "lost"},
		"a key is back":         {cleanupPolicy{compact: true}, 0, []int64{0, 3}, "undeleted"},
	} {
		topic := topicWith(c.policy, "a", "b", "-a", "b")
		wantProblem(t, what, topic.checkLogs(logWith(topic, c.start, 4, c.offsets...), at(60), at(60)), c.want)
	}
}

func TestMirrorMayHaveAGapOnlyWhereRecordsHaveExpired(t *testing.T) {
	for retention, want := range map[time.Duration]string{time.Second: "", time.Hour: "lost"} {
		topic := topicWith(cleanupPolicy{retention: retention}, "a", "b", "c")
		logs := logWith(topic, 0, 3, 0, 2)
		logs[0].isMirror = true
		wantProblem(t, retention.String(), topic.checkLogs(logs, at(60), at(60)), want)
	}
}

func TestUnacknowledgedWriteDoesNotExplainAMissingKey(t *testing.T) {
	topic := topicWith(cleanupPolicy{compact: true}, "a", "a")
	topic.writes[2].Outcome = check.OutcomeUnknown
	wantProblem(t, "the first value", topic.checkLogs(logWith(topic, 0, 2, 0), at(60), at(60)), "")
	wantProblem(t, "the second value", topic.checkLogs(logWith(topic, 0, 2, 1), at(60), at(60)), "")
	wantProblem(t, "no value", topic.checkLogs(logWith(topic, 0, 2), at(60), at(60)), "lost")
}

func TestCommittedRecordsMayStayAboveTheLSOOnlyBriefly(t *testing.T) {
	topic := topicWith(cleanupPolicy{}, "a", "b")
	topic.writes[2].Txn = 2
	logs := logWith(topic, 0, 2, 0)
	wantProblem(t, "gone", topic.checkLogs(logs, at(9), at(9)), "lost")
	logs[0].stable = 1
	wantProblem(t, "before its marker", topic.checkLogs(logs, at(9), at(9)), "")
	wantProblem(t, "never given a marker", topic.checkLogs(logs, at(90), at(90)), "lost")
}

func TestFormerCleanupPolicyExplainsOnlyWhatItCouldRemove(t *testing.T) {
	for _, p := range []cleanupPolicy{{retention: time.Second}, {compact: true}} {
		topic := topicWith(p, "a", "a", "a", "a")
		topic.policies = append(topic.policies, policyPeriod{})
		topic.markMirrored(at(1).Add(500 * time.Millisecond))
		wantProblem(t, "the first is gone", topic.checkLogs(logWith(topic, 1, 4, 1, 2, 3), at(60), at(60)), "")
		wantProblem(t, "later ones are gone", topic.checkLogs(logWith(topic, 3, 4, 3), at(60), at(60)), "lost")
	}
}

func TestPermissionMayDifferOnlyAtTheFailedSiteUntilFailback(t *testing.T) {
	const name = permissionKind + "t"
	runCheck := func(l *model, site string) []string {
		problems, _ := l.checkRegisters(site, map[string]string{name: granted}, at(9), at(9), false)
		return problems
	}
	grantedLate := func(copied string) *model {
		l := &model{registers: map[string]*register{name: {changes: []*change{{granted, at(2), at(2)}}}}}
		l.failOverRegisters(mainSite, map[string]string{name: copied}, at(1), at(3))
		l.registers[name].changes = append(l.registers[name].changes, &change{"", at(4), at(4)})
		return l
	}
	wantProblem(t, "copied, revoked and back", runCheck(grantedLate(granted), mainSite), "not one of")
	l := grantedLate("")
	wantProblem(t, "never copied, at its site", runCheck(l, mainSite), "")
	wantProblem(t, "never copied, at the other", runCheck(l, standbySite), "not one of")
	l.resolveDivergences(mainSite, nil, at(5))
	wantProblem(t, "after the return", runCheck(l, mainSite), "not one of")
}

func TestEveryPermissionNeedsAGrant(t *testing.T) {
	l := &model{registers: map[string]*register{permissionKind + "t": {}}}
	wantProblem(t, "granted", l.checkUngrantedPermissions(map[string]string{permissionKind + "t": granted}), "")
	wantProblem(t, "another", l.checkUngrantedPermissions(map[string]string{permissionKind + "u": granted}), "nobody has granted")
}

func TestRetryOfAnIdempotentProducerIsStoredOnce(t *testing.T) {
	topic := topicWith(cleanupPolicy{}, "a")
	logs := logWith(topic, 0, 2, 0, 0)
	logs[0].records[1].Offset = 1
	wantProblem(t, "of a forgotten producer", topic.checkLogs(logs, at(9), at(9)), "")
	topic.writes[1].Idempotent = true
	wantProblem(t, "of a known one", topic.checkLogs(logs, at(9), at(9)), "duplicate")
}

func TestPlanListsMissingRequirements(t *testing.T) {
	p, err := newPlan("trim,kill all,kill,compaction")
	if err != nil {
		t.Fatal(err)
	}
	p.tally.add(stepsHeading, "trim", 1)
	p.skip("without root", "kill all")
	if got, want := p.missing().String(), "\nfaults during steps: kill\nperiods: compaction"; got != want {
		t.Errorf("missing is %q, want %q", got, want)
	}
	if _, err := newPlan("trim,kil"); err == nil {
		t.Error("a plan takes an unknown name")
	}
}

func TestEverySeedReachesAllSiteSwitches(t *testing.T) {
	for seed := range uint64(100) {
		p, err := newPlan("fail over,cut over,mirror again,return")
		if err != nil {
			t.Fatal(err)
		}
		home := &site{}
		w := &world{soakRun: &soakRun{plan: p}, rng: rand.New(rand.NewPCG(seed, 0)), main: home, live: home, other: &site{}}
		w.mirrored = true
		for s, ok := w.nextProcedure(); ok; s, ok = w.nextProcedure() {
			p.tally.add(stepsHeading, s.name, 1)
			w.mirrored = s.name == "mirror again"
			if !w.mirrored {
				w.live, w.other = w.other, w.live
			}
		}
		if missing := p.missing(); len(missing) > 0 {
			t.Fatalf("seed %d never reaches%s", seed, missing)
		}
	}
}

func TestFailoverMayLoseOnlyUnmirroredRecords(t *testing.T) {
	topic := topicWith(cleanupPolicy{}, "a", "b", "c")
	topic.maxLogStart[0], topic.minLogStart[0] = 2, 2 // a trim that the mirror has not applied
	wantProblem(t, "a copy that lacks the last", topic.checkLogs(logWith(topic, 0, 2, 0, 1), at(1), at(9)), "")
	wantProblem(t, "the same, caught up", topic.checkLogs(logWith(topic, 0, 2, 0, 1), at(2), at(9)), "lost")
	topic.failOver(logWith(topic, 0, 2, 0, 1), at(1), at(9))
	wantProblem(t, "after the failover", topic.checkLogs(logWith(topic, 0, 2, 0, 1), at(9), at(9)), "")
	wantProblem(t, "what was given up", topic.checkLogs(logWith(topic, 0, 3, 0, 1, 2), at(9), at(9)), "undead")
	wantProblem(t, "what was rescued", topic.checkLogs(logWith(topic, 2, 2), at(9), at(9)), "lost")
}

func TestRegistersMayBeStaleOnlyAfterTheCutoff(t *testing.T) {
	name := offsetName("g", "t", 0)
	l := &model{registers: map[string]*register{name: {changes: []*change{
		{"5", at(1), at(1)}, {"9", at(2), at(2)}, {"12", at(3), time.Time{}},
	}}}}
	for _, c := range []struct {
		seen       string
		since, now int
		want       string
	}{
		{"9", 5, 5, ""},
		{"12", 5, 5, ""},
		{"5", 1, 5, ""},
		{"", 5, 500, ""},
		{"5", 5, 5, "not one of"},
		{"13", 5, 5, "not one of"},
		{"", 5, 5, "not one of"},
	} {
		problems, _ := l.checkRegisters(mainSite, map[string]string{name: c.seen}, at(c.since), at(c.now), false)
		wantProblem(t, "offset "+c.seen, problems, c.want)
	}
}

func TestBackupHasWholeTransactionsAndNoErasedRecords(t *testing.T) {
	backedUp := topicWith(cleanupPolicy{}, "a", "b", "c")
	txn := []*write{backedUp.writes[2], backedUp.writes[3]}
	txn[0].txn, txn[1].txn, backedUp.writes[1].goneAt = &txn, &txn, at(5)
	runCheck := func(offsets ...int64) []string {
		return (&model{topics: map[string]*topic{"t": backedUp}}).checkBackup(
			map[string][]log{"t": logWith(backedUp, 0, 3, offsets...)}, at(9))
	}
	wantProblem(t, "whole", runCheck(1, 2), "")
	wantProblem(t, "half a transaction", runCheck(1), "torn")
	wantProblem(t, "an erased record", runCheck(0), "not erased")
}
