package console_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// user is a browser without JavaScript.
type user struct {
	t      *testing.T
	base   string
	client *http.Client
}

func newUser(t *testing.T, b *karsttest.Broker) user {
	jar, _ := cookiejar.New(nil)
	_, port, _ := net.SplitHostPort(b.Broker().HTTPAddr())
	return user{t, "http://127.0.0.1:" + port, &http.Client{Jar: jar}}
}

func settings(lines ...string) (opts []karsttest.Option) {
	for _, line := range lines {
		name, value, _ := strings.Cut(line, "=")
		opts = append(opts, karsttest.Setting(name, value))
	}
	return opts
}

func (u user) send(path, form string, header ...string) (int, string) {
	u.t.Helper()
	r, _ := http.NewRequest(http.MethodGet, u.base+path, strings.NewReader(form))
	if form != "" {
		r.Method = http.MethodPost
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	if len(header) > 0 {
		r.Header.Set(header[0], header[1])
		r.Host = r.Header.Get("Host")
	}
	resp, err := u.client.Do(r)
	if err != nil {
		u.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return resp.StatusCode, html.UnescapeString(string(body))
}

func (u user) signed(form string) string {
	_, body := u.send("/topics", "")
	if m := regexp.MustCompile(`name="token" value="(\w+)"`).FindStringSubmatch(body); m != nil {
		return form + "&token=" + m[1]
	}
	return form
}

func (u user) expect(want int, path, form string, header ...string) {
	u.t.Helper()
	if status, body := u.send(path, form, header...); status != want {
		u.t.Fatalf("%s %s %s: status %d, want %d: %s", path, form, header, status, want, regexp.MustCompile(`class="note.*`).FindString(body))
	}
}

func (u user) post(want int, path, form string) {
	u.t.Helper()
	u.expect(want, path, u.signed(form))
}

func (u user) await(want int, path, text string) string {
	u.t.Helper()
	var body string
	retry(u.t, func() error {
		var status int
		if status, body = u.send(path, ""); status != want || !strings.Contains(body, text) {
			return fmt.Errorf("%s: status %d, want %d and %q: %s", path, status, want, text, body)
		}
		return nil
	})
	return body
}

const (
	on       = "karst.console=true"
	loopback = "karst.http.addr=127.0.0.1:0"
	anywhere = "karst.http.addr=:0"
	messages = "/topic/messages?name=t"
)

func TestPagesRecordsAndChangesAreExposedOnlyAsConfigured(t *testing.T) {
	for _, c := range []struct {
		sets                  []string
		names, records, write int
	}{
		{[]string{loopback}, 404, 404, 404},
		{[]string{on, loopback}, 200, 200, 200},
		{[]string{on, anywhere}, 200, 403, 403},
		{[]string{on, anywhere, "karst.console.records=true"}, 200, 200, 403},
		{[]string{on, anywhere, "karst.console.write=true"}, 200, 403, 200},
	} {
		b := karsttest.Start(t, append(settings(c.sets...), karsttest.Topic("t", 1))...)
		u := newUser(t, b)
		u.expect(c.names, "/topics", "")
		u.expect(c.records, messages, "")
		if c.records != 200 {
			u.expect(c.records, "/topic/tail?name=t", "")
			u.expect(c.records, "/topic/record?name=t&partition=0&offset=0", "")
		}
		u.post(c.write, "/topics", "do=Create topic&topic=new")
		w := httptest.NewRecorder()
		b.Broker().Handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, u.base+messages, nil))
		if w.Code != 404 {
			t.Errorf("%s: the mounted handler answers %d", c.sets, w.Code)
		}
	}
	u := newUser(t, karsttest.Start(t, append(settings(on, loopback, "karst.http.hosts=Ours.example"), karsttest.Topic("t", 1))...))
	const create = "do=Create topic&topic=new"
	u.expect(200, "/", "", "Host", "ours.example:80")
	u.expect(421, "/", "", "Host", "other.example")
	u.expect(200, "/metrics", "", "Host", "other.example")
	u.expect(403, messages, "", "X-Forwarded-For", "192.0.2.1")
	u.expect(403, "/topics", u.signed(create), "X-Forwarded-For", "192.0.2.1")
	u.expect(403, "/topics", u.signed(create), "Origin", "http://other.example")
	u.expect(403, "/topics", create)
	u.expect(404, "/topic?name=new", "")
}

func TestTombstoneIsWrittenToThePartitionOfItsKey(t *testing.T) {
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 6))...)
	u := newUser(t, b)
	u.post(200, messages, "do=Produce&partition=2&key=u1&value=v")
	u.expectResult(200, messages, "do=Produce&key=u1&kind=null (tombstone)", "partition 4", "stored key in partition 2",
		"deletes nothing")
	u.await(200, messages+"&format=csv", "2,1,")

	b.Produce(t, "t", &kgo.Record{Key: []byte("\x00\x00\x00\x00\x00\x00\x00\x2a"), Value: []byte("v")})
	u.expectResult(200, messages, "do=Produce&key=42&kind=null (tombstone)", "Wrote a tombstone for the stored key")
	u.await(200, messages+"&format=csv&as=hex", ",000000000000002a,,")
	u.expectResult(200, messages, "do=Produce&key=43&kind=null (tombstone)", "No record was written", "nothing to erase")
}

func TestCSVHasHeadersAsJSONPairs(t *testing.T) {
	b := karsttest.Start(t, append(settings(on, loopback), karsttest.Topic("t", 1))...)
	u := newUser(t, b)
	b.Produce(t, "t", &kgo.Record{Headers: []kgo.RecordHeader{{Key: "a", Value: []byte("b c")}, {Key: "d"}}})
	u.await(200, messages+"&format=csv", `"[[""a"",""b c""],[""d"",null]]"`)
	u.await(200, messages+"&format=json", `"headers":[["a","b c"],["d",null]]`)
}

func TestConsoleChangesTopics(t *testing.T) {
	b := karsttest.Start(t, settings(on, loopback)...)
	u := newUser(t, b)
	const page = "/topic/settings?name=t"
	u.post(400, "/topics", "do=Create topic&topic=t&partitions=many")
	u.post(200, "/topics", "do=Create topic&topic=t&partitions=1&settings=retention.ms = 77777777")
	u.post(400, page, "do=Change setting&setting=retention.ms&value=long")
	u.post(200, page, "do=Change setting&setting=segment.ms&value=88888888")
	u.await(200, page+"&format=csv", "retention.ms,77777777,dynamic topic\nsegment.ms,88888888")
	u.post(200, page, "do=Add partitions&total=2")
	u.await(200, "/?format=json", `"partitions":2,`)
	u.post(400, page, "do=Clone topic&topic=t")
	u.post(200, page, "do=Clone topic&topic=twin")
	u.await(200, "/topic/settings?name=twin&format=csv",
		"source\nkarst.durability,cache,static broker\nretention.ms,77777777,dynamic topic\nsegment.ms,88888888")
	u.await(200, "/topics?format=csv", "twin,healthy,2,1,0,")
	u.expect(400, "/topic/tail?name=t&format=json", "")
	for _, value := range []string{"value=gone", "kind=hex&value=ff 00&headers=a=b", "key=k&kind=null (tombstone)"} {
		u.post(200, messages, "do=Produce&partition=1&"+value)
	}
	u.post(400, page, "do=Delete records&confirm=t&partition=1")
	u.post(200, page, "do=Delete records&confirm=t&partition=1&before=1")
	u.await(200, messages+"&from=time&at=@1h&format=csv", `,,ff00,"[[""a"",""b""]]",hex`)
	body := u.await(200, messages+"&from=time&at=-1h&format=csv", `,,ff00,"[[""a"",""b""]]",hex`)
	if strings.Contains(body, "gone") {
		t.Error(body)
	}
	u.await(200, messages+"&from=offset&at=2&format=json", `"value":null`)
	u.await(200, messages+"&filter=it's%0A", `--grep 'it'\''s\x{a}' t`)
	for _, at := range []string{"7d", "2024-03-05", "2024-03-05+14:07:09.123%2B01"} {
		u.await(200, messages+"&from=time&format=csv&at="+at, ",,ff00,")
	}
	for _, bad := range []string{
		"filter=(", "partition=2", "cursor=9.0.1", "cursor=-1.0.1", "from=time&at=noon", "from=time&at=-6M", "from=time&at=20240305",
	} {
		u.expect(400, messages+"&"+bad, "")
	}
	u.post(400, page, "do=Delete topic&confirm=yes")
	u.post(200, page, "do=Delete topic&confirm=t")
	u.await(404, page, "")
}

var secured = []string{
	on, loopback, "karst.metrics.public=true", "super.users=User:ops;User:ANONYMOUS",
	"authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
}

func TestConsoleUsesTheUsersPermissionsOnEveryBroker(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3, append(settings(secured...), karsttest.Topic("t", 3), karsttest.Topic("salaries", 1))...)
	client := connect(t, c.Bootstrap())
	admin := kadm.NewClient(client)
	var records []*kgo.Record
	for i := range int32(120) {
		records = append(records, &kgo.Record{Topic: "t", Partition: i % 3, Value: fmt.Append(nil, i)})
	}
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 10, -1)
	offsets.AddOffset("salaries", 0, 0, -1)
	retry(t, func() error { return admin.CommitAllOffsets(t.Context(), "g", offsets) })
	retry(t, func() error { return admin.CommitAllOffsets(t.Context(), "salaries", offsets) })
	retry(t, func() error {
		ops := kadm.UpsertSCRAM{User: "ops", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "one"}
		r, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{ops})
		return cmp.Or(err, r.Error())
	})
	logIn := func(broker int, form string) user {
		u := newUser(t, c.Broker(broker))
		u.expect(401, "/topics?format=json", "")
		retry(t, func() error {
			if status, body := u.send("/topics", u.signed("do=Log in&"+form)); status != 200 {
				return errors.New(body)
			}
			return nil
		})
		return u
	}
	newUser(t, c.Broker(1)).post(401, "/", "do=Log in&user=ops&password=two")
	ops := logIn(2, "user=ops&password=one")
	ops.post(201, "/users", "do=Add user&user=app")
	ops.post(200, "/users", "do=Set password&user=app&password=two")
	ops.post(200, "/acls", "do=Add ACL&principal=User:app&operation=DESCRIBE&type=GROUP&resource=g")
	const read = "principal=User:app&operation=READ&type=TOPIC&resource=t&host=127.0.0.1"
	ops.post(200, "/acls", "do=Add ACL&"+read)
	for broker := 1; broker <= 3; broker++ {
		logIn(broker, "user=ops&password=one").await(200, "/acls?"+read, "Allowed")
	}
	app := logIn(3, "user=app&password=two")
	ops.await(200, "/groups", "salaries")
	for path, text := range map[string]string{"/": ">t<", "/groups": ">g<", "/group?name=g": ">t<", "/topic?name=t": ">g<"} {
		if strings.Contains(app.await(200, path, text), "salaries") {
			t.Errorf("%s shows a hidden name", path)
		}
	}
	for _, path := range []string{"/clients", "/users", "/topic?name=salaries", "/group?name=salaries", "/topic/settings?name=t"} {
		app.expect(403, path, "")
	}
	retry(t, func() error { return countRecords(app, 120) })
	app.post(403, messages, "do=Produce&value=x")
	app.post(403, "/topics", "do=Create topic&topic=new")
	const reset = "/group/reset?name=g&to=shift&at=-3"
	app.await(200, reset, "will read 3 records again")
	app.post(403, reset, "do=Apply reset&plan=t 0 7")
	ops.post(200, reset, "do=Apply reset&plan=t 0 7")
	if got, err := admin.FetchOffsets(t.Context(), "g"); err != nil || got["t"][0].At != 7 {
		t.Errorf("after the reset: %v, %v", got, err)
	}

	ops.post(200, "/group?name=g", "do=Delete group&confirm=delete")
	ops.await(404, "/group?name=g", "")
	ops.post(200, "/quotas", "do=Set quota&type=user&entity=app&quota=producer_byte_rate&value=123456789")
	ops.await(200, "/quotas", "123456789")
	ops.await(200, "/config?format=csv&table=differences_between_brokers", "node.id,3,3")
	ops.await(200, "/quorum", ">leader<")
	ops.post(200, "/moves", "do=Move partition&topic=salaries&partition=0&brokers=2&confirm=salaries")
	ops.await(200, "/doctor", "single-replica")
	if quick := ops.await(200, "/doctor?checks=quick", "Run the checks"); strings.Contains(quick, "single-replica") {
		t.Error("the quick checks have looked at every topic")
	}
	ops.await(200, "/doctor?checks=all", "single-replica")
	ops.post(200, "/acls", "do=Remove ACL&confirm=delete&"+read)
	ops.post(404, "/acls", "do=Remove ACL&principal=User:nobody&operation=READ&type=TOPIC&resource=t")
	app.await(403, messages, "")
	ops.post(200, "/users", "do=Delete user&user=app&confirm=delete")
	app.await(401, "/topics", "")
	ops.await(200, "/broker?id=3", "Drain")
	ops.post(200, "/broker?id=3", "do=Drain")
	ops.await(200, "/", "broker-draining")
	c.Broker(3).Stop()
	ops.await(200, "/", "broker-down")
	ops.post(401, "/logout", "do=")
}

// countRecords follows "continue" to the end.
func countRecords(u user, want int) error {
	for next := messages + "&format=json"; next != ""; {
		var page struct {
			Messages []struct{}
			Continue string
		}
		if err := json.Unmarshal([]byte(u.await(200, next, "")), &page); err != nil {
			return err
		}
		want, next = want-len(page.Messages), page.Continue
	}
	if want != 0 {
		return fmt.Errorf("%d records are missing", want)
	}
	return nil
}

func retry(t *testing.T, f func() error) {
	t.Helper()
	var err error
	defer func() {
		if err != nil {
			t.Log("last error:", err)
		}
	}()
	testkit.Eventually(t, "an attempt succeeds", func() bool {
		err = f()
		return err == nil
	})
}

func connect(t *testing.T, seeds []string, opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}
