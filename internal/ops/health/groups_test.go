package health

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

type topic = kctlmsg.TopicProgress

var testNow = time.Date(2030, 1, 2, 20, 0, 0, 0, time.UTC)

func ago(d time.Duration) int64 { return testNow.Add(-d).UnixMilli() }

// busy is the typical commit delay of consumers that commit every few seconds.
var busy = kctlmsg.TypicalCommitDelay{Rounds: 2}

func progressOf(topics ...topic) kctlmsg.GroupProgress {
	for i := range topics {
		topics[i].Topic, topics[i].Subscribed = fmt.Sprint("t", i), true
	}
	return kctlmsg.GroupProgress{Group: "g", AtMs: ago(0), Members: 1, Topics: topics, Activity: kctlmsg.Activity{Habit: busy}}
}

// lagging returns a topic in which the group is ten minutes behind, with the given numbers of
// records consumed and produced in the last minute.
func lagging(read, arrived int64) topic {
	return topic{Lag: 3600, TimeLagMs: 600_000, SpanMs: 60_000, Read: read, Arrived: arrived}
}

// oneLagging is like lagging, but only partition 4 is behind.
func oneLagging(read, arrived int64) topic {
	t := lagging(read, arrived)
	t.Slowest, t.OthersTimeLagMs = kctlmsg.LongestStalledPartition{Partitions: 1, Partition: 4, Offset: 7}, 3000
	return t
}

// recent returns a topic in which the group had no lag a minute ago, and is now a few seconds
// behind.
func recent(read, arrived int64) topic {
	return topic{Lag: arrived - read, TimeLagMs: 4000, SpanMs: 60_000, Read: read, Arrived: arrived}
}

func with(t topic, change func(*topic)) topic { change(&t); return t }

func departing(n int, every, last time.Duration, r kctlmsg.GroupRebalance) kctlmsg.GroupProgress {
	p := progressOf(topic{})
	for i := range n {
		one := r
		one.StartedMs = ago(last + time.Duration(n-1-i)*every)
		one.Member = strings.ReplaceAll(r.Member, "#", fmt.Sprint(i))
		p.Rebalances = append(p.Rebalances, one)
	}
	return p
}

// A group's diagnosis states only what was observed, and is the same in kctl and the console.
func TestDiagnoseGroup(t *testing.T) {
	held := func(txn string, d time.Duration) topic {
		return with(lagging(0, 0), func(t *topic) {
			t.Held = kctlmsg.LongestStalledPartition{Partitions: 1, Offset: 7, SinceMs: ago(d), Txn: txn}
		})
	}
	expiring := func(t topic, age, size kctlmsg.RetentionUsage) topic { t.ByAge, t.BySize = age, size; return t }
	none, left := kctlmsg.RetentionUsage{}, string(group.CauseMemberLeft)
	java := kctlmsg.GroupRebalance{
		Cause: left, Reason: "consumer poll timeout has expired.", Member: "app-1-0000000#-1111-2222-3333-444444444444",
	}
	unsubscribed := progressOf(topic{}, expiring(topic{Lag: 5, Lost: 9}, kctlmsg.RetentionUsage{Used: 1, PerSecond: 1}, none))
	unsubscribed.Topics[1].Subscribed = false
	byHand := kctlmsg.GroupProgress{AtMs: ago(0), Topics: []topic{lagging(720, 120)}}
	for _, c := range []struct {
		p    kctlmsg.GroupProgress
		want string // "severity: text" of all diagnoses
	}{
		{progressOf(), "info: The group has members, but no committed offsets in any topic."},
		{progressOf(topic{}), ": Up to date."},
		{progressOf(recent(81, 90)), ": The group is keeping up, with a lag of 9 records."},
		{progressOf(recent(46, 1800)), "info: The group has 1,754 new records to consume."},
		{progressOf(topic{Lag: 9, TimeLagMs: 4000}), "info: The group has 9 new records to consume."},
		{progressOf(topic{Unmeasured: 1}), "info: The lag is unknown in 1 partition: the leader did not respond."},
		{
			progressOf(topic{Lag: 4, Uncommitted: 4}),
			"info: The group's lag includes 4 records in partitions where it has not yet committed an offset.",
		},
		{progressOf(topic{Lag: 4, TimeLagMs: 600_000}), "info: The group is 4 records behind; its consumption rate is not known yet."},
		{progressOf(lagging(600, 600)), "info: The group remains 3,600 records behind: it consumes 10 records/s while producers write 10/s."},
		{
			progressOf(lagging(600, 610)),
			"info: The group is 3,600 records behind, and is not catching up: it consumes 10 records/s while producers write 10/s.",
		},
		{
			progressOf(lagging(1320, 1440)),
			"info: The group is 3,600 records behind, and the lag is growing by 2/s: it consumes 22 records/s while producers write 24/s.",
		},
		{
			progressOf(oneLagging(1320, 1440)),
			"warning: The group is 3,600 records behind, and the lag is growing by 2/s: it consumes 22 records/s while producers write 24/s. " +
				"Partition 4 is 10 minutes behind, while most others are at most 3 seconds behind.",
		},
		{
			progressOf(with(oneLagging(0, 0), func(t *topic) { t.SpanMs = 0 })),
			"info: The group is 3,600 records behind; its consumption rate is not known yet. " +
				"Partition 4 is 10 minutes behind, while most others are at most 3 seconds behind.",
		},
		{
			progressOf(with(oneLagging(600, 600), func(t *topic) { t.OthersTimeLagMs = 200_000 })),
			"info: The group remains 3,600 records behind: it consumes 10 records/s while producers write 10/s.",
		},
		{
			progressOf(with(oneLagging(1320, 1440), func(t *topic) {
				t.Stuck = kctlmsg.LongestStalledPartition{Partitions: 1, Partition: 4, SinceMs: ago(time.Hour)}
			})),
			"warning: The group has made no progress on partition 4 since 19:00 UTC." +
				"warning: The group is 3,600 records behind, and the lag is growing by 2/s: it consumes 22 records/s while producers write 24/s.",
		},
		{
			progressOf(with(recent(46, 1800), func(t *topic) { t.Throttled = 2 })),
			"info: The group is throttled by karst.replay.bytes.per.second in 2 partitions, where it reads older records from disk.",
		},
		{ // another consumer is replaying
			kctlmsg.GroupProgress{AtMs: ago(0), Topics: []topic{{Lag: 5, Throttled: 1}}},
			"info: The group has no members, but still has 5 records left to consume.",
		},
		{
			progressOf(lagging(1, 30)), "warning: The group consumes 0.017 records/s while producers write 0.5/s, so its " +
				"lag is growing. The group is now 3,600 records behind.",
		},
		{byHand, ": The group will catch up in 6 minutes: it consumes 12 records/s while producers write 2/s."},
		{ // timestamps in the future
			progressOf(with(lagging(240, 480), func(t *topic) { t.TimeLagMs = 0 })),
			"warning: The group consumes 4 records/s while producers write 8/s, so its lag is growing. The group is now 3,600 records behind.",
		},
		{ // the sum of both would seem to catch up
			progressOf(lagging(7200, 0), lagging(240, 480)),
			"warning: The group consumes 4 records/s while producers write 8/s, so its lag is growing. The group is now 3,600 records behind in topic t1." +
				": The group will catch up with topic t0 in 30 seconds: it consumes 120 records/s while producers write 0/s.",
		},
		{unsubscribed, "info: No member of the group consumes topic t1, where the lag is 5 records."},
		{
			progressOf(held("a\nb", time.Hour)),
			`warning: The group has been blocked by transaction "a\nb" for 60 minutes, at offset 7 of partition 0.`,
		},
		{
			progressOf(held("", 40*time.Second)),
			"info: The group has been blocked by an open transaction for 40 seconds, at offset 7 of partition 0.",
		},
		{
			progressOf(topic{Lag: 9, Stuck: kctlmsg.LongestStalledPartition{Partitions: 3, SinceMs: ago(30 * time.Hour)}}),
			"warning: The group has made no progress on partition 0 since 2030-01-01 14:00 UTC; 2 more partitions are stalled.",
		},
		{
			progressOf(expiring(lagging(600, 600), none, kctlmsg.RetentionUsage{Used: 0.7, PerSecond: 0.001})),
			"warning: Retention will delete unconsumed records in 5 minutes." +
				"info: The group remains 3,600 records behind: it consumes 10 records/s while producers write 10/s.",
		},
		{ // a small rise, far from the limit
			progressOf(expiring(lagging(600, 600), kctlmsg.RetentionUsage{Used: 0.1, PerSecond: 0.001}, none)),
			"info: The group remains 3,600 records behind: it consumes 10 records/s while producers write 10/s.",
		},
		{ // it is catching up
			progressOf(expiring(lagging(720, 120), kctlmsg.RetentionUsage{Used: 0.9, PerSecond: -0.001}, none)),
			": The group will catch up in 6 minutes: it consumes 12 records/s while producers write 2/s.",
		},
		{departing(3, time.Minute, 0, java), "info: The group rebalances every minute because member app-1 exceeds max.poll.interval.ms."},
		{departing(8, 3*time.Second, 0, java), "info: The group rebalances every 3 seconds because member app-1 exceeds max.poll.interval.ms."},
		{departing(3, time.Minute, 5*time.Minute, java), ": Up to date."},
		{departing(3, time.Second, 0, java), ": Up to date."},
		{
			departing(3, 5*time.Minute, 0, kctlmsg.GroupRebalance{Member: "other#", Late: "m"}),
			"info: The group rebalances every 5 minutes because member m exceeds max.poll.interval.ms.",
		},
		{
			departing(3, time.Minute, 0, kctlmsg.GroupRebalance{Cause: string(group.CauseSessionTimeout), Member: "m"}),
			"info: The group rebalances every minute because member m stops sending heartbeats.",
		},
		{
			departing(4, time.Minute, 0, kctlmsg.GroupRebalance{Cause: left, Member: "pod#"}),
			"info: The group rebalances every minute because members keep leaving.",
		},
	} {
		var got string
		for _, s := range DiagnoseGroup(c.p) {
			got += fmt.Sprint(s.Severity, ": ", s.Text)
		}
		if got != c.want {
			t.Errorf("got  %s\nwant %s", got, c.want)
		}
	}
}

func TestAddingConsumersIsAdvisedOnlyIfNoPartitionIsStuck(t *testing.T) {
	slow := lagging(240, 480)
	for want, p := range map[string]topic{
		"add consumers":                      slow,
		"kctl consume t0 -p 4 -s 7":          oneLagging(240, 480),
		"has not committed offsets recently": lagging(0, 480),
		"kctl consume t0 -p 2":               with(slow, func(t *topic) { t.Stuck.Partitions, t.Stuck.Partition, t.Stalled = 1, 2, true }),
		"karst.replay.bytes.per.second=0":    with(slow, func(t *topic) { t.Throttled = 1 }),
	} {
		s, _ := GroupProblem(progressOf(p))
		all := fmt.Sprint(DiagnoseGroup(progressOf(p)))
		if !strings.Contains(s.Advice, want) || strings.Contains(all, "add consumers") != (want == "add consumers") {
			t.Errorf("the advice is %q, want %q, of %s", s.Advice, want, all)
		}
	}
}

func TestRebalanceLoopIsReportedOnlyIfGroupIsStalledOrHasNoOffsets(t *testing.T) {
	loop := departing(8, 25*time.Second, 0, kctlmsg.GroupRebalance{Cause: string(group.CauseMemberLeft), Member: "m"})
	loop.Activity.BackMs = ago(time.Second)
	for name, c := range map[string]struct {
		topic        topic
		wantReported bool
	}{
		"keeps up":        {recent(81, 90), false},
		"stalled":         {topic{Lag: 9, Waiting: kctlmsg.LongestStalledPartition{Partitions: 1, SinceMs: ago(time.Hour)}}, true},
		"never committed": {topic{Lag: 9, Uncommitted: 9}, true},
	} {
		loop.Topics = progressOf(c.topic).Topics
		found := fmt.Sprint(groupProblems(&Snapshot{Groups: []kctlmsg.GroupProgress{loop}}))
		if strings.Contains(found, "The group rebalances every 25 seconds") != c.wantReported {
			t.Errorf("%s: %s", name, found)
		}
	}
}

func TestTwoDeploymentsAreNotARebalanceLoop(t *testing.T) {
	left := kctlmsg.GroupRebalance{Cause: string(group.CauseMemberLeft), Member: "m"}
	p := departing(3, 10*time.Second, 12*time.Minute, left)
	p.Rebalances = append(p.Rebalances, departing(3, 10*time.Second, 0, left).Rebalances...)
	if s := DiagnoseGroup(p)[0]; s.Reason != ReasonUpToDate {
		t.Errorf("%+v", s)
	}
}

func TestGroupArgument(t *testing.T) {
	for name, want := range map[string]string{
		"app.1": "app.1", "it's $HOME": `'it'\''s $HOME'`, "a`b": "GROUP", "a\nb": "GROUP", "--yes": "-- --yes",
	} {
		if got := humanize.Command("%s", groupArgument(name)); got != want {
			t.Errorf("%q: got %s, want %s", name, got, want)
		}
	}
}

func TestRedactedDiagnosisOmitsUnauthorizedNames(t *testing.T) {
	p := progressOf(with(lagging(0, 0), func(t *topic) {
		t.Held = kctlmsg.LongestStalledPartition{Partitions: 1, SinceMs: ago(time.Hour), Txn: "secret"}
	}), topic{Lost: 5})
	p.Rebalances = []kctlmsg.GroupRebalance{{Reason: "subscribed to t1"}, {Reason: "t1: poll timeout has expired"}}
	visible := RedactGroupProgress(p, func(topic string) bool { return topic == "t0" }, func(string) bool { return false })
	text := fmt.Sprint(visible, DiagnoseGroup(visible))
	if strings.Contains(text, "secret") || strings.Contains(text, "t1") || !strings.Contains(text, "an open transaction") {
		t.Error(text)
	}
	if !missedPoll(visible.Rebalances[1]) || p.Topics[0].Held.Txn != "secret" || p.Rebalances[0].Reason == "" {
		t.Errorf("a cause is lost, or the shared value was changed: %v, %v", visible, p)
	}
}

func TestFindingsOfManyLaggingGroupsAreMerged(t *testing.T) {
	s := healthySnapshot()
	for i := range 25 {
		p := progressOf(lagging(240, 480))
		p.Group = fmt.Sprint("g", i)
		s.Groups = append(s.Groups, p)
	}
	if found := RunChecks(s, Checks()); len(found) != 25 || len(MergeFindings(found)) != 1 {
		t.Errorf("%+v", found)
	}
}

func TestOnlyEffectsOfDeadBrokerAreGroupedUnderIt(t *testing.T) {
	s := healthySnapshot()
	delete(s.Nodes, 2)
	s.Brokers[1].State, s.Live = "fenced", []Listener{s.Live[0], s.Live[2]}
	s.Topics = []Topic{
		{Name: "a", Partitions: []Partition{{Leader: -1, Replicas: []int32{2}, ISR: []int32{2}}}},
		{Name: "b", MinISR: 2, Partitions: []Partition{{Leader: 1, Replicas: all, ISR: []int32{1}}}},
	}
	var got []string
	for _, f := range RunChecks(s, Checks()) {
		got = append(got, f.ID+"<"+f.Cause)
	}
	// Broker 3 is alive, and is out of sync for an unrelated reason.
	want := "broker-down< leaderless<broker 2 under-replicated<broker 2 under-min-isr< under-replicated< single-replica<"
	if strings.Join(got, " ") != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestLeaderlessPartitionWithLiveReplicaIsAttributedToQuorumLoss(t *testing.T) {
	s := healthySnapshot()
	delete(s.Nodes, 2)
	delete(s.Nodes, 3)
	s.Controller = -1
	placed(-1, all, all)(s)
	found := RunChecks(s, Checks())
	last := found[len(found)-1]
	if CountRootCauses(found) != 2 || last.ID != "leaderless" || last.Fix != "start brokers 2 and 3" {
		t.Errorf("%+v", found)
	}
}

func TestOnlyAGroupWithoutLagIsUpToDate(t *testing.T) {
	for read, want := range map[int64]DiagnosisReason{1800: ReasonUpToDate, 1700: ReasonKeepingUp, 46: ReasonBehind} {
		p := progressOf(recent(read, 1800))
		rates, _ := GroupRatesOf(p)
		if got := DiagnoseGroup(p)[0].Reason; got != want || (rates.TimeToCatchUp == 0) == (want == ReasonBehind) {
			t.Errorf("%d of 1800 read: %s and caught up in %v, want %s", read, got, rates.TimeToCatchUp, want)
		}
	}
}

func TestTypicalCommitDelayIsNotAWarning(t *testing.T) {
	const m = time.Minute
	sink := kctlmsg.TypicalCommitDelay{WaitMs: (30 * m).Milliseconds(), Rounds: 2}
	for name, c := range map[string]struct {
		habit        kctlmsg.TypicalCommitDelay
		offset       int64
		waited, lags time.Duration
		warns        bool
	}{
		"an added partition":        {busy, 0, 5 * m, 5 * m, false},
		"that nobody ever reads":    {busy, 0, 11 * m, 11 * m, true},
		"an old partition":          {busy, 7, 5 * m, 5 * m, true},
		"a sink before its commit":  {sink, 7, 50 * m, 65 * m, false},
		"that was behind after one": {sink, 7, 20 * m, 90 * m, true},
	} {
		p := kctlmsg.GroupProgress{AtMs: ago(0), Members: 1, Activity: kctlmsg.Activity{Habit: c.habit}}
		p.Topics = []kctlmsg.TopicProgress{{
			Subscribed: true, Lag: 100, TimeLagMs: c.lags.Milliseconds(), SpanMs: 60_000, Read: 75, Arrived: 100,
			Waiting: kctlmsg.LongestStalledPartition{Partitions: 1, Partition: 3, Offset: c.offset, SinceMs: ago(c.waited)},
		}}
		if first := DiagnoseGroup(p)[0]; (first.Severity == Warning) != c.warns {
			t.Errorf("%s: %+v", name, first)
		}
	}
}
