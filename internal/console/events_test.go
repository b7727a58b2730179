package console_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/ops"
	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

// changesIn returns the texts of the changes that kctl would get, the oldest first.
func changesIn(t *testing.T, seeds []string) (texts []string) {
	t.Helper()
	cl := connect(t, seeds, kgo.SoftwareNameAndVersion("kctl", "1"), kgo.MaxVersions(nil))
	var history kctlmsg.EventPage
	retry(t, func() (err error) { // on a busy machine, a broker can miss the timeout for its part
		history, err = ops.Client{Kafka: cl, Timeout: time.Minute}.Events(t.Context(), time.Time{}, time.Time{})
		if slices.ContainsFunc(history.Gaps, func(g kctlmsg.EventGap) bool { return g.Reason == kctlmsg.EventGapUnreachable }) {
			t.Logf("the history is incomplete: %v", history.Gaps)
			return errors.New("a broker did not respond")
		}
		return err
	})
	for _, e := range slices.Backward(history.Events) {
		if e.Kind == kctlmsg.EventKindUserChange {
			texts = append(texts, e.Text)
		}
	}
	return texts
}

func offsetsAt(topic string, at int64, partitions ...int32) (all kadm.Offsets) {
	for _, p := range partitions {
		all.AddOffset(topic, p, at, -1)
	}
	return all
}

func TestEventHistoryRecordsOnlySuccessfulAdminChanges(t *testing.T) {
	b := karsttest.Start(t, settings(on, loopback)...)
	cl, ctx, u := connect(t, b.Bootstrap(), kgo.AllowAutoTopicCreation()), t.Context(), newUser(t, b)
	admin := kadm.NewClient(cl)
	seen := 0
	added := func(want ...string) {
		t.Helper()
		testkit.Await(t, func() error {
			got := changesIn(t, b.Bootstrap())[seen:]
			return testkit.ErrorUnless(slices.Equal(got, want), "got %q, want %q", got, want)
		})
		seen += len(want)
	}
	commit := func(by *kadm.Client, group string, at int64) {
		retry(t, func() error { return by.CommitAllOffsets(ctx, group, offsetsAt("t", at, 0)) })
	}
	certstest.Must(cl.ProduceSync(ctx, &kgo.Record{Topic: "t"}, &kgo.Record{Topic: "t"}).First())
	added("topic t was created on first use")
	certstest.Must(admin.ValidateCreateTopics(ctx, 1, 1, nil, "dry"))
	certstest.Must(admin.CreateTopics(ctx, 1, 1, nil, "t", "app-repartition"))
	added("topic app-repartition was created: 1 partition, replication factor 1")

	member := connect(t, b.Bootstrap(), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("t"))
	last := &kgo.Record{Topic: "t", Offset: 1}
	if err := cmp.Or(member.PollFetches(ctx).Err(), member.CommitRecords(ctx, last)); err != nil {
		t.Fatal(err)
	}
	member.Close()
	commit(admin, "assigns-itself", 1)
	commit(admin, "billing", 0)
	commit(admin, "billing", 1) // continues a series, so it adds no event
	commit(kadm.NewClient(connect(t, b.Bootstrap(), kgo.ClientID("adminclient-1"))), "assigns-itself", 2)
	added("group billing got new offsets in topic t: partition 0 from 2 to 0",
		"group assigns-itself got new offsets in topic t: partition 0 from 1 to 2")

	certstest.Must(admin.DeleteRecords(ctx, offsetsAt("app-repartition", -1, 0)))
	certstest.Must(admin.DeleteRecords(ctx, offsetsAt("t", 99, 0)))
	certstest.Must(admin.DeleteRecords(ctx, offsetsAt("t", -1, 0)))
	added("topic t was trimmed: partition 0 before offset 2")
	u.expectResult(200, "/topic/settings?name=t", "do=Change setting&setting=retention.ms&value=9d", "is now 9 days")
	added("topic t got new settings: retention.ms=777600000")
	u.awaitMatch("/events", "group billing got new", "ANONYMOUS at 127.0.0.1 with karst-console")
	u.awaitMatch("/?format=csv&table=recent_events", "^time,kind,event,by\n.*,config,topic t got new settings")
	u.awaitMatch("/topic?name=t", `class="mark[^>]*><title>topic t was trimmed`)
	u.expect(400, "/events?since=soon", "")
}

func TestEventHistoryIsFilteredByACLs(t *testing.T) {
	b := karsttest.Start(t, settings("authorizer.class.name=karst", "allow.everyone.if.no.acl.found=true")...)
	admin, ctx := kadm.NewClient(connect(t, b.Bootstrap())), t.Context()
	certstest.Must(admin.CreateTopics(ctx, 1, 1, nil, "open", "t"))
	certstest.Must(admin.CreateACLs(ctx, kadm.NewACLs().Topics("t").ResourcePatternType(kadm.ACLPatternLiteral).
		Allow("User:other").AllowHosts().Operations(kadm.OpAll)))
	shown := fmt.Sprint(changesIn(t, b.Bootstrap()))
	if !strings.Contains(shown, "topic open was created") || strings.Contains(shown, "topic t ") {
		t.Errorf("want the open topic, and not the hidden one: %s", shown)
	}
}

func TestLongEventHistoryIsReadCompletelyFromThreeBrokers(t *testing.T) {
	testkit.Slow(t)
	c := karsttest.StartCluster(t, 3, karsttest.Topic("t", 1))
	tool := kadm.NewClient(connect(t, c.Bootstrap(), kgo.SoftwareNameAndVersion("kctl", "1")))
	const n = 1800 // more than a page for each coordinator
	for i := range n {
		retry(t, func() error { return tool.CommitAllOffsets(t.Context(), fmt.Sprint(i%30), offsetsAt("t", int64(i), 0)) })
	}
	got := slices.DeleteFunc(changesIn(t, c.Bootstrap()), func(s string) bool { return !strings.HasPrefix(s, "group") })
	for i, text := range got {
		if !strings.HasSuffix(text, fmt.Sprint(" to ", i)) {
			t.Fatalf("event %d is %q", i, text)
		}
	}
	if len(got) != n {
		t.Errorf("%d events, want %d", len(got), n)
	}
}
