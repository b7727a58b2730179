package console_test

import (
	"cmp"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/ops/groupops"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// awaitPlan waits until a page shows a plan with the given text, and returns the form that executes
// the plan.
func (u user) awaitPlan(path, text string) string {
	u.t.Helper()
	body := u.awaitMatch(path, regexp.QuoteMeta(text), `name="seen"`)
	return "do=" + submatches(`name="do" value="(.*?)"`, body)[0] + "&seen=" + submatches(`"seen" value="(\w+)"`, body)[0]
}

// skipFixture is a broker with the topic t, and the group g that reads it.
type skipFixture struct {
	user
	broker *karsttest.Broker
	client *kgo.Client
}

const skipping = "/group/skip?name=g&topic=t&partition=0"

func startSkipFixture(t *testing.T, more ...karsttest.Option) skipFixture {
	fast := settings(on, loopback, "group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1")
	b := karsttest.Start(t, append(fast, more...)...)
	return skipFixture{newUser(t, b), b, connect(t, b.Bootstrap())}
}

func (g skipFixture) commit(offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, offset, -1)
	retry(g.t, func() error { return kadm.NewClient(g.client).CommitAllOffsets(g.t.Context(), "g", offsets) })
}

func (g skipFixture) expectOffset(want int64) {
	g.t.Helper()
	if got := certstest.Must(kadm.NewClient(g.client).FetchOffsets(g.t.Context(), "g"))["t"][0].At; got != want {
		g.t.Fatalf("the group's offset is %d, want %d", got, want)
	}
}

func TestSkipAdvancesPastExactlyOneRecord(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 1))
	writer := connect(t, g.broker.Bootstrap(), kgo.TransactionalID("w"))
	for _, end := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} { // offsets 0, 2 and 4
		retry(t, writer.BeginTransaction)
		send(t, writer, 0, fmt.Sprint("committed: ", end))
		retry(t, func() error { return writer.EndTransaction(t.Context(), end) })
	}
	g.await(200, "/topic?name=t&format=json", `"last_stable":6`)
	for _, c := range []struct {
		from, record int64
		more, value  string
	}{
		{0, 0, "&text=false", "committed: true"}, // search parameters do not apply here
		{1, 2, "&level=read_uncommitted", "committed: false"},
		{1, 4, "&level=read_committed", "committed: true"},
		{3, 4, "&level=not+known", "committed: true"},
	} {
		g.commit(c.from)
		form := g.awaitPlan(skipping+c.more, c.value)
		g.expectOffset(c.from)
		g.expectResult(200, skipping+c.more, form, fmt.Sprintf("offset %d in partition 0 of t was skipped", c.record))
		g.expectOffset(c.record + 1)
		g.post(409, skipping+c.more, form) // a second click
		g.expectOffset(c.record + 1)
	}
	g.await(409, skipping, "no record to skip") // only a marker is left
	g.commit(1)
	g.await(409, skipping, "specify the isolation level")

	retry(t, writer.BeginTransaction)
	send(t, writer, 0, "pending")
	g.commit(6)
	g.await(409, skipping+"&level=read_committed", "no record to skip")
	g.await(409, skipping, "specify the isolation level")
	for _, bad := range []string{"&partition=", "&partition=1", "&partition=0&level=any"} {
		g.expect(400, "/group/skip?name=g&topic=t"+bad, "")
	}
}

func TestSkipAdvancesPastCompactionGaps(t *testing.T) {
	testkit.SlowParallel(t)
	g := startSkipFixture(t, karsttest.Setting("log.cleaner.backoff.ms", "50"),
		karsttest.Topic("t", 1, "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0"))
	write := func(key string) error {
		return g.client.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Key: []byte(key), Value: []byte(key)}).FirstErr()
	}
	for range 3 {
		retry(t, func() error { return write("same") })
	}
	g.commit(0)
	testkit.Eventually(t, "the first two records are compacted", func() bool {
		_, body := g.send(skipping, "")
		return write("closes the segment") == nil && strings.Contains(body, "record at offset 2")
	})
	g.post(200, skipping, g.awaitPlan(skipping, "offsets from 0 up to this record"))
	g.expectOffset(3)
}

func TestSkipIsRejectedIfTheGroupChangedAfterThePreview(t *testing.T) {
	t.Parallel()
	g := startSkipFixture(t, karsttest.Topic("t", 1))
	for range 4 {
		send(t, g.client, 0, "x")
	}
	g.commit(1)
	form := g.awaitPlan(skipping, "record at offset 1")
	g.commit(2)
	g.expectResult(409, skipping, form, "has changed since you viewed it", "record at offset 2")
	g.expectOffset(2)

	// The offset may also move between the page's plan and the commit.
	late := groupops.RecordSkip{Group: "g", Topic: "t", Committed: 0, Record: 0}
	err := late.Apply(t.Context(), ops.Client{Kafka: g.client, Admin: kadm.NewClient(g.client)})
	if err == nil || !strings.Contains(err.Error(), "has changed from 0 to 2") {
		t.Errorf("an outdated plan: %v", err)
	}
	g.expectOffset(2)

	form = g.awaitPlan(skipping, "record at offset 2")
	g.expect(403, skipping, form) // without a token
	g.expect(403, skipping, g.signed(form), "X-Forwarded-For", "192.0.2.1")
	_, body := g.send(skipping, "", "X-Forwarded-For", "192.0.2.1")
	if !strings.Contains(body, "read-only") || strings.Contains(body, `"seen"`) || strings.Contains(body, `id="record"`) {
		t.Errorf("a console that is read-only and hides records shows %s", body)
	}
	member := connect(t, g.broker.Bootstrap(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(),
		kgo.HeartbeatInterval(100*time.Millisecond))
	member.PollFetches(t.Context())
	g.expectResult(409, skipping, form, "The group has 1 member", "Nothing was changed")
	g.expectOffset(2)

	g.expectResult(200, skipping, g.awaitPlan(skipping, "Skip while running"), "offset 2 in partition 0 of t was skipped")
	g.expectOffset(3)
	const reset = "/group/reset?name=g&to=offset&at=2"
	g.await(200, reset, "In-flight records may be processed again") // once the member is back
	g.post(200, reset, "do=Reset while running&plan=t 0 2")
	g.expectOffset(2)

	g.post(200, "/topic?name=t", "do=Delete records&confirm=t&partition=0&before=3")
	g.await(409, skipping, "offset 2 is out of range")
}

func TestStuckPartitionLinksToTheSkipPage(t *testing.T) {
	testkit.SlowParallel(t)
	var ahead atomic.Int64
	g := startSkipFixture(t, karsttest.Topic("t", 1),
		karsttest.Clock(func() time.Time { return time.Now().Add(time.Duration(ahead.Load()) * time.Minute) }))
	send(t, g.client, 0, "x")
	g.commit(0)
	connect(t, g.broker.Bootstrap(), kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit()).
		PollFetches(t.Context())
	if strings.Contains(g.await(200, "/group?name=g", "Stable"), skipping) {
		t.Error("a group that is not stuck has the link")
	}
	ahead.Store(3)
	g.await(200, "/group?name=g", skipping)
}

func TestBackUpAndRestoreATopic(t *testing.T) {
	testkit.SlowParallel(t)
	b := karsttest.Start(t, append(settings(on, loopback, "karst.store=file://"+t.TempDir(), "karst.backup=true"),
		karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 1))...)
	client, u := connect(t, b.Bootstrap()), newUser(t, b)
	const create, restore = "/backups/create", "/backups/restore?topic=t&as=again"
	backUp := func(value string) string {
		send(t, client, 0, value)
		body := u.expectResult(200, create, u.awaitPlan(create, "will back up"), "is complete")
		return submatches(`Backup (\S+) is complete`, body)[0]
	}
	form := u.awaitPlan(restore, backUp("first"))
	second := backUp("second")
	u.expectResult(409, restore, form, "has changed since you viewed it", second)
	u.expect(404, "/topic?name=again", "")
	u.expectResult(200, restore, u.awaitPlan(restore, second), "The topic t was restored as again.", "DONE")
	u.await(200, "/topic/messages?name=again", ">second<")

	u.expect(409, restore, "") // the name is taken
	u.expect(404, "/backups/restore?topic=other&as=new", "")
	u.expect(404, "/backups/restore?topic=t&as=new&at=1970-01-01", "")
	for _, bad := range []string{"topic=+&as=new", "topic=t&as=new&at=noon", "topic=t&at=1h&point=p"} {
		u.expect(400, "/backups/restore?"+bad, "")
	}

	// A deleted topic is suggested, and is restored under its original name.
	if _, err := kadm.NewClient(client).DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	u.await(200, "/backups/restore", `<option value="t">`)
	chosen := "/backups/restore?topic=t&partial=1&point=" + url.QueryEscape(second)
	u.expectResult(200, chosen, u.awaitPlan(chosen, second+" --partial"), "The topic t was restored as t.")
	u.await(200, messages, ">second<")
}

func TestBackupWithAWarningIsNotShownAsSuccess(t *testing.T) {
	t.Parallel()
	b := karsttest.Start(t, append(settings(on, loopback, "karst.store=file://"+t.TempDir(), "karst.backup=true"),
		karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 1))...)
	u := newUser(t, b)
	send(t, connect(t, b.Bootstrap()), 0, "v")
	const create = "/backups/create"
	u.expectRaw(200, create, u.openForm(create, "Start backup"), "is complete", "note good")
	user := kadm.UpsertSCRAM{User: "app", Mechanism: kadm.ScramSha512, Iterations: 4096, Password: "secret"}
	admin := kadm.NewClient(connect(t, b.Bootstrap()))
	if _, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{user}); err != nil {
		t.Fatal(err)
	}
	u.expectRaw(200, create, u.openForm(create, "Start backup"), "is complete", "However, backups contain", "!note good")
	const topic = "/topic?name=t"
	u.expectRaw(428, topic, u.openForm(topic, "Delete topic"), "Note: the uploaded records of t remain")
}

func TestTopicDeletionExplainsHowToRestore(t *testing.T) {
	t.Parallel()
	u := newUser(t, karsttest.Start(t, append(settings(on, loopback, "karst.delete.grace=1h"),
		karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 1))...))
	const page = "/topic?name=t"
	u.expectRaw(428, page, u.openForm(page, "Delete topic"), "Topics > Deleted", "<code>kctl topic undelete</code>", "!`")
}

func TestPauseAndResumeAMirror(t *testing.T) {
	testkit.SlowParallel(t)
	source, b := karsttest.Start(t, karsttest.Topic("t", 1)), karsttest.Start(t, settings(on, loopback)...)
	client := connect(t, b.Bootstrap(), kgo.MaxVersions(nil), kgo.SoftwareNameAndVersion("kctl", "test"))
	u, from := newUser(t, b), map[string]string{"bootstrap.servers": source.Bootstrap()[0]}
	retry(t, func() error { // until the cluster's level has risen
		q := kctlmsg.CreateMirrorRequest{Name: "old", Settings: from}
		plan, err := kctlmsg.CreateMirror.Call(t.Context(), client, q)
		return cmp.Or(err, plan.Err())
	})
	const pause, resume = "/mirrors/pause?mirror=old", "/mirrors/resume?mirror=old"
	u.await(200, resume, "has nothing to resume")
	u.expectResult(409, messages, "do=Produce&value=x", `read-only while mirror "old" copies it`)
	form := u.awaitPlan(pause, "will stop copying 1 topic")
	u.expectResult(200, pause, form, "Mirror old is paused.", "PAUSED")
	u.expectResult(409, pause, form, "is already paused")

	send(t, connect(t, source.Bootstrap()), 0, "meanwhile")
	u.expectResult(200, resume, u.awaitPlan(resume, "will resume copying 1 topic"), "Mirror old was resumed.")
	u.await(200, messages, ">meanwhile<")
	u.expect(404, "/mirrors/pause?mirror=other", "")

	for range 100 { // metadata that trails the change must cause no warning
		u.expectResult(200, pause, form, "note good")
		u.expectResult(200, resume, u.awaitPlan(resume, "will resume"), "note good")
	}

	u.post(200, pause, form)
	source.Stop()
	body := u.expectResult(200, resume, u.awaitPlan(resume, "will resume"), "was resumed. Note: cannot reach the source")
	if strings.Contains(body, "note good") {
		t.Error("a resume without its source looks like a success")
	}

	failover := kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionFailover}
	if err := certstest.Must(kctlmsg.ChangeMirror.Call(t.Context(), client, failover)).Err(); err != nil {
		t.Fatal(err)
	}
	u.await(409, pause, "mirroring has ended")
	if strings.Contains(u.await(200, messages, `value="Produce"`), "read-only") {
		t.Error("the topic is still marked after the failover")
	}
}

func TestCreateTopicShowsTheBrokersDefaults(t *testing.T) {
	t.Parallel()
	u := newUser(t, karsttest.Start(t, settings(on, loopback, "num.partitions=5", "log.retention.hours=48")...))
	u.awaitMatch("/topics", `"2 days \(default\)".*"5 \(default\)".*"1 \(default\)"`)
	u.post(200, "/config", "do=Change setting&setting=log.retention.ms&value=forever")
	u.await(200, "/topics", `"forever (default)"`)
}
