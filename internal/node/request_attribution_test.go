package node

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
)

// securedBroker is a broker with authentication, ACLs and the topic t. Every user except "nobody"
// is a super user.
type securedBroker struct {
	*Node
	t *testing.T

	mu  sync.Mutex
	log strings.Builder
}

func newSecuredBroker(t *testing.T, fs vfs.FS, sets ...string) *securedBroker {
	jaas, super := ` user_nobody="secret"`, "super.users="
	for _, user := range []string{"ops", "producer", "consumer", "worker", "web"} {
		jaas, super = jaas+" user_"+user+`="secret"`, super+"User:"+user+";"
	}
	r := &securedBroker{t: t}
	r.Node = startNodeWith(t, Options{FS: fs, Logger: slog.New(slog.NewTextHandler(r, nil))}, append(sets,
		"karst.http.addr=127.0.0.1:0", "authorizer.class.name=karst", super,
		"listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", "sasl.enabled.mechanisms=PLAIN",
		"listener.name.plaintext.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required"+
			jaas+";",
		"offsets.topic.num.partitions=1", "share.coordinator.state.topic.num.partitions=1")...)
	certstest.Must(kadm.NewClient(r.as("ops")).CreateTopic(t.Context(), 1, 1, nil, "t"))
	return r
}

// Write receives the broker's log.
func (r *securedBroker) Write(line []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.log.Write(line)
}

func (r *securedBroker) logged(pattern string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return regexp.MustCompile(pattern).FindAllString(r.log.String(), -1)
}

func (r *securedBroker) as(user string, opts ...kgo.Opt) *kgo.Client {
	cl := certstest.Must(kgo.NewClient(append(opts, kgo.SeedBrokers(r.Addr("PLAINTEXT").String()), kgo.ClientID("app"),
		kgo.SASL(plain.Auth{User: user, Pass: "secret"}.AsMechanism()))...))
	r.t.Cleanup(cl.Close)
	return cl
}

func (r *securedBroker) produce(user string) error {
	return r.as(user).ProduceSync(r.t.Context(), &kgo.Record{Topic: "t", Value: []byte("value")}).FirstErr()
}

// call sends an HTTP request, without credentials if user is empty.
func (r *securedBroker) call(user, method, path, body string) string {
	req := certstest.Must(http.NewRequest(method, fmt.Sprint("http://", r.HTTPAddr(), path), strings.NewReader(body)))
	if user != "" {
		req.SetBasicAuth(user, "secret")
	}
	resp := certstest.Must(http.DefaultClient.Do(req))
	defer func() { _ = resp.Body.Close() }()
	text := string(certstest.Must(io.ReadAll(resp.Body)))
	if resp.StatusCode != http.StatusOK {
		r.t.Fatalf("%s %s: status %d: %s", method, path, resp.StatusCode, text)
	}
	return text
}

func TestBytesAreCountedByUserForAuthorizedScrapers(t *testing.T) {
	r := newSecuredBroker(t, nil)
	value := func(series string) string {
		_, rest, _ := strings.Cut(r.call("ops", "GET", "/metrics", ""), "\n"+series+" ")
		number, _, _ := strings.Cut(rest, "\n")
		return number
	}
	want := func(direction, user, bytes string) {
		t.Helper()
		series := fmt.Sprintf(`karst_user_bytes_%s_total{user="User:%s"}`, direction, user)
		if got := value(series); got != bytes {
			t.Errorf("%s is %q, want %q", series, got, bytes)
		}
	}
	r.call("web", "POST", "/v1/topics/t/records", "a record")
	size := value(`karst_topic_bytes_in_total{topic="t"}`)
	if size == "" {
		t.Fatal("the topic's bytes are not counted")
	}
	r.call("web", "GET", "/v1/topics/t/records", "")
	want("in", "web", size)
	want("out", "web", size)

	certstest.Must(r.as("ops").Request(t.Context(), &kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "jobs",
		Configs: []kmsg.AlterConfigsRequestResourceConfig{{Name: "share.auto.offset.reset", Value: new("earliest")}},
	}}}))
	for user, opt := range map[string]kgo.Opt{"consumer": kgo.ConsumeTopics("t"), "worker": kgo.ShareGroup("jobs")} {
		if err := r.as(user, kgo.ConsumeTopics("t"), opt).PollFetches(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		want("in", user, "0")
		want("out", user, size)
	}

	if r.produce("nobody") == nil || r.produce("producer") != nil {
		t.Fatal("only the authorized user should be able to produce")
	}
	want("in", "nobody", "")
	want("in", "producer", "73") // the size of the batch

	// The loopback address admits any scraper.
	for _, scraper := range []string{"", "nobody"} {
		if all := r.call(scraper, "GET", "/metrics", ""); strings.Contains(all, "User:") {
			t.Errorf("scraper %q sees user names", scraper)
		}
	}
}

func TestSlowRequestLogIncludesSyncsButNotIntentionalWaits(t *testing.T) {
	testkit.SlowParallel(t)
	const long = 2200 * time.Millisecond // above the threshold for slow requests
	disk := vfs.NewFaulty(vfs.NewMem(1))
	r := newSecuredBroker(t, disk, "karst.durability=fsync",
		fmt.Sprint("group.initial.rebalance.delay.ms=", long.Milliseconds()))
	r.as("consumer", kgo.ConsumeTopics("t"), kgo.ConsumerGroup("g"), kgo.FetchMaxWait(long))
	r.as("worker", kgo.ConsumeTopics("t"), kgo.ShareGroup("jobs"), kgo.FetchMaxWait(long))
	for _, api := range []string{"JoinGroup", "Fetch", "ShareFetch"} {
		testkit.Eventually(t, api+" has waited", func() bool {
			return r.server.Latencies()[api].GetSampleSum() >= long.Seconds()
		})
	}
	// On a starved machine a fetch may be slow in addition to its wait.
	if lines := r.logged(`api=JoinGroup .*|api=(Share)?Fetch took=2\.\d+s intended_wait=0s.*`); lines != nil {
		t.Errorf("intended waits are logged: %q", lines)
	}

	disk.SetHook(func(op vfs.Op) *vfs.Fault {
		if op.Kind == vfs.OpSync {
			time.Sleep(long)
		}
		return nil
	})
	defer disk.ClearFaults()
	if err := r.produce("producer"); err != nil {
		t.Fatal(err)
	}
	const want = `level=INFO msg="slow request" api=Produce took=\S+ intended_wait=0s user=User:producer client_id=app ` +
		`address=127\.0\.0\.1:\d+ topics=\[t\] omitted=`
	if r.logged(want) == nil {
		t.Errorf("the write is not logged: %q", r.logged(`slow request.*`))
	}
}
