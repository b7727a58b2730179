package main

import (
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// recently matches the age of something that a test has just done.
const recently = `\d+m?s ago`

// useTopic gives a topic a record with an old timestamp, from a producer that is not idempotent, and
// groups of every type that have caught up or have not committed an offset.
func (w harness) useTopic(topic string) {
	old := &kgo.Record{Topic: topic, Timestamp: time.Now().AddDate(0, 0, -3)}
	w.check(w.client(kgo.ClientID("shop"), kgo.DisableIdempotentWrite()).ProduceSync(w.Context(), old).FirstErr())
	w.joinClassic("billing", topic).commitAt(1)
	w.joinConsumer("fraud", topic)
	w.joinStreams("totals", topic)
	w.setShareStartOffset("jobs", topic, 1)
	w.commit("audit", topic, 1)
}

const groupsOfUsedTopic = "audit (classic, offsets only), billing (classic, 1 member), fraud (consumer, 1 member), " +
	"jobs (share, offsets only), totals (streams, 1 member)"

func TestPreviewsAndListsShowThatATopicIsInUse(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Topic("live", 3), karsttest.Topic("unused", 3))
	s.useTopic("live")
	producers := `live was last written ` + recently + `; recent producers: "shop" at 127.0.0.1 \(` + recently + `\)\n`
	groups := regexp.QuoteMeta("groups of live: " + groupsOfUsedTopic + "\n")
	for _, line := range []string{"topic delete live", "topic trim live --before-offset end"} {
		s.expect(line+" --dry-run", 0, producers, groups, "!unknown")
		s.expectAtTerminal(line, "no", exit.Failed, producers+" *"+groups)
		s.expect(line+" --dry-run -o jsonl", 0, `"writers":\[\{"client_id":"shop"`, `"groups":5,"groups_missing":\[\]`,
			`"last_write":"2[^"]*","last_write_source":"broker"`, `\{"group":"fraud","type":"consumer","members":1\}`)
	}
	s.expect("topic delete unused --dry-run", 0, "unused has no records; recent producers: none [^;]*; groups: none\n")
	s.expect("topic describe live", 0, "\nlast write: "+recently+"\nwriter \"shop\"",
		`\ngroup totals \(streams, 1 member\)\n`)
	s.expect("topic describe unused", 0, "last write: no records\n", "\ngroups: none\n")
	s.expect("topic list -o wide", 0, "GROUPS +LAST WRITE\n", `live .* 5 +`+recently, `unused .* 0 +no records`, "!warning")
	s.expect("topic list --sort last_write -o name", 0, "^live\nunused\n$")
	s.expect("topic list --sort groups --reverse -o name", 0, "^unused\nlive\n$")
	s.expect("topic list", 0, "!GROUPS")

	s.waitUntil("the console lists the usage", func() bool {
		page := strings.Join(strings.Fields(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(s.page("/topics"), " ")), " ")
		return regexp.MustCompile(`Lag Groups Last write live .* 5 ` + recently + ` unused .* 0 no records`).MatchString(page)
	})
	exported := regexp.MustCompile(`,groups,last_write\nunused,.*,0,\nlive,.*,5,2\S+Z\n`)
	if csv := s.page("/topics?format=csv&topics.sort=groups"); !exported.MatchString(csv) {
		t.Errorf("the export is %s", csv)
	}

	// A trim removes the segments, whose files have the time of the last write.
	s.expect("topic trim live --before-offset end --yes", 0)
	s.expect("topic list -o wide live", 0, recently)
}

func TestLastWriteSurvivesARestart(t *testing.T) {
	var behind atomic.Int64
	behind.Store(int64(5 * time.Hour))
	clock := karsttest.Clock(func() time.Time { return time.Now().Add(-time.Duration(behind.Load())) })
	b := karsttest.Start(t, karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 2), clock)
	w := newHarness(t, b.Bootstrap()[0])
	w.fillAged("t", 3)
	behind.Store(0)
	b.Restart()
	w.waitUntil("the last write is known", func() bool {
		return regexp.MustCompile(` 0 +5h ago\n`).MatchString(w.expect("topic list -o wide", 0))
	})
}

func TestUsageIsUnknownWithoutTheLeaderOrTheCoordinator(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Setting("offsets.topic.replication.factor", "1"))
	s.expect("topic create t --assignments 0:1;1:2;2:3", 0)
	s.fill("t", "v", 1, 1, 1)
	s.commit("g", "t", 1)
	coordinator := int(s.adm.FindGroupCoordinators(t.Context(), "g")["g"].NodeID)
	s.cluster.Broker(coordinator).Stop()
	w := newHarness(t, s.cluster.Broker(coordinator%3+1).Broker().Addr())
	w.expect("topic list -o wide", 0, `unknown +unknown\n`, "some groups may not be counted", "last write .* is unknown")
	w.expect("topic list -o jsonl", 0, `"groups":null`, `"last_write":null,"last_write_source":"unknown"`)
}

// A client that does not identify itself as kctl is offered only the requests of Apache Kafka.
func TestUsageAndDiagnosisThroughKafkasProtocol(t *testing.T) {
	testkit.SlowParallel(t)
	s := startFakeClockCluster(t, 1, karsttest.Topic("live", 2), karsttest.Topic("unused", 1))
	s.useTopic("live")
	var warnings string
	c := ops.Client{
		Kafka: s.client(kgo.MaxVersions(nil)), Admin: s.adm, Timeout: time.Minute, Now: time.Now,
		Derive: func(...kgo.Opt) (*kgo.Client, error) { return s.client(), nil },
		Warn:   func(format string, args ...any) { warnings += fmt.Sprintf(format, args...) },
	}
	topics, err := c.Topics(t.Context(), nil, false)
	s.check(err)
	usage := groupops.TopicUsage(t.Context(), c, topics, true)
	var names []string
	for _, g := range usage["live"].Groups {
		names = append(names, ops.GroupText(g))
	}
	if got := strings.Join(names, ", "); got != groupsOfUsedTopic {
		t.Errorf("the groups are %s", got)
	}
	for topic, want := range map[string]string{"live": "5, 3d ago (record timestamp)", "unused": "0, no records"} {
		if got := usage[topic].GroupCountText() + ", " + usage[topic].LastWriteText(time.Now()); got != want {
			t.Errorf("%s: got %q, want %q", topic, got, want)
		}
	}

	s.joinClassic("late", "live").commitAt(0)
	groups, err := groupops.DescribeWithLag(t.Context(), c, []string{"late"})
	s.check(err)
	groupops.FillDiagnoses(t.Context(), c, groups)
	for _, text := range []string{groups[0].RebalancesMissing, groups[0].DiagnosisMissing, warnings} {
		if !strings.Contains(text, "Apache Kafka") {
			t.Errorf("%q does not say why the coordinator's report is missing", text)
		}
	}
	if text := groups[0].Diagnosis[0].Text; !strings.Contains(text, "its consumption rate is not available") {
		t.Errorf("the diagnosis is %q", text)
	}
}

func TestDiagnosisNeedsNoPermissionOnTheCluster(t *testing.T) {
	testkit.SlowParallel(t)
	s := startFakeClockCluster(t, 1, karsttest.Topic("t", 1), karsttest.Setting("authorizer.class.name", "karst"),
		karsttest.Setting("allow.everyone.if.no.acl.found", "true"))
	_, err := s.adm.CreateACLs(t.Context(), kadm.NewACLs().Allow("User:ops").Clusters().Operations(kadm.OpAll).
		ResourcePatternType(kadm.ACLPatternLiteral))
	s.check(err)
	s.awaitStatus("cluster status", exit.Denied, "cluster")
	s.write(s.cl, "t", 0, 9)
	s.joinClassic("g", "t").commitAt(7)
	for range 4 {
		s.advanceMinute()
	}
	s.expect("group list", 0, " stuck", "!warning")
	s.expect("group describe g", 0, "no progress", "FIX", "!warning")
}

func TestATeamSeesItsOwnGroupsAndTopicsAsAnAdministratorDoes(t *testing.T) {
	a := startAudited(t)
	team := a.user("billing", "--op all --topic billing.* --group billing.*")
	a.user("spy", "--role producer --topic billing.in")
	a.expect("topic create billing.in salaries", 0)
	for _, user := range []string{"billing", "spy"} {
		auth := kgo.SASL(scram.Auth{User: user, Pass: "secret"}.AsSha256Mechanism())
		producer := a.on("SASL_PLAINTEXT").client(auth, kgo.ClientID(user+"-app"))
		a.check(producer.ProduceSync(t.Context(), &kgo.Record{Topic: "billing.in"}).FirstErr())
	}
	a.joinClassic("billing.g", "billing.in").missPoll()
	a.joinClassic("billing.g", "billing.in").commitAt(0)
	a.commit("salaries", "billing.in", 0)
	a.newEvents()

	for _, c := range [][2]string{
		{"group describe billing.g -o go={{.why}}{{.why_missing}}{{.rebalances}}{{.rebalances_missing}}", "poll timeout"},
		{"topic list billing.in", ` \d+ B `},
		{"topic describe billing.in -o go={{.last_write}}{{range(.partition_details)}},{{.size_bytes}}{{end}}", `Z,\d+`},
	} {
		line, want := c[0], c[1]
		if got, admin := team.expect(line, 0, want, "!warning"), a.expect(line, 0); got != admin {
			t.Errorf("kctl %s prints\n%sfor the team, and\n%sfor an administrator", line, got, admin)
		}
	}
	team.expect("group describe billing.g --history", 0, "CAUSE", "!no rebalances", "!not available")

	const others = "!salaries|spy"
	a.expect("topic delete billing.in --dry-run", 0, `"spy-app" as User:spy`, `salaries \(classic`, "!possibly")
	team.expect("topic delete billing.in --dry-run", 0, others, `"billing-app" as User:billing .*, and possibly others`,
		`billing.g \(classic, 1 member\), and possibly others \(you are not authorized to describe all groups\)`)
	team.expect("topic describe billing.in", 0, others, "writers: some may be missing", "groups: some may be missing")
	team.expect("topic describe billing.in -o json", 0, others)
	team.expect("topic list -o wide", 0, others, ` 1\+ +`+recently)
	team.expect("group list", 0, others)
	for _, e := range a.newEvents() {
		if !e.Allowed {
			t.Errorf("%s was denied %s on %s", e.Principal, e.Request, e.Resource)
		}
	}
}
