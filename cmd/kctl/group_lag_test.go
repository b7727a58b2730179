package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/checkcmd"
	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// subscribe adds a member that is assigned all partitions of the topics, and does not commit.
func (w harness) subscribe(group string, topics ...string) *kgo.Client {
	cl := w.client(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topics...), kgo.DisableAutoCommit(),
		kgo.SessionTimeout(30*time.Minute))
	w.waitUntil("the member has joined", func() bool { _, generation := cl.GroupMetadata(); return generation > 0 })
	w.expect("group wait --state Stable "+group, 0)
	return cl
}

func TestChangelogTopicsAreNotCountedInTheLag(t *testing.T) {
	t.Parallel()
	s := startFakeClockCluster(t, 1, karsttest.Topic("in", 1), karsttest.Topic("plain-changelog", 1),
		karsttest.Topic("t-changelog", 2, "cleanup.policy=compact"),
		karsttest.Topic("prices", 1, "cleanup.policy=compact"),
		karsttest.Topic("w-changelog", 1, "cleanup.policy=compact,delete"))
	for _, topic := range []string{"in", "prices", "plain-changelog", "t-changelog", "w-changelog"} {
		r := &kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("v"), Timestamp: s.now().Add(-time.Hour)}
		s.check(s.cl.ProduceSync(t.Context(), r).FirstErr())
	}
	for _, group := range []string{"app", "second", "reader", "stuck"} {
		s.commit(group, "in", 1)
	}
	s.check(s.adm.CommitAllOffsets(t.Context(), "reader",
		kadm.Offsets{"t-changelog": {1: {Partition: 1, LeaderEpoch: -1}}}))
	s.subscribe("app", "in", "t-changelog", "w-changelog")
	s.subscribe("second", "in", "plain-changelog") // the topic is not compacted
	s.subscribe("reader", "in", "t-changelog")     // the group has an offset in the topic
	s.subscribe("stuck", "in", "prices")           // a compacted input
	s.subscribe("new", "t-changelog")              // the group has no offset at all

	s.expect("check lag app --crit 1 --time-lag 10m", exit.OK, "lag=0")
	s.expect("group list app -o jsonl", 0, `"topics":3,"lag":0,"time_lag_seconds":0,`, `"progress":"up-to-date"`)
	s.expect("group describe app", 0, "^Up to date", `total lag 0 \(max 0\)`, "not counted: t-changelog,w-changelog",
		`t-changelog +0 +no offset +1 +1 +60m`)
	_, stderr, status := execute(t, "", s.argv("group wait app")...)
	if status != 0 || !strings.Contains(stderr, "t-changelog, w-changelog") {
		t.Errorf("group wait exits with %d: %s", status, stderr)
	}
	testkit.AwaitCostly(t, func() error {
		scrape, list := s.page("/metrics"), s.page("/groups?format=csv")
		if sample(scrape, `karst_group_lag{group="reader",topic="t-changelog"}`) != 1 {
			return fmt.Errorf("the metrics lack the lag of reader:\n%s", scrape)
		}
		for group, topic := range map[string]string{"second": "plain-changelog", "new": "t-changelog", "stuck": "prices"} {
			if sample(scrape, fmt.Sprintf("karst_group_time_lag_seconds{group=%q,topic=%q}", group, topic)) != 3600 {
				return fmt.Errorf("the metrics lack the time lag of %s:\n%s", group, scrape)
			}
		}
		changelogs := regexp.MustCompile(`karst_group_.*group="app",topic="[tw]-changelog".*`).FindAllString(scrape, -1)
		return testkit.ErrorUnless(changelogs == nil && strings.Contains(list, "app,Stable,classic,1,3,0,0,up-to-date"),
			"the metrics have %q, and the console lists\n%s", changelogs, list)
	})
	if page := s.page("/group?name=app"); !strings.Contains(page, ">changelog, excluded from group lag<") {
		t.Errorf("the console does not mark the changelog topics:\n%s", page)
	}
	s.expect("group wait stuck --lag 0 --timeout 1s", exit.Timeout)
	s.expect("check lag --crit 1 reader", checkcmd.ExitCritical, "lag=1")
	for _, group := range []string{"second", "new", "stuck"} {
		s.expect("check lag --time-lag 10m "+group, checkcmd.ExitCritical, "lag=1")
	}
}

// A consumer that starts at the end commits only in the partitions in which it has received a record.
func TestPartitionWithoutAnOffsetAddsNoTimeLagToAConsumingGroup(t *testing.T) {
	t.Parallel()
	s := startFakeClockCluster(t, 1, karsttest.Topic("t", 2))
	s.fill("t", "new", 1)
	old := &kgo.Record{Topic: "t", Partition: 1, Timestamp: s.now().Add(-time.Hour)}
	s.check(s.cl.ProduceSync(t.Context(), old).FirstErr())
	s.commit("live", "t", 1)
	s.commit("stopped", "t", 1)
	s.subscribe("live", "t")

	s.expect("check lag live --time-lag 10m", exit.OK, "lag=1;; time_lag=0.000s")
	s.expect("check lag stopped --time-lag 10m", checkcmd.ExitCritical)
	s.expect("group list live -o jsonl", exit.OK, `"lag":1,"time_lag_seconds":0,`)
	// The group may not have begun to read the partition, so a script must not continue.
	for _, condition := range []string{"--lag 0", "--time-lag 10m"} {
		s.expect("group wait live --timeout 1s "+condition, exit.Timeout)
	}
	testkit.AwaitCostly(t, func() error {
		scrape := s.page("/metrics")
		live := sample(scrape, `karst_group_time_lag_seconds{group="live",topic="t"}`)
		stopped := sample(scrape, `karst_group_time_lag_seconds{group="stopped",topic="t"}`)
		return testkit.ErrorUnless(live == 0 && stopped == 3600, "the time lags are %v and %v, want 0 and 3600", live, stopped)
	})
}

func TestTopicWithAnUnreadableCleanupPolicyCountsInTheLag(t *testing.T) {
	t.Parallel()
	w := startSingleBroker(t, karsttest.Topic("in", 1), karsttest.Topic("t-changelog", 1, "cleanup.policy=compact"),
		karsttest.Setting("authorizer.class.name", "karst"), karsttest.Setting("allow.everyone.if.no.acl.found", "true"))
	w.check(w.cl.ProduceSync(t.Context(), &kgo.Record{Topic: "t-changelog", Key: []byte("k")}).FirstErr())
	w.commit("app", "in", 0)
	w.subscribe("app", "in", "t-changelog")
	w.expect("check lag app --crit 1", exit.OK, "lag=0")
	w.expect("kafka-acls --add --allow-principal User:ANONYMOUS --operation Read --topic t-changelog", 0)
	w.expect("check lag app --crit 1", checkcmd.ExitCritical, "lag=1")
}

// bytesOut returns how many bytes of a topic the first broker has sent to consumers.
func (s fakeClockCluster) bytesOut(topic string) float64 {
	return max(0, sample(s.page("/metrics"), fmt.Sprintf("karst_topic_bytes_out_total{topic=%q}", topic)))
}

func TestLagCommandsDoNotDownloadTheBacklog(t *testing.T) {
	t.Parallel()
	s := startFakeClockCluster(t, 1, karsttest.Topic("t", 2))
	s.fill("t", "value", 100, 100)
	s.commit("both", "t", 0, 50)
	s.commit("one", "t", 0)
	fetchedBy := func(line string, status int, patterns ...string) float64 {
		before := s.bytesOut("t")
		s.expect(line, status, patterns...)
		return s.bytesOut("t") - before
	}
	for line, want := range map[string]string{
		"group describe both":                           `total lag 150 .* time lag \d`,
		"group list both -o jsonl":                      `"lag":150,"time_lag_seconds":\d`,
		"group watch both -n 2 --every 1ms":             `total lag 150 .* time lag \d`,
		"group wait both --lag 150 --time-lag 1h":       `both .* 150 `,
		"check lag both --time-lag 1h":                  `lag=150;; time_lag=\d`,
		"kafka-consumer-groups --describe --group both": `50 +100 +50`,
	} {
		if n := fetchedBy(line, 0, want); n != 0 {
			t.Errorf("kctl %s fetches %v bytes", line, n)
		}
	}
	// The coordinator does not measure the partition that has no offset.
	once := fetchedBy("group describe one", 0, `no offset +100 +100 +\d`)
	thrice := fetchedBy("group watch one -n 3 --every 1ms", 0, `(?s)(no offset +100 +100 +\d.*){3}`)
	if once == 0 || thrice != once {
		t.Errorf("one measurement fetches %v bytes, and three fetch %v", once, thrice)
	}
}

func TestRepeatedMeasurementNoticesChangesOfTheNextRecord(t *testing.T) {
	t.Parallel()
	s := startFakeClockCluster(t, 1, karsttest.Topic("t", 1))
	write := func(cl *kgo.Client, hours time.Duration) {
		r := &kgo.Record{Topic: "t", Timestamp: s.now().Add(-hours * time.Hour)}
		s.check(cl.ProduceSync(t.Context(), r).FirstErr())
	}
	var meter groupops.LagMeter
	finds := func(behind, hours int) {
		t.Helper()
		testkit.AwaitCostly(t, func() error {
			return s.checkNextRecordSearch(&meter, expectedLag{group: "g", behind: behind, hours: hours})
		})
	}
	txn := s.transactional("open")
	write(txn, 5)
	s.commit("g", "t", 0)
	finds(1, 5)
	finds(1, 5)
	s.check(txn.EndTransaction(t.Context(), kgo.TryAbort))
	finds(0, 0)
	write(s.cl, 3)
	finds(1, 3)

	before := s.bytesOut("t")
	write(s.cl, 2)
	finds(2, 3)
	if n := s.bytesOut("t") - before; n != 0 {
		t.Errorf("a new record at the log end caused a fetch of %v bytes", n)
	}
	s.expect("topic trim t --before-offset 3 --yes", 0)
	finds(4, 2) // three offsets count as lost
}

func TestConsoleShowsNoConsumptionRateForAReset(t *testing.T) {
	t.Parallel()
	s := startFakeClockCluster(t, 1, karsttest.Topic("t", 1))
	s.write(s.cl, "t", 0, 1000)
	s.commit("reset", "t", 0)
	for minute := range int64(8) { // a consumer with manual assignment commits without being a member
		s.commit("assigned", "t", 60*minute)
		s.advanceMinute()
	}
	s.commit("assigned", "t", 480)
	s.expect("group reset reset --to 600 --yes", 0)
	for group, want := range map[string]string{
		"reset": `"catches_up_in":null,.*"reads":null`, "assigned": `"catches_up_in":\d.*"reads":\d`,
	} {
		page := strings.Join(strings.Fields(s.page("/group?format=json&name="+group)), "")
		if !regexp.MustCompile(want).MatchString(page) {
			t.Errorf("group %s: want %s in\n%s", group, want, page)
		}
	}
}

func TestConsoleMarksEveryStuckPartition(t *testing.T) {
	t.Parallel()
	s := startFakeClockCluster(t, 1, karsttest.Topic("a", 3), karsttest.Topic("b", 2))
	s.fill("a", "v", 9, 9, 9)
	s.fill("b", "v", 9, 9)
	for _, group := range []string{"stopped", "working"} {
		s.commit(group, "a", 0, 0, 9)
		s.commit(group, "b", 0, 0)
	}
	s.subscribe("stopped", "a", "b")
	working := fakeMember{harness: s.harness, group: "working", topic: "a"}
	working.id, working.generation = s.subscribe("working", "a", "b").GroupMetadata()
	s.measure()
	for minute := range int64(3) {
		working.commitAt(minute + 1) // in one partition only
		s.advanceMinute()
	}
	for group, want := range map[string]struct{ stuck, skips int }{"stopped": {4, 0}, "working": {3, 3}} {
		page := s.page("/group?name=" + group)
		if strings.Count(page, "<small>stuck<") != want.stuck || strings.Count(page, "Skip this record") != want.skips {
			t.Errorf("group %s: want %+v in\n%s", group, want, page)
		}
	}
}
