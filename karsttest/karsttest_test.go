package karsttest_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/karstlog/karst/karsttest"
)

func client(t testing.TB, b *karsttest.Broker, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(b.Bootstrap()...)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func produce(t testing.TB, c *kgo.Client, topic string, values ...string) {
	t.Helper()
	for _, v := range values {
		if err := c.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(v)}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

func consume(t testing.TB, c *kgo.Client, n int) (values []string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for len(values) < n {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d records: %v", len(values), err)
		}
		fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
	}
	return values
}

func TestStopLeaksNoGoroutines(t *testing.T) {
	defer goleak.VerifyNone(t)
	t.Run("broker", func(t *testing.T) {
		b := karsttest.Start(t, karsttest.Topic("t", 1))
		c := client(t, b, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		defer c.Close()
		produce(t, c, "t", "a", "b")
		if got := strings.Join(consume(t, c, 2), ""); got != "ab" {
			t.Errorf("read %q", got)
		}
	})
}

func TestDataOnDiskSurvivesARestart(t *testing.T) {
	b := karsttest.Start(t, karsttest.OnDisk(t.TempDir()), karsttest.Topic("t", 1), karsttest.Logs())
	c := client(t, b)
	produce(t, c, "t", "before")
	c.Close()
	b.Restart()
	c = client(t, b, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer c.Close()
	produce(t, c, "t", "after")
	if got := strings.Join(consume(t, c, 2), " "); got != "before after" {
		t.Errorf("read %q", got)
	}
}

func TestBrokersInOneProcessAreIsolated(t *testing.T) {
	a, b := karsttest.Start(t, karsttest.Topic("t", 1)), karsttest.Start(t, karsttest.Topic("t", 1))
	for i, broker := range []*karsttest.Broker{a, b} {
		c := client(t, broker, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		want := []string{"first", "second"}[i]
		produce(t, c, "t", want)
		if got := consume(t, c, 1); got[0] != want {
			t.Errorf("broker %d has %q", i, got)
		}
		c.Close()
	}
}

func TestClockOptionSetsRecordTimestamps(t *testing.T) {
	now := time.Date(2031, 2, 3, 4, 5, 6, 0, time.UTC)
	b := karsttest.Start(t, karsttest.Clock(func() time.Time { return now }), karsttest.Topic("t", 1, "message.timestamp.type", "LogAppendTime"))
	c := client(t, b, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer c.Close()
	produce(t, c, "t", "x")
	fetches := c.PollFetches(t.Context())
	if got := fetches.Records()[0].Timestamp; !got.Equal(now) {
		t.Errorf("stamped %v, want %v", got, now)
	}
}

func TestHandlerServesMetrics(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1))
	c := client(t, b, kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	defer c.Close()
	produce(t, c, "t", "x")
	consume(t, c, 1)
	server := httptest.NewServer(b.Broker().Handler())
	defer server.Close()
	resp, err := http.Get(server.URL + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(text), "# TYPE karst_"); n < 30 {
		t.Errorf("only %d metrics are shown", n)
	}
}

func BenchmarkStart(b *testing.B) {
	for range b.N {
		karsttest.Start(b).Stop()
	}
}

func TestTopicOptionAppliesAfterRestarts(t *testing.T) {
	topic, disk := karsttest.Topic("t", 1), karsttest.OnDisk(t.TempDir())
	first := karsttest.Start(t, topic, disk)
	write(t, first.Bootstrap(), "before")
	first.Stop()
	requireRecords(t, karsttest.Start(t, topic, disk).Bootstrap(), "before")

	b := karsttest.Start(t, topic)
	write(t, b.Bootstrap(), "lost")
	b.Restart()
	requireRecords(t, b.Bootstrap())
}

func TestDeletedTopicStaysDeletedOnDisk(t *testing.T) {
	b := karsttest.Start(t, karsttest.Topic("t", 1), karsttest.OnDisk(t.TempDir()))
	c := client(t, b)
	defer c.Close()
	if _, err := kadm.NewClient(c).DeleteTopic(t.Context(), "t"); err != nil {
		t.Fatal(err)
	}
	b.Restart()
	after := client(t, b)
	defer after.Close()
	if topics, err := kadm.NewClient(after).ListTopics(t.Context()); err != nil || topics.Has("t") {
		t.Errorf("topics %v, %v", topics.Names(), err)
	}
}

func TestGroupsStartWithoutADelay(t *testing.T) {
	const classic, streams = "group.initial.rebalance.delay.ms", "group.streams.initial.rebalance.delay.ms"
	delays := func(opts ...karsttest.Option) (values string) {
		c := client(t, karsttest.Start(t, opts...))
		defer c.Close()
		described, err := kadm.NewClient(c).DescribeBrokerConfigs(t.Context(), 1)
		if err != nil {
			t.Fatal(err)
		}
		set := map[string]string{}
		for _, s := range described[0].Configs {
			set[s.Key] = s.MaybeValue()
		}
		return set[classic] + " " + set[streams]
	}
	if got := delays(); got != "0 0" {
		t.Errorf("by default the delays are %s", got)
	}
	if got := delays(karsttest.Setting(classic, "70")); got != "70 0" {
		t.Errorf("with a setting the delays are %s", got)
	}
}

// write adds a record to the topic t.
func write(t *testing.T, seeds []string, value string) {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.MetadataMinAge(10*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	produce(t, c, "t", value)
}

// requireRecords checks that the topic t accepts a new record, and had exactly the given records
// before.
func requireRecords(t *testing.T, seeds []string, want ...string) {
	t.Helper()
	write(t, seeds, "last")
	c, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ConsumeTopics("t"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	want = append(want, "last")
	if got := consume(t, c, len(want)); !slices.Equal(got, want) {
		t.Errorf("read %q, want %q", got, want)
	}
}
