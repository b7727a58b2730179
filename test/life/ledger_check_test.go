package life

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/test/check"
)

// These tests show that the judge can fail, and what it lets pass.

var noon = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

func at(second int) time.Time { return noon.Add(time.Duration(second) * time.Second) }

// written makes a topic of one partition. Its record at offset i has the value i+1, and was
// acknowledged in second i. A key that begins with a dash is a tombstone.
func written(p policy, keys ...string) *topic {
	t := newTopic("t", 1, p)
	for i, key := range keys {
		n := int64(i)
		t.writes[n+1] = &write{
			Value: n + 1, Offset: n, Outcome: check.OK, Partition: check.Partition{Topic: "t"},
			key: strings.TrimPrefix(key, "-"), tombstone: key[0] == '-', stamp: at(i), sent: at(i), known: at(i),
		}
	}
	return t
}

// holding is a log of that topic with some of its offsets.
func holding(t *topic, start, end int64, offsets ...int64) []log {
	l := log{start: start, stable: end, end: end}
	for _, offset := range offsets {
		w := t.writes[offset+1]
		l.records = append(l.records, record{check.Entry{Offset: offset, Value: w.Value}, w.key, w.tombstone, w.stamp})
	}
	return []log{l}
}

func wantWrong(t *testing.T, what string, wrong []string, kind string) {
	t.Helper()
	found := slices.ContainsFunc(wrong, func(text string) bool { return strings.Contains(text, kind) })
	if kind == "" && len(wrong) > 0 || kind != "" && !found {
		t.Errorf("%s: the judge finds %q, want %q", what, wrong, kind)
	}
}

func TestRecordsGoOnlyByTheirPolicy(t *testing.T) {
	for what, c := range map[string]struct {
		policy  policy
		start   int64
		offsets []int64
		want    string
	}{
		"all there":             {policy{}, 0, []int64{0, 1, 2, 3}, ""},
		"the first is gone":     {policy{}, 1, []int64{1, 2, 3}, "lost"},
		"it has expired":        {policy{retention: 59500 * time.Millisecond}, 1, []int64{1, 2, 3}, ""},
		"the second has not":    {policy{retention: 59500 * time.Millisecond}, 2, []int64{2, 3}, "lost"},
		"retention left a hole": {policy{retention: time.Second}, 0, []int64{0, 2, 3}, "lost"},
		"compacted":             {policy{compact: true}, 0, []int64{3}, ""},
		"a last value is gone":  {policy{compact: true}, 0, []int64{1}, "lost"},
		"a key is back":         {policy{compact: true}, 0, []int64{0, 3}, "undeleted"},
	} {
		topic := written(c.policy, "a", "b", "-a", "b")
		wantWrong(t, what, topic.judge(holding(topic, c.start, 4, c.offsets...), at(60), at(60)), c.want)
	}
}

func TestCopyMayHaveAGapOnlyWhereRecordsHaveExpired(t *testing.T) {
	for retention, want := range map[time.Duration]string{time.Second: "", time.Hour: "lost"} {
		topic := written(policy{retention: retention}, "a", "b", "c")
		logs := holding(topic, 0, 3, 0, 2)
		logs[0].copied = true
		wantWrong(t, retention.String(), topic.judge(logs, at(60), at(60)), want)
	}
}

func TestWriteWithoutAnAnswerExcusesNoMissingKey(t *testing.T) {
	topic := written(policy{compact: true}, "a", "a")
	topic.writes[2].Outcome = check.Unknown
	wantWrong(t, "the first value", topic.judge(holding(topic, 0, 2, 0), at(60), at(60)), "")
	wantWrong(t, "the second value", topic.judge(holding(topic, 0, 2, 1), at(60), at(60)), "")
	wantWrong(t, "no value", topic.judge(holding(topic, 0, 2), at(60), at(60)), "lost")
}

func TestCommittedRecordsMayHideOnlyForAWhile(t *testing.T) {
	topic := written(policy{}, "a", "b")
	topic.writes[2].Txn = 2
	logs := holding(topic, 0, 2, 0)
	wantWrong(t, "gone", topic.judge(logs, at(9), at(9)), "lost")
	logs[0].stable = 1
	wantWrong(t, "before its marker", topic.judge(logs, at(9), at(9)), "")
	wantWrong(t, "never given a marker", topic.judge(logs, at(90), at(90)), "lost")
}

func TestLiftedPolicyExcusesOnlyWhatItCouldRemove(t *testing.T) {
	for _, p := range []policy{{retention: time.Second}, {compact: true}} {
		topic := written(p, "a", "a", "a", "a")
		topic.policies = append(topic.policies, reign{})
		topic.noteCopy(at(1).Add(500 * time.Millisecond))
		wantWrong(t, "the first is gone", topic.judge(holding(topic, 1, 4, 1, 2, 3), at(60), at(60)), "")
		wantWrong(t, "later ones are gone", topic.judge(holding(topic, 3, 4, 3), at(60), at(60)), "lost")
	}
}

func TestPermissionMayDifferOnlyAtTheLostSiteUntilItsReturn(t *testing.T) {
	const name = permissionKind + "t"
	judge := func(l *ledger, site string) []string {
		wrong, _ := l.judgeFacts(site, map[string]string{name: granted}, at(9), at(9), false)
		return wrong
	}
	grantedLate := func(copied string) *ledger {
		l := &ledger{facts: map[string]*fact{name: {changes: []*change{{granted, at(2), at(2)}}}}}
		l.failOverFacts(mainSite, map[string]string{name: copied}, at(1), at(3))
		l.facts[name].changes = append(l.facts[name].changes, &change{"", at(4), at(4)})
		return l
	}
	wantWrong(t, "copied, revoked and back", judge(grantedLate(granted), mainSite), "not one of")
	l := grantedLate("")
	wantWrong(t, "never copied, at its site", judge(l, mainSite), "")
	wantWrong(t, "never copied, at the other", judge(l, standbySite), "not one of")
	l.endRivals(mainSite, nil, at(5))
	wantWrong(t, "after the return", judge(l, mainSite), "not one of")
}

func TestEveryPermissionNeedsAGrant(t *testing.T) {
	l := &ledger{facts: map[string]*fact{permissionKind + "t": {}}}
	wantWrong(t, "granted", l.judgeUngranted(map[string]string{permissionKind + "t": granted}), "")
	wantWrong(t, "another", l.judgeUngranted(map[string]string{permissionKind + "u": granted}), "nobody has granted")
}

func TestRetryOfAnIdempotentProducerIsStoredOnce(t *testing.T) {
	topic := written(policy{}, "a")
	logs := holding(topic, 0, 2, 0, 0)
	logs[0].records[1].Offset = 1
	wantWrong(t, "of a forgotten producer", topic.judge(logs, at(9), at(9)), "")
	topic.writes[1].Idempotent = true
	wantWrong(t, "of a known one", topic.judge(logs, at(9), at(9)), "duplicate")
}

func TestPlanMissesWhatHasNotOccurred(t *testing.T) {
	p, err := newPlan("trim,kill all,kill,compaction")
	if err != nil {
		t.Fatal(err)
	}
	p.tally.add(stepsHeading, "trim", 1)
	p.leaveOut("without root", "kill all")
	if got, want := p.missing().String(), "\nfaults during steps: kill\nperiods: compaction"; got != want {
		t.Errorf("missing is %q, want %q", got, want)
	}
	if _, err := newPlan("trim,kil"); err == nil {
		t.Error("a plan takes an unknown name")
	}
}

func TestEveryOrderOfMovesReachesThemAll(t *testing.T) {
	for seed := range uint64(100) {
		p, err := newPlan("fail over,cut over,mirror again,return")
		if err != nil {
			t.Fatal(err)
		}
		home := &site{}
		w := &world{life: &life{plan: p}, dice: rand.New(rand.NewPCG(seed, 0)), main: home, live: home, other: &site{}}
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

func TestFailoverGivesUpOnlyWhatWasNotCaughtUp(t *testing.T) {
	topic := written(policy{}, "a", "b", "c")
	topic.mayStart[0], topic.mustStart[0] = 2, 2 // a trim that the copy has not followed
	wantWrong(t, "a copy that lacks the last", topic.judge(holding(topic, 0, 2, 0, 1), at(1), at(9)), "")
	wantWrong(t, "the same, caught up", topic.judge(holding(topic, 0, 2, 0, 1), at(2), at(9)), "lost")
	topic.failOver(holding(topic, 0, 2, 0, 1), at(1), at(9))
	wantWrong(t, "after the failover", topic.judge(holding(topic, 0, 2, 0, 1), at(9), at(9)), "")
	wantWrong(t, "what was given up", topic.judge(holding(topic, 0, 3, 0, 1, 2), at(9), at(9)), "undead")
	wantWrong(t, "what was rescued", topic.judge(holding(topic, 2, 2), at(9), at(9)), "lost")
}

func TestFactsMayLagOnlyBehindTheirTime(t *testing.T) {
	name := offsetName("g", "t", 0)
	l := &ledger{facts: map[string]*fact{name: {changes: []*change{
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
		wrong, _ := l.judgeFacts(mainSite, map[string]string{name: c.seen}, at(c.since), at(c.now), false)
		wantWrong(t, "offset "+c.seen, wrong, c.want)
	}
}

func TestBackupHasWholeTransactionsAndNothingErased(t *testing.T) {
	backedUp := written(policy{}, "a", "b", "c")
	txn := []*write{backedUp.writes[2], backedUp.writes[3]}
	txn[0].txn, txn[1].txn, backedUp.writes[1].goneAt = &txn, &txn, at(5)
	judge := func(offsets ...int64) []string {
		return (&ledger{topics: map[string]*topic{"t": backedUp}}).judgeBackup(
			map[string][]log{"t": holding(backedUp, 0, 3, offsets...)}, at(9))
	}
	wantWrong(t, "whole", judge(1, 2), "")
	wantWrong(t, "half a transaction", judge(1), "torn")
	wantWrong(t, "an erased record", judge(0), "not erased")
}
