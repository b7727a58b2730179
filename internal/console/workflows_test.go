package console_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// expectResult submits a form once, and checks the status and the texts of the page that follows.
func (u user) expectResult(want int, path, form string, texts ...string) string {
	u.t.Helper()
	status, body := u.send(path, u.signed(form))
	for _, text := range texts {
		if status != want || !strings.Contains(body, text) {
			u.t.Fatalf("%s %s: status %d, want %d and %q: %s", path, form, status, want, text, body)
		}
	}
	return body
}

// awaitMatch waits until one response of a page matches all patterns.
func (u user) awaitMatch(path string, patterns ...string) (body string) {
	u.t.Helper()
	retry(u.t, func() error {
		_, body = u.send(path, "")
		for _, pattern := range patterns {
			if !regexp.MustCompile("(?s)" + pattern).MatchString(body) {
				return fmt.Errorf("%s does not match %s: %s", path, pattern, body)
			}
		}
		return nil
	})
	return body
}

// The console rejects a retention without a unit, and a forged link cannot set a success message.
func TestSettingsAreShownAndChangedInReadableUnits(t *testing.T) {
	b := karsttest.Start(t, settings(on, loopback)...)
	u, admin := newUser(t, b), kadm.NewClient(connect(t, b.Bootstrap()))
	stored := func(key, want string) {
		t.Helper()
		described, err := admin.DescribeTopicConfigs(t.Context(), "t")
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range described[0].Configs {
			if c.Key == key && c.MaybeValue() != want {
				t.Errorf("%s is %s, want %s", key, c.MaybeValue(), want)
			}
		}
	}
	u.await(200, "/", "bootstrap.servers="+b.Bootstrap()[0])
	u.await(200, "/users", "Security is disabled")
	u.expect(404, "/users?format=json", "")
	u.expectResult(400, "/topics", "do=Create topic&topic="+strings.Repeat("t", 40_000), "limit of 32767 bytes")
	u.expectResult(400, "/topics", "do=Create topic&topic=t&retention=7", "such as 7 days")
	u.expectResult(400, "/topics", "do=Create topic&topic=t&retention=1h&settings=retention.ms=5", "specified more than once")
	u.expectResult(200, "/", "do=Create topic&topic=t&retention=30 days&compact=1", "Topic t was created.", "<bdi>t</bdi>")
	stored("retention.ms", "2592000000")
	stored("cleanup.policy", "compact,delete")
	const first, page = "/topic?name=t", "/topic/settings?name=t"
	u.awaitMatch(first, `Retention</dt>\s*<dd>30 days`)
	u.awaitMatch(page, `How long records are retained, measured.*?>30 days <small>2592000000<.*?value="30 days"`, ">never <")
	u.expectResult(200, page, "do=Change setting&setting=retention.ms&value=7", "is now 7 milliseconds; it was 30 days.")
	u.expectResult(200, first, "do=Change retention&retention=forever", "retention.ms of topic t is now forever")
	stored("retention.ms", "-1")
	u.expectResult(200, page, "do=Change setting&setting=retention.ms&value=", "was reset to its default")
	stored("retention.ms", "604800000")
	if body := u.await(200, "/topics?done=1&said=Call+this+number&seal=00", "Done."); strings.Contains(body, ">Call") {
		t.Error("a link has written the console's answer")
	}
}

func TestPagesHighlightBrokerAndControllerOutages(t *testing.T) {
	testkit.Slow(t)
	examined := settings(on, loopback, "karst.findings.interval.ms=200")
	c := karsttest.StartCluster(t, 3, append(examined, karsttest.Topic("t", 3))...)
	u := newUser(t, c.Broker(1))
	u.awaitMatch("/quorum?format=json", `"voter".*"voter"`)
	retry(t, func() error {
		_, err := kadm.NewClient(connect(t, c.Bootstrap())).CreateTopic(t.Context(), 3, 1, nil, "scratch")
		if errors.Is(err, kerr.TopicAlreadyExists) {
			return nil
		}
		return err
	})
	u.awaitMatch("/", `<dd>3 of 3<`, "Busiest topics.*>scratch<")
	address := c.Broker(3).Bootstrap()[0]
	c.Broker(3).Stop()
	const sentence = `Broker 3 has been down since \d\d:\d\d UTC( or earlier)?; scratch/\d is offline\.`
	u.awaitMatch("/", `class="lead bad".*`+sentence, `card bad"><dt>Brokers`, `card bad"><dt>Leaderless`,
		`id="findings".*id="charts"`, `class="mark bad"[^>]*><title>broker-down began \(broker 3\)`,
		`broker-down began \(broker 3\)[^<]*<small>Related events: [^<]*leaderless \(scratch`, "history of broker 3 is unavailable")
	u.await(200, "/?format=json&table=recent_events", "leaderless began (scratch")
	u.awaitMatch("/broker?id=3", sentence, regexp.QuoteMeta(address), `pill bad">dead<`, "Affected partitions.*>scratch<")
	u.await(200, "/brokers?format=csv", "\n3,fenced,")
	u.awaitMatch("/topic?name=t", "3 partitions are under-replicated", `pill bad">broker 3 down<`)
	c.Broker(2).Stop()
	u.awaitMatch("/?format=json", `"leaderless":[1-9]`, `"under_replicated":[1-9]`, "has no controller")
	u.awaitMatch("/", `<dt>Leaderless</dt>\s*<dd>.{0,80}unknown.{0,40}was [1-9]`, "may be out of date .last updated .* ago")
	u.await(200, "/topics?format=csv", "\nt,unknown,")
}

func TestOverviewHighlightsAGroupWithHighTimeLag(t *testing.T) {
	fast := settings(on, loopback, "group.initial.rebalance.delay.ms=0")
	b := karsttest.Start(t, append(fast, karsttest.Topic("t", 1))...)
	client := connect(t, b.Bootstrap(), kgo.ConsumerGroup("slow"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit())
	old := &kgo.Record{Topic: "t", Timestamp: time.Now().Add(-50 * time.Hour)}
	if err := client.ProduceSync(t.Context(), old).FirstErr(); err != nil {
		t.Fatal(err)
	}
	newUser(t, b).awaitMatch("/", `lead (warn|bad).*group slow is 2\.1 d behind`, "Slowest groups.*>slow<")
}

// The console's overview, events and Ctrl-K name nothing that the user may not describe.
func TestAddedUserHasOnlyThePermissionsOfItsRole(t *testing.T) {
	b := karsttest.Start(t, append(settings(secured...), settings(
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512",
		"group.initial.rebalance.delay.ms=0", "listener.name.plaintext.plain.sasl.jaas.config="+
			`org.apache.kafka.common.security.plain.PlainLoginModule required user_ops="one";`,
	)...)...)
	ops := newUser(t, b)
	ops.post(200, "/", "do=Log in&user=ops&password=one")
	ops.post(200, "/topics", "do=Create topic&topic=t")
	ops.post(200, "/topics", "do=Create topic&topic=salaries")
	add := func(name, form string) (password string, auth kgo.Opt) {
		var added struct{ Password string }
		body := ops.expectResult(201, "/users?format=json", "do=Add user&user="+name+form, "was added")
		if err := json.Unmarshal([]byte(body), &added); err != nil || len(added.Password) < 20 {
			t.Fatal(err, body)
		}
		return added.Password, kgo.SASL(scram.Auth{User: name, Pass: added.Password}.AsSha512Mechanism())
	}
	ops.expectResult(400, "/users", "do=Add user&user=writer&role=producer", "requires a topic")
	_, asWriter := add("writer", "&role=producer&topic=t*")
	password, asReader := add("reader", "&role=consumer&topic=t")
	ops.expectResult(409, "/users", "do=Add user&user=reader", "exists")
	ops.awaitMatch("/users", `SCRAM users <span class="count">2<`, "group reader: Read; topic t: Describe, Read")
	ops.await(200, "/users?format=csv", "reader,SCRAM-SHA-256,4096\nreader,SCRAM-SHA-512,4096\n")

	writer := connect(t, b.Bootstrap(), asWriter)
	reader := connect(t, b.Bootstrap(), asReader, kgo.ConsumerGroup("reader"), kgo.ConsumeTopics("t"))
	send(t, writer, 0, "x")
	if fetched := reader.PollFetches(t.Context()); fetched.NumRecords() == 0 {
		t.Error(fetched.Err())
	}
	for topic, client := range map[string]*kgo.Client{"salaries": writer, "t": reader} {
		if client.ProduceSync(t.Context(), &kgo.Record{Topic: topic}).FirstErr() == nil {
			t.Errorf("a user without the right has written to %s", topic)
		}
	}

	root := connect(t, b.Bootstrap(), kgo.SASL(plain.Auth{User: "ops", Pass: "one"}.AsMechanism()))
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 0, -1)
	retry(t, func() error {
		err := root.ProduceSync(t.Context(), &kgo.Record{Topic: "salaries"}).FirstErr()
		return cmp.Or(err, kadm.NewClient(root).CommitAllOffsets(t.Context(), "salaries", offsets))
	})
	ops.post(200, "/acls", "do=Add ACL&principal=User:reader&operation=DESCRIBE&type=CLUSTER")
	ops.awaitMatch("/", "Slowest groups.*>salaries<.*Busiest topics.*>salaries<")
	ops.awaitMatch("/jump?q=SALA&format=json", `"address":"/topic\?name=salaries".*"address":"/group\?name=salaries"`)
	app := newUser(t, b)
	app.post(200, "/", "do=Log in&user=reader&password="+password)
	for _, path := range []string{"/", "/jump", "/topic?name=t"} {
		if body := app.await(200, path, ">t<"); strings.Contains(body, "salaries") || strings.Contains(body, ">Retention<") {
			t.Errorf("%s shows a hidden name or setting: %s", path, body)
		}
	}
}

func TestSettingThatDeletesRecordsRequiresConfirmation(t *testing.T) {
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u, old := newUser(t, b), &kgo.Record{Topic: "t", Key: []byte("k"), Timestamp: time.Now().Add(-time.Hour)}
	if err := connect(t, b.Bootstrap()).ProduceSync(t.Context(), old).FirstErr(); err != nil {
		t.Fatal(err)
	}
	const page, set, lost = "/topic/settings?name=t", "do=Change setting&setting=", "up to 1 record"
	u.await(200, page, "retention.ms")
	u.expectResult(428, page, set+"retention.ms&value=30", "older than 30 milliseconds", lost, "Type t to confirm")
	u.expectResult(428, page, set+"retention.ms&value=30&confirm=yes", lost, "You are connected to cluster")
	u.expectResult(428, "/topic?name=t", "do=Change retention&retention=1 minute", lost)
	u.expectResult(428, "/config", set+"log.retention.bytes&value=1", lost, "Type delete to confirm")
	u.expectResult(200, page, set+`cleanup.policy&value=""`, "is now empty")
	u.expectResult(200, page, set+"retention.ms&value=30", "it was 7 days")
	u.expectResult(428, page, set+"cleanup.policy&value=", lost)
	u.expectResult(200, page, set+"cleanup.policy&value=&confirm=t", "was reset to its default")
}

func TestTopicPageShowsTheEffectiveMinISR(t *testing.T) {
	u := newUser(t, karsttest.StartCluster(t, 3, settings(on, loopback)...).Broker(1))
	u.awaitMatch("/topics", `name="min-isr" value="" placeholder="default"`)
	for _, c := range []struct{ topic, form, minimum, source string }{
		{"three", "replicas=3", "2", "default"},
		{"two", "replicas=2", "1", "default"},
		{"set", "replicas=3&min-isr=1", "1", "dynamic topic"},
	} {
		body := u.expectResult(200, "/topics", "do=Create topic&topic="+c.topic+"&"+c.form, "was created")
		if strings.Contains(body, "Note:") {
			t.Errorf("topic %s was created with a warning: %s", c.topic, body)
		}
		u.await(200, "/topic?name="+c.topic, "min. in sync: "+c.minimum)
		u.awaitMatch("/topic/settings?format=csv&name="+c.topic, `\nmin.insync.replicas,`+c.minimum+","+c.source)
	}
	u.expectResult(400, "/topics", "do=Create topic&topic=x&min-isr=two", "not a whole number")
}

func TestQuotasAreShownWithoutSecurity(t *testing.T) {
	u := newUser(t, karsttest.Start(t, settings(on, loopback)...))
	u.awaitMatch("/users", "so users, ACLs and tokens cannot", `href="/quotas"`)
	u.post(200, "/quotas", "do=Set quota&type=client-id&entity=app&quota=producer_byte_rate&value=123456789")
	u.await(200, "/quotas", "123456789")
}
