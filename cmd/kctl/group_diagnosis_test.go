package main

import (
	"html"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// fakeClockCluster is a cluster whose wall clock advances only when the test advances it.
type fakeClockCluster struct {
	harness
	cluster       *karsttest.Cluster
	millis        *atomic.Int64
	privateClient *kgo.Client // for private requests
}

func newFakeClockCluster(t *testing.T, opts ...karsttest.Option) fakeClockCluster {
	return startFakeClockCluster(t, 3, opts...)
}

func startFakeClockCluster(t *testing.T, brokers int, opts ...karsttest.Option) fakeClockCluster {
	s := fakeClockCluster{millis: new(atomic.Int64)}
	s.millis.Store(time.Now().UnixMilli())
	s.cluster = karsttest.StartCluster(t, brokers, withFastGroups(append(opts, karsttest.Clock(s.now),
		karsttest.Setting("karst.http.addr", "127.0.0.1:0"), karsttest.Setting("karst.console", "true"),
		karsttest.Setting("group.consumer.session.timeout.ms", "1h"),
		karsttest.Setting("group.streams.session.timeout.ms", "1h"),
		karsttest.Setting("group.streams.initial.rebalance.delay.ms", "0"),
		karsttest.Setting("share.coordinator.state.topic.num.partitions", "1"))...)...)
	s.harness = newHarness(t, s.cluster.Broker(1).Broker().Addr())
	s.privateClient = s.kctlClient()
	return s
}

// kctlClient returns a client that identifies itself as kctl, so that brokers offer it the private
// APIs.
func (w harness) kctlClient(opts ...kgo.Opt) *kgo.Client {
	return w.client(append(opts, kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "test"))...)
}

func (s fakeClockCluster) now() time.Time { return time.UnixMilli(s.millis.Load()) }

// measure waits until the coordinator has completely measured the lag of every group at the current
// time.
func (s fakeClockCluster) measure() {
	s.waitUntil("all groups are measured", func() bool {
		lags, err := kctlmsg.GroupLags.Call(s.Context(), s.privateClient.SeedBrokers()[0], kctlmsg.GroupLagsRequest{Progress: true})
		s.check(err)
		return !lags.Partial && !slices.ContainsFunc(lags.Progress, func(g kctlmsg.GroupProgress) bool {
			return slices.ContainsFunc(g.Topics, func(t kctlmsg.TopicProgress) bool { return t.Unmeasured > 0 })
		})
	})
}

// advanceMinute advances the clock by a minute and measures the lag. It also measures beforehand,
// so that none of the broker's own measurements spans the jump.
func (s fakeClockCluster) advanceMinute() {
	s.measure()
	s.millis.Add(time.Minute.Milliseconds())
	s.measure()
}

func (s fakeClockCluster) write(cl *kgo.Client, topic string, partition int32, n int) {
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Topic: topic, Partition: partition, Timestamp: s.now()}
	}
	s.check(cl.ProduceSync(s.Context(), records...).FirstErr())
}

func (s fakeClockCluster) page(path string) string { return s.get(s.cluster.Broker(1), path) }

func (w harness) get(b *karsttest.Broker, path string) string {
	resp, err := http.Get("http://" + b.Broker().HTTPAddr() + path)
	w.check(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	w.check(err)
	return html.UnescapeString(string(body))
}

// incompleteOutput matches the output of kctl and the console when a broker has not responded in
// time.
var incompleteOutput = regexp.MustCompile(`did not respond|not-checked|may be missing|could not be measured`)

// whenMeasured runs checks that change nothing. On a busy machine, a broker can miss the timeout of a
// measurement. The checks are repeated only if each failure includes output that reports this.
func (s fakeClockCluster) whenMeasured(checks func(s fakeClockCluster)) {
	s.Helper()
	var failures []string
	s.failures = &failures
	s.waitUntil("every broker responds in time", func() bool {
		failures = nil
		checks(s)
		return len(failures) == 0 || slices.ContainsFunc(failures, func(f string) bool { return !incompleteOutput.MatchString(f) })
	})
	for _, f := range failures {
		s.Error(f)
	}
}

// expectDiagnosis expects a sentence as the first line of `group describe`, in `group list`, and on
// the console's page for the group.
func (s fakeClockCluster) expectDiagnosis(group, reason, sentence string) {
	s.Helper()
	s.whenMeasured(func(s fakeClockCluster) {
		if text := s.expect("group describe "+group, 0); !strings.HasPrefix(text, sentence+"\n") {
			s.Errorf("kctl says of %s: %q, want %q", group, text, sentence)
		}
		if row := s.expect("group list -o jsonl "+group, 0); !strings.Contains(row, `"progress":"`+reason+`","why":"`+sentence) {
			s.Errorf("the list has %s, want %s: %q", row, reason, sentence)
		}
		if page := s.page("/group?name=" + group); !strings.Contains(page, ">"+sentence+"<") {
			s.Errorf("the console lacks %q in\n%s", sentence, page)
		}
	})
}

// fakeMember sends the requests of a consumer, so that the test controls what it commits and when
// it leaves.
type fakeMember struct {
	harness
	group, topic, id string
	generation       int32
}

func (w harness) joinClassic(group, topic string) fakeMember {
	m := fakeMember{harness: w, group: group, topic: topic}
	subscription := kmsg.ConsumerMemberMetadata{Topics: []string{topic}}
	w.waitUntil("the member has joined", func() bool {
		joined, err := (&kmsg.JoinGroupRequest{
			Group: group, MemberID: m.id, SessionTimeoutMillis: 1_800_000, RebalanceTimeoutMillis: 600_000,
			ProtocolType: "consumer",
			Protocols:    []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
		}).RequestWith(w.Context(), w.cl)
		if err == nil {
			m.id, m.generation = joined.MemberID, joined.Generation
		}
		return err == nil && joined.ErrorCode == 0
	})
	assignment := kmsg.ConsumerMemberAssignment{
		Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: topic, Partitions: []int32{0}}},
	}
	synced, err := (&kmsg.SyncGroupRequest{
		Group: group, MemberID: m.id, Generation: m.generation, ProtocolType: new("consumer"), Protocol: new("range"),
		GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{{MemberID: m.id, MemberAssignment: assignment.AppendTo(nil)}},
	}).RequestWith(w.Context(), w.cl)
	w.check(err)
	w.check(kerr.ErrorForCode(synced.ErrorCode))
	return m
}

func (w harness) joinConsumer(group, topic string) fakeMember {
	m := fakeMember{harness: w, group: group, topic: topic, id: "m"}
	w.waitUntil("the member has joined", func() bool {
		joined, err := (&kmsg.ConsumerGroupHeartbeatRequest{
			Group: group, MemberID: m.id, RebalanceTimeoutMillis: 600_000, SubscribedTopicNames: []string{topic},
			Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{},
		}).RequestWith(w.Context(), w.cl)
		if err == nil {
			m.generation = joined.MemberEpoch
		}
		return err == nil && joined.ErrorCode == 0
	})
	return m
}

func (w harness) joinStreams(group, topic string) fakeMember {
	m, none := fakeMember{harness: w, group: group, topic: topic, id: "m"}, []kmsg.TaskIDs{}
	w.waitUntil("the member has tasks", func() bool {
		coordinator := w.adm.FindGroupCoordinators(w.Context(), group)[group] // kgo does not route this
		if coordinator.Err != nil {
			return false
		}
		joined, err := (&kmsg.StreamsGroupHeartbeatRequest{
			Group: group, MemberID: m.id, RebalanceTimeoutMillis: 600_000, ProcessID: new("p"),
			ActiveTasks: none, StandbyTasks: none, WarmupTasks: none,
			Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{
				Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{
					{SubtopologyID: "0", SourceTopics: []string{topic}},
				},
			},
		}).RequestWith(w.Context(), w.cl.Broker(int(coordinator.NodeID)))
		if err == nil {
			m.generation = joined.MemberEpoch
		}
		return err == nil && len(joined.ActiveTasks) > 0
	})
	return m
}

func (m fakeMember) commitAt(offset int64) {
	topics, err := m.adm.ListTopics(m.Context(), m.topic)
	m.check(err)
	done, err := (&kmsg.OffsetCommitRequest{
		Group: m.group, MemberID: m.id, Generation: m.generation,
		Topics: []kmsg.OffsetCommitRequestTopic{{
			Topic: m.topic, TopicID: topics[m.topic].ID,
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}},
		}},
	}).RequestWith(m.Context(), m.cl)
	m.check(err)
	m.check(kerr.ErrorForCode(done.Topics[0].Partitions[0].ErrorCode))
}

// missPoll leaves as Java's consumer does after max.poll.interval.ms.
func (m fakeMember) missPoll() {
	left, err := (&kmsg.LeaveGroupRequest{Group: m.group, Members: []kmsg.LeaveGroupRequestMember{
		{MemberID: m.id, Reason: new("consumer poll timeout has expired.")},
	}}).RequestWith(m.Context(), m.cl)
	m.check(err)
	m.check(kerr.ErrorForCode(left.Members[0].ErrorCode))
}

func (w harness) transactional(id string) *kgo.Client {
	cl := w.client(kgo.TransactionalID(id), kgo.TransactionTimeout(15*time.Minute))
	w.check(cl.BeginTransaction())
	return cl
}

// Each group consumes the topic of the same name, and behaves differently during three minutes.
func TestKctlAndConsoleExplainConsumerLag(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := newFakeClockCluster(t, karsttest.Topic("slow", 1), karsttest.Topic("fast", 1), karsttest.Topic("stuck", 5),
		karsttest.Topic("held", 1), karsttest.Topic("done", 1), karsttest.Topic("polls", 1), karsttest.Topic("lost", 1),
		karsttest.Topic("idle", 1, "retention.ms=7380000"))
	began := s.now().UTC()
	for topic, n := range map[string]int{"slow": 1000, "fast": 5400, "idle": 5, "lost": 10} {
		s.write(s.cl, topic, 0, n)
		s.commit(topic, topic, 0)
	}
	s.write(s.cl, "stuck", 4, 9)
	s.commit("stuck", "stuck", 0, 0, 0, 0, 7)
	s.expect("topic trim lost --before-offset 6 --yes", 0)
	s.expect("share-group reset jobs --to start --topic slow --allow-new-topics --yes", 0)
	// Two groups have read a transaction, and have committed the offset of its marker, as most
	// clients do.
	payments := s.transactional("payments")
	s.write(payments, "held", 0, 2)
	s.write(payments, "done", 0, 2)
	s.check(payments.EndTransaction(t.Context(), kgo.TryCommit))
	s.commit("held", "held", 2)
	s.commit("done", "done", 2)
	s.check(payments.BeginTransaction())
	s.write(payments, "held", 0, 4)
	s.commit("dirty", "held", 7) // it reads uncommitted records

	slow, fast, polls := s.joinClassic("slow", "slow"), s.joinConsumer("fast", "fast"), s.joinClassic("polls", "polls")
	s.joinClassic("stuck", "stuck")
	s.joinConsumer("held", "held")
	s.joinClassic("done", "done")
	s.joinClassic("dirty", "held")
	slowApp, fastApp := s.joinStreams("slow-app", "slow"), s.joinStreams("fast-app", "fast")
	slowApp.commitAt(0)
	fastApp.commitAt(0)
	s.joinStreams("held-app", "held").commitAt(2)
	s.joinStreams("stuck-app", "lost").commitAt(7)
	s.measure()
	s.expectDiagnosis("slow", "behind", "The group has 1,000 new records to consume.")
	s.advanceMinute()
	for minute := range int64(2) {
		s.write(s.cl, "slow", 0, 480)
		slow.commitAt(240 * (minute + 1))
		slowApp.commitAt(240 * (minute + 1))
		s.write(s.cl, "fast", 0, 120)
		fast.commitAt(1020 * (minute + 1))
		fastApp.commitAt(1020 * (minute + 1))
		polls.missPoll()
		polls = s.joinClassic("polls", "polls")
		s.advanceMinute()
	}
	polls.missPoll()
	s.joinClassic("polls", "polls")

	for _, kind := range []string{"", "-app"} { // consumers, and Kafka Streams
		s.expectDiagnosis("held"+kind, "held", "The group has been blocked by transaction payments for 3 minutes, at offset 3 of partition 0.")
		s.expectDiagnosis("slow"+kind, "falling-behind", "The group consumes 4 records/s while producers write 8/s, so its lag "+
			"is growing. The group is now 1,480 records behind.")
		s.expectDiagnosis("fast"+kind, "catching-up", "The group will catch up in 4 minutes: it consumes 17 records/s while producers write 2/s.")
	}
	s.expectDiagnosis("stuck", "stuck", "The group has made no progress on partition 4 since "+began.Format("15:04")+" UTC.")
	s.expectDiagnosis("stuck-app", "stuck", "The group has made no progress on partition 0 since "+began.Format("15:04")+" UTC.")
	s.expectDiagnosis("idle", "will-lose", "Retention will delete unconsumed records in 2 hours.")
	s.expectDiagnosis("polls", "rebalancing", "The group rebalances every minute because member kgo exceeds max.poll.interval.ms.")
	s.expectDiagnosis("lost", "lost", "The group has lost 6 records, deleted before being consumed: "+
		"its committed offsets are below the log start offset.")
	s.expectDiagnosis("jobs", "no-members", "The group has no members, but still has 1,960 records left to consume.")
	s.expectDiagnosis("done", "up-to-date", "Up to date.")
	s.expectDiagnosis("dirty", "up-to-date", "Up to date.")
	s.expect("doctor --only group-trouble", exit.Unhealthy, "group slow +The group consumes", "info +group-trouble +group idle",
		"!group (fast|done|dirty|jobs|polls|held|stuck)")
	for path, want := range map[string][]string{
		"/group?name=stuck": {`href="/topic/record?name=stuck&partition=4&offset=7"`},
		"/group?name=fast":  {">17/s<", ">2/s<", ">4.0 min<"},
		"/group?name=slow":  {">never<", ">kgo-"},
	} {
		for _, text := range want {
			if page := s.page(path); !strings.Contains(page, text) {
				t.Errorf("%s lacks %s:\n%s", path, text, page)
			}
		}
	}
	s.waitUntil("the overview names a group", func() bool {
		return strings.Contains(s.page("/"), "The group consumes 4 records/s while producers write 8/s")
	})

	s.advance(7 * time.Minute) // a group that has never advanced has no known commit interval
	s.measure()
	s.expect("doctor --only group-trouble -o jsonl", exit.Unhealthy, `"warning".*group held.*blocked by`,
		`"warning".*group stuck.*partition 4`, "!group (done|dirty|jobs|polls)")

	s.check(payments.EndTransaction(t.Context(), kgo.TryCommit))
	s.waitUntil("the group is no longer held", func() bool {
		return !strings.Contains(s.expect("group describe held", 0), "blocked by")
	})
}

// The coordinator has not watched the group for long enough to call the partition stuck.
func TestSingleStalledPartitionIsReported(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := newFakeClockCluster(t, karsttest.Topic("t", 12))
	m, producer := s.joinClassic("g", "t"), s.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	topics, err := s.adm.ListTopics(t.Context(), "t")
	s.check(err)
	commit := func(offset int64) {
		req := kmsg.OffsetCommitRequest{Group: "g", MemberID: m.id, Generation: m.generation}
		req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t", TopicID: topics["t"].ID}}
		for p := range int32(12) {
			s.write(producer, "t", p, 120)
			at := kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: offset, LeaderEpoch: -1}
			if p == 4 {
				at.Offset = 7
			}
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, at)
		}
		done, err := req.RequestWith(t.Context(), s.cl)
		s.check(err)
		s.check(kerr.ErrorForCode(done.Topics[0].Partitions[0].ErrorCode))
	}
	commit(120)
	s.measure()
	commit(240)
	s.advanceMinute()
	s.expectDiagnosis("g", "falling-behind", "The group is 233 records behind, and the lag is growing by 2/s: "+
		"it consumes 22 records/s while producers write 24/s. Partition 4 is 1 minute behind, while most others are at most 1 second behind.")
	s.expect("group describe g", 0, "kctl consume t -p 4 -s 7 -n 1", "!add consumers")
}

func TestLagDiagnosisRespectsUserPermissions(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := startSecured(t, t.TempDir())
	for _, topic := range []string{"open", "salaries"} {
		s.expect("topic create "+topic+" -p 1", 0)
		s.fill(topic, "v", 3)
		s.commit("g", topic, 0)
	}
	s.expect("topic trim salaries --before-offset 3 --yes", 0)
	s.expect("user create monitor --password-file "+s.file("pw"), 0)
	s.expect("user create app --password-file "+s.file("pw"), 0)
	s.expect("acl create --allow monitor --op describe --cluster --topic open --group g", 0)
	s.expect("acl create --allow app --op describe --topic open --group g", 0)

	s.expect("group describe g", 0, "^The group has lost 3 records of topic salaries")
	for _, user := range []string{"monitor", "app"} {
		s.as(user, "pw").expect("group describe g", 0, "^The group has no members, but still has 3 records left to consume", "!salaries", "!lost")
	}
	s.as("monitor", "pw").expect("doctor --only group-trouble", 0, "!salaries", "!lost")

	s.check(s.transactional("secret").ProduceSync(t.Context(), &kgo.Record{Topic: "open"}).FirstErr())
	s.commit("g", "open", 3)
	auth := kgo.SASL(scram.Auth{User: "monitor", Pass: "pw"}.AsSha256Mechanism())
	admin, monitor := s.kctlClient(), s.on("SASL_PLAINTEXT").kctlClient(auth)
	for cl, want := range map[*kgo.Client]string{admin: "secret", monitor: ""} {
		var held kctlmsg.LongestStalledPartition
		s.waitUntil("the group stands at the transaction", func() bool {
			lags, err := kctlmsg.GroupLags.Call(t.Context(), cl.SeedBrokers()[0], kctlmsg.GroupLagsRequest{Progress: true})
			s.check(err)
			if len(lags.Progress) == 1 {
				held = lags.Progress[0].Topics[0].Held
			}
			return held.Partitions == 1
		})
		if held.Txn != want {
			t.Errorf("held by %q, want %q", held.Txn, want)
		}
	}
}

func TestDeadBrokersYieldOneFindingAndUnknownValues(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := newFakeClockCluster(t)
	s.expect("topic create scratch --assignments 0:1;1:2", 0)
	s.expect("topic create orders -p 3 -r 3", 0)
	s.fill("orders", "v", 1, 1, 1)
	s.commit("g", "orders", 0, 0, 0)
	s.expect("cluster health --wait --brokers 3", 0)
	s.cluster.Broker(2).Stop()
	s.waitUntil("broker 2 is known to be dead", func() bool {
		out, _, _ := execute(t, "", s.argv("cluster health")...)
		return strings.Contains(out, "): dead") && strings.Contains(out, "scratch (1 of 2")
	})
	const only = " --only broker-down,election-waits,leaderless,under-min-isr,under-replicated"
	s.expect("doctor"+only, exit.Unhealthy, ", 1 finding\\b", `FIX\ncritical +broker-down +broker 2 `, "!disks and network")
	s.expect("doctor -o jsonl"+only, exit.Unhealthy, `"id":"leaderless".*"cause":"broker 2"`)
	const block = `  broker-down +broker 2 .*dead.*\n(    .*\n)*    under-replicated .*start broker 2`
	s.expect("cluster health", exit.Unhealthy, "^"+block)
	s.expect("cluster status", 0, "\n"+block)
	s.expect("topic list", 0, `scratch +2 +1 +unknown `)
	s.waitUntil("the plan gives the dead broker no leaders", func() bool {
		_, plan, _ := execute(t, "", s.argv("partition reassign orders --away-from 2 -r 2")...)
		return regexp.MustCompile(`\n2 +[1-9]\d* -> \d+ +0 -> 0 `).MatchString(plan) &&
			regexp.MustCompile(`\n2,[1-9]\d*,\d+,0,0,`).MatchString(s.page("/moves/rebalance?format=csv"))
	})
	for _, path := range []string{"/", "/doctor"} {
		s.waitUntil(path+" shows the consequences below the broker", func() bool {
			_, below, _ := strings.Cut(s.page(path), ">broker-down<")
			return strings.Contains(below, "↳") && strings.Contains(below, ">under-replicated<") &&
				!strings.Contains(below, "disks and network")
		})
	}

	s.cluster.Broker(3).Stop()
	s.waitUntil("no controller is left", func() bool {
		return strings.Contains(s.expect("cluster status", 0), "leaderless unknown")
	})
	s.expect("topic list", 0, `orders +3 +3 +\S.* +unknown \(was \d\) +unknown \(was \d\)`,
		"the cluster has no controller")
	s.expect("topic list -o jsonl orders", 0, `"leaderless":null`)
	s.expect("doctor", exit.Unhealthy, `critical +no-controller .*\n(.*\n)*.*broker-down +broker 3 `,
		"!listener-unreachable")
	s.waitUntil("the groups are unknown, long before the timeout", func() bool {
		_, stderr, status := execute(t, "", s.argv("group list --timeout 10m")...)
		return status == exit.Timeout && strings.Contains(stderr, "the list of groups is unavailable: the cluster has no controller")
	})
	s.waitUntil("a plan names the cause", func() bool {
		_, stderr, status := execute(t, "", s.argv("partition rebalance --timeout 10m")...)
		return status == exit.Timeout && strings.Contains(stderr, "unavailable: the cluster has no controller")
	})
	// A client that does not retry fails immediately, as kctl's client does after a few seconds.
	_, err := kadm.NewClient(s.client(kgo.RequestRetries(0))).CreateTopic(t.Context(), 1, 1, nil, "new")
	if status, _ := exit.Classify(err); status != exit.Timeout || exit.ErrorText(err) != "the cluster has no controller" {
		t.Errorf("a change fails with status %d: %v", status, err)
	}
}
