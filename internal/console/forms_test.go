package console_test

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/karsttest"
)

// hiddenFields returns the hidden fields of a form in a page, as a browser sends them.
func (u user) hiddenFields(page, title string) string {
	u.t.Helper()
	forms, values := submatches(`(?s)<form [^>]*aria-label="`+title+`">(.*?)</form>`, page), url.Values{}
	if len(forms) == 0 {
		u.t.Fatalf("no form %q in %s", title, page)
	}
	for _, m := range regexp.MustCompile(`"hidden" name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(forms[0], -1) {
		values.Add(m[1], m[2])
	}
	return values.Encode()
}

func (u user) openForm(path, title string) string {
	u.t.Helper()
	return u.hiddenFields(u.await(200, path, `aria-label="`+title+`"`), title)
}

// expectRaw sends a form unchanged, and checks the response. A text that begins with ! must not be
// in it.
func (u user) expectRaw(want int, path, form string, texts ...string) string {
	u.t.Helper()
	status, body := u.send(path, form)
	for _, text := range texts {
		if text, absent := strings.CutPrefix(text, "!"); status != want || strings.Contains(body, text) == absent {
			u.t.Fatalf("%s %s: status %d, want %d and %q (absent: %t): %s", path, form, status, want, text, absent, body)
		}
	}
	return body
}

func (g skipFixture) expectEnd(want int64) {
	g.t.Helper()
	if got := certstest.Must(kadm.NewClient(g.client).ListEndOffsets(g.t.Context(), "t"))["t"][0].Offset; got != want {
		g.t.Fatalf("the topic ends at %d, want %d", got, want)
	}
}

func TestAFormIsAppliedOnce(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 1))
	form := g.openForm(messages, "Produce")
	var clicks sync.WaitGroup
	for range 4 {
		clicks.Go(func() {
			if status, body := g.send(messages, form+"&value=a"); status != 200 || !strings.Contains(body, "at offset 0 in") {
				t.Errorf("%d: %s", status, body)
			}
		})
	}
	clicks.Wait()
	g.expectRaw(200, messages, form+"&value=a", "at offset 0 in", "applied only once")
	g.expectRaw(200, messages, form+"&value=b", "at offset 1 in", "!applied only once")
	g.expectRaw(200, messages, g.openForm(messages, "Produce")+"&value=a", "at offset 2 in")
	const record = "/topic/record?name=t&partition=0&offset=0"
	form = g.openForm(record, "Resend") + "&topic=t"
	for range 2 {
		g.expectRaw(200, record, form, "at offset 3 in")
	}
	g.expectEnd(4)

	const page = "/topic?name=t"
	form = g.hiddenFields(g.expectRaw(428, page, g.openForm(page, "Delete topic"), "4 records"), "Delete topic") + "&confirm=t"
	send(t, g.client, 0, "a busy topic can be deleted")
	for range 2 {
		g.expectRaw(200, page, form, "Topic t was deleted")
	}
}

func TestAnExpiredFormKeepsItsInput(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 1))
	stale := newUser(t, g.broker).openForm(messages, "Produce")
	page := g.expectRaw(403, messages, stale+"&value=typed", "has expired", "typed</textarea>")
	g.expectEnd(0)
	g.expectRaw(200, messages, g.hiddenFields(page, "Produce")+"&value=typed", "at offset 0 in")
}

func TestAConfirmationAppliesOnlyToWhatWasReviewed(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 1))
	admin := kadm.NewClient(g.client)
	const topic, group, reset = "/topic?name=t", "/group?name=g", "/group/reset?name=g&to=newest"
	review := func(path, title, fields string) string {
		return g.hiddenFields(g.expectRaw(428, path, g.openForm(path, title)+fields, "to confirm"), title)
	}
	send(t, g.client, 0, "old")
	g.commit(0)
	deletion, trim := review(topic, "Delete topic", ""), review(topic, "Delete records", "&partition=0&before=1")
	move := g.openForm(reset, "Apply reset")
	g.post(200, topic, "do=Delete topic&confirm=t")
	g.post(200, "/topics", "do=Create topic&topic=t&partitions=2")
	g.post(200, messages, "do=Produce&partition=0&value=new")
	g.client = connect(t, g.broker.Bootstrap())
	g.commit(0)
	g.expectRaw(409, topic, deletion+"&confirm=t", "was recreated")
	g.expectRaw(409, topic, trim+"&confirm=t", "was recreated")
	g.expectRaw(409, reset, move, "was recreated")
	g.await(200, messages, ">new<")

	move = g.openForm(reset, "Apply reset")
	send(t, g.client, 0, "written after the preview")
	g.expectRaw(200, reset, move, "skip 1 record")
	g.expectOffset(1)

	deletion = review(group, "Delete group", "")
	retry(t, func() error { return admin.CommitAllOffsets(t.Context(), "g", offsetsAt("t", 0, 1)) })
	deletion = g.hiddenFields(g.expectRaw(409, group, deletion+"&confirm=delete", "2 partitions", "Review them again"), "Delete group")
	g.commit(2)
	g.expectRaw(200, group, deletion+"&confirm=delete", "Group g was deleted")
}

func TestMissingPermissionIsReportedBeforeConfirmation(t *testing.T) {
	t.Parallel()
	row := permissionRow{permissions: []kmsg.CreateACLsRequestCreation{
		aclEntry("Describe", "topic", "public"), aclEntry("Describe", "group", "public"),
	}}
	g := startACLFixture(t, []permissionRow{row})
	name, _ := row.testUsers()
	g.post(http.StatusSeeOther, "/topics", "do=Log in&password=secret&user="+name)
	g.expectResult(403, "/topic?name=public", "do=Delete topic", "Delete permission")
	g.expectResult(403, "/topic?name=public", "do=Delete records&partition=0&before=1", "Delete permission")
	g.expectResult(403, "/group?name=public", "do=Delete group", "Delete permission")
	g.expectRaw(200, "/group/reset?name=public&to=newest", "", "Read permission on group public", "!Apply reset")

	anonymous := user{t, g.base, &http.Client{}}
	if status, body := anonymous.send("/topics", "do=Create topic&token=old", "Accept", "text/html"); status != 401 ||
		!strings.Contains(body, "session has expired") || !strings.Contains(body, `name="password"`) {
		t.Errorf("a form from before a restart: %d %s", status, body)
	}
}

func TestTimesAreParsedInTheBrowserTimeZone(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 1))
	for hour := range 12 {
		r := &kgo.Record{Topic: "t", Timestamp: time.Date(2024, 1, 8, hour, 30, 0, 0, time.UTC)}
		retry(t, func() error { return g.client.ProduceSync(t.Context(), r).FirstErr() })
	}
	g.commit(5)
	const understood = "Monday, 2024-01-08 10:30:00 Asia/Tokyo (2024-01-08 01:30:00 UTC)"
	const reset, events = "/group/reset?name=g&to=time&at=", "/events?since="
	for _, text := range []string{
		"2024-01-08 10:30", "@2024-01-08t10:30:00,000", "2024-01-08  1:30Z", "2024-01-08 2:30 Europe/Paris", "1704677400000",
	} {
		at := url.QueryEscape(text) + "&zone=Asia/Tokyo"
		g.expectRaw(200, reset+at, "", understood, `value="t 0 1`)
		g.expectRaw(200, messages+"&from=time&at="+at, "", understood, "--start 0:1 ")
		g.expectRaw(200, events+at, "", understood, "--since 2024-01-08T01:30:00Z")
	}
	for _, path := range []string{reset, events, messages + "&from=time&at="} {
		g.expectRaw(200, path+"2024-01-08+9:30&zone=Asia/Tokyo", "", `value="2024-01-08 09:30:00 +09:00"`, "data-time")
		g.expectRaw(400, path+"2024-03-10+2:30&zone=America/New_York", "", "daylight saving", `value="2024-03-10 2:30"`)
		g.expectRaw(400, path+"2024-01-08&zone=Local", "", "is unknown")
		g.expectRaw(200, path+"-2h&zone=Mars/Gale", "", "is interpreted as")
		g.expectRaw(400, path+"-100", "", "not a valid time")
	}
	g.expectRaw(200, messages+"&zone=Asia/Tokyo&where="+url.QueryEscape("at > 2024-01-08T09:30"), "", "is interpreted as UTC")
}

func TestResetPreviewShowsWhatKctlShows(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 2), karsttest.Topic("small", 1))
	for range 3 {
		send(t, g.client, 0, "x")
	}
	g.commit(1)
	retry(t, func() error {
		offsets := offsetsAt("t", 0, 1)
		offsets.AddOffset("small", 0, 0, -1)
		return kadm.NewClient(g.client).CommitAllOffsets(t.Context(), "g", offsets)
	})
	const reset = "/group/reset?name=g&to="
	g.awaitMatch(reset+"offset&at=99", `skip 2 records.*99 is beyond the end offset.*>Apply reset</button>`)
	g.expectRaw(200, reset+"oldest&partition=1", "", `value="t 1 0`, "in 1 partition.")
	g.expectRaw(409, reset+"oldest&partition=2", "", "partition 2 of any topic")

	member := connect(t, g.broker.Bootstrap(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
		kgo.HeartbeatInterval(100*time.Millisecond))
	member.PollFetches(t.Context())
	g.expectRaw(200, reset+"oldest", g.openForm(reset+"oldest", "Reset while running"), "read 1 record again", "!has no members")
}

func TestShareGroupPageShowsItsDeadLetterTopic(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 1), karsttest.Topic("dlq.t", 1))
	retry(t, func() error {
		_, err := kadm.NewClient(g.client).AlterShareGroupOffsets(t.Context(), "s", offsetsAt("t", 0, 0))
		return err
	})
	g.await(200, "/group?name=s", "failed records are dropped")
	set := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "s",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "errors.deadletterqueue.topic.name", Value: new("dlq.t")},
		},
	}}}
	retry(t, func() error {
		if r := certstest.Must(set.RequestWith(t.Context(), g.client)).Resources[0]; r.ErrorCode != 0 {
			return fmt.Errorf("%+v", r)
		}
		return nil
	})
	g.awaitMatch("/group?name=s", `Dead-letter topic</dt>\s*<dd><a href="/topic\?name=dlq.t"`)
}
