package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func (s fakeClockCluster) advance(d time.Duration) { s.millis.Add(d.Milliseconds()) }

// restartAll gives every group a new coordinator.
func (s *fakeClockCluster) restartAll() {
	for id := 1; id <= 3; id++ {
		s.cluster.Broker(id).Restart()
		s.expect("cluster health --wait --brokers 3", 0)
	}
	s.harness, s.privateClient = newHarness(s.T, s.addr), s.kctlClient() // the old clients have closed connections
	s.measure()
}

// startConsumer returns a consumer that has already received a record.
func (s fakeClockCluster) startConsumer(topic string, opts ...kgo.Opt) *kgo.Client {
	cl := s.client(append(opts, kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100*time.Millisecond))...)
	s.waitUntil("a record is read", func() bool { return cl.PollFetches(s.Context()).NumRecords() > 0 })
	return cl
}

func TestDeadConsumersOfEveryGroupTypeAreDetectedAfterRestart(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Topic("t", 1), karsttest.Topic("quiet", 1))
	s.write(s.cl, "t", 0, 1)
	s.write(s.cl, "quiet", 0, 5)
	visit := func(group string) {
		m := s.joinClassic(group, "t")
		m.commitAt(1)
		m.missPoll()
	}
	visit("nightly")
	s.advance(23 * time.Hour)
	classics := []fakeMember{s.joinClassic("classic", "t"), s.joinClassic("nightly", "t"), s.joinClassic("calm", "quiet")}
	for _, m := range append(classics, s.joinStreams("streams", "t")) {
		m.commitAt(1)
	}
	s.expect("share-group reset share --to start --topic t --allow-new-topics --yes", 0)
	consumer := s.startConsumer("t", kgo.ConsumerGroup("consumer"), kgo.ServerSideBalancer())
	s.check(consumer.CommitUncommittedOffsets(t.Context()))
	worker := s.startConsumer("t", kgo.ShareGroup("share"))
	for range 4 {
		s.advance(4 * time.Minute)
		s.commit("alone", "t", 1)
	}
	visit("trial")
	for _, m := range classics {
		m.missPoll()
	}
	consumer.Close()
	worker.Close()
	left, err := (&kmsg.StreamsGroupHeartbeatRequest{Group: "streams", MemberID: "m", MemberEpoch: -1}).RequestWith(
		t.Context(), s.cl.Broker(int(s.adm.FindGroupCoordinators(t.Context(), "streams")["streams"].NodeID)))
	s.check(err)
	s.check(kerr.ErrorForCode(left.ErrorCode))

	const doctor = "doctor --only group-stopped,group-trouble -o jsonl"
	s.write(s.cl, "t", 0, 1)
	s.advance(2 * time.Minute)
	s.write(s.cl, "t", 0, 1)
	s.expect(doctor, 0, "group classic")
	s.advance(20 * time.Hour)
	want := []string{`"info".*group trial`, `"info".*group nightly`, "!calm"}
	for _, group := range []string{"classic", "consumer", "streams", "share", "alone"} {
		want = append(want, `"warning".*group `+group+`.*records have arrived since`)
	}
	s.expect(doctor, exit.Unhealthy, want...)
	s.restartAll()
	s.expect(doctor, exit.Unhealthy, want...)
	s.expect("cluster health --wait", 0, "group-stopped|groups were not checked")

	s.joinClassic("classic", "t").commitAt(3)
	s.expect("group delete consumer streams share alone --yes", 0)
	s.expect(doctor, 0, "!classic")
}

// The topic's only replica is on one broker, so most coordinators must ask that broker for the log
// start offset.
func TestGroupDataLossIsReportedUntilDismissed(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t)
	const doctor = "doctor --only group-lost-records,group-trouble -o jsonl"
	s.expect("topic create t -p 1 -r 3", 0)
	s.expect("topic create far --assignments 0:"+fmt.Sprint(s.coordinatorOf("far")%3+1), 0)
	s.write(s.cl, "t", 0, 10)
	s.write(s.cl, "far", 0, 10)
	for _, group := range []string{"classic", "consumer", "reset", "skipped"} {
		s.commit(group, "t", 2)
	}
	s.commit("far", "far", 2)
	s.expect("share-group reset share --to 2 --topic t --allow-new-topics --yes", 0)
	quick, slow := s.joinClassic("quick", "t"), s.joinClassic("slow", "t")
	s.advance(time.Second)
	quick.commitAt(4)
	slow.commitAt(2)
	s.expect("group reset skipped --to end --yes", 0)
	s.expect("topic trim t --before-offset 8 --yes", 0)
	s.expect("topic trim far --before-offset 8 --yes", 0)
	s.expect("consume t -g classic -s start -n 2", 0)
	s.expect("consume far -g far -s start -n 2", 0)
	s.check(s.startConsumer("t", kgo.ConsumerGroup("consumer"), kgo.ServerSideBalancer()).CommitUncommittedOffsets(t.Context()))
	s.startConsumer("t", kgo.ShareGroup("share"))
	slow.commitAt(10)  // a fetch at its offset was out of range
	quick.commitAt(10) // it had read the records
	s.expect("doctor --only group-trouble", 0, "group reset +The group has lost 6", "!nothing to do")
	s.expect("group reset reset --to end --yes", 0)

	losers, want := []string{"classic", "consumer", "share", "slow", "far"}, []string{`!"group (quick|reset|skipped)"`}
	for _, group := range losers {
		want = append(want,
			`"warning".*group `+group+`.*The group has lost (up to )?6 records.*kctl group dismiss-loss `+group+" --yes")
	}
	s.advance(50 * time.Hour)
	slow.commitAt(10)
	s.restartAll()
	s.expect("group dismiss-loss slow --dry-run", 0, "slow +t +6 .*planned")
	s.expect(doctor, exit.Unhealthy, want...)
	for _, group := range losers {
		s.expect("group dismiss-loss "+group+" --yes", 0, "done")
	}
	s.expect("doctor --only group-lost-records", 0, "nothing to do")
	s.restartAll()
	s.expect("doctor --only group-lost-records", 0, "nothing to do")
}

func (s fakeClockCluster) coordinatorOf(group string) (id int32) {
	s.waitUntil("the group has a coordinator", func() bool {
		found := s.adm.FindGroupCoordinators(s.Context(), group)[group]
		id = found.NodeID
		return found.Err == nil
	})
	return id
}

func TestAbandonedGroupsDoNotDisplaceLagMetricsOfLiveGroups(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t)
	s.expect("topic create t -p 300 -r 1", 0)
	s.write(s.cl, "t", 0, 5)
	s.joinClassic("live", "t").commitAt(1)
	const abandoned = 250
	for i := range abandoned {
		s.advance(time.Millisecond)
		s.commit(fmt.Sprint("old-", i), "t", 2)
	}
	s.measure()
	var metrics string
	var leftOut int
	// A scrape that cannot wait for a measurement returns the previous one.
	s.waitUntil("every group has a series or is counted as left out", func() bool {
		metrics, leftOut = "", 0
		for id := 1; id <= 3; id++ {
			metrics += s.get(s.cluster.Broker(id), "/metrics")
		}
		for line := range strings.Lines(metrics) {
			var n int
			if _, err := fmt.Sscanf(line, "karst_group_groups_left_out %d", &n); err == nil {
				leftOut += n
			}
		}
		return strings.Count(metrics, "karst_group_lag{")+leftOut == abandoned+1
	})
	for group, want := range map[string]bool{"live": true, "old-249": true, "old-0": false} {
		if strings.Contains(metrics, `karst_group_lag{group="`+group+`"`) != want {
			t.Errorf("%s has a series: %t", group, !want)
		}
	}
	const sentence = "The group has no members, but still has 3 records left to consume."
	s.expectDiagnosis("old-0", "no-members", sentence)
	s.whenMeasured(func(s fakeClockCluster) {
		s.expect("doctor --only groups-left-out", 0, fmt.Sprintf("info .* %d groups is not monitored", leftOut))
		if list := s.expect("group list -o jsonl", 0); strings.Count(list, sentence) != abandoned {
			s.Errorf("the list does not have the lag of %d groups:\n%s", abandoned, list)
		}
		if page := s.page("/groups"); !strings.Contains(page, "too many groups to measure") {
			s.Errorf("the console does not say that groups are left out:\n%s", page)
		}
	})
}
