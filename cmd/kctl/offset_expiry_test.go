package main

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

func TestOffsetExpiryIsPredictedRecordedAndIgnoresDowntime(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Topic("t", 1, "retention.ms", "-1"), karsttest.Setting("offsets.retention.minutes", "8"),
		karsttest.Setting("offsets.retention.check.interval.ms", "50"), karsttest.OnDisk(t.TempDir()))
	await := func(line, pattern string) { // the brokers must first compare their clocks
		t.Helper()
		testkit.AwaitCostly(t, func() error {
			out, errText, _ := execute(t, "", s.argv(line)...)
			return testkit.ErrorUnless(regexp.MustCompile(pattern).MatchString(out), "%s lacks %q:\n%s%s", line, pattern, out, errText)
		})
	}
	s.write(s.cl, "t", 0, 10)
	for range 4 {
		s.advance(4 * time.Minute)
		s.commit("service", "t", 4)
	}
	s.commit("trial", "t", 4)
	s.commit("finished", "t", 10)
	s.advance(5 * time.Minute)

	const doctor = "doctor --only offsets-expiring -o jsonl"
	const advice = "group reset service --to current --yes"
	for _, group := range []string{"service", "trial"} {
		await("group describe "+group, "committed offsets will expire in 3 minutes")
	}
	s.expect(doctor, exit.Unhealthy, `"warning".*group service.*in 3 minutes, with 6 records.*`+advice,
		`"info".*group trial`, "!finished")
	s.expect(advice, 0)
	s.expect(doctor, 0, "!service")
	s.advance(4*time.Minute + 10*time.Second)
	await("events", "offsets of group trial expired: it had 6 records to read, in t-0 at 4")
	s.expect("events", 0, "!finished expired")

	s.cluster.Stop()
	s.advance(8 * 24 * time.Hour)
	s.cluster.Restart()
	await("group describe service", "committed offsets will expire in [1-4] minute")
}

func TestLongLivedGroupResumesAfterAPauseWithoutAlerts(t *testing.T) {
	testkit.SlowParallel(t)
	s := startFakeClockCluster(t, 1, karsttest.Topic("t", 1, "retention.ms", "-1"), karsttest.Topic("next", 1),
		karsttest.Setting("offsets.retention.check.interval.ms", "50"))
	passDays := func(days int) { // a step of more than an hour would be taken for a wrong clock
		for range days * 25 {
			s.advance(24 * time.Hour / 25)
			s.measure()
		}
	}
	s.write(s.cl, "t", 0, 10)
	for range 3 {
		s.commit("service", "t", 4)
		s.commit("moved", "t", 4)
		passDays(1)
	}
	s.commit("service", "t", 4)
	s.commit("trial", "t", 4)
	s.commit("moved", "next", 0)
	s.subscribe("moved", "next")
	passDays(5)
	s.write(s.cl, "t", 0, 1)
	s.advanceMinute()
	const doctor = "doctor --only offsets-expiring,group-stopped,group-trouble -o jsonl"
	s.expect(doctor, exit.Unhealthy, `group-stopped.*group service`, `offsets-expiring.*group trial`,
		`!offsets-expiring.*group service`)

	passDays(3)
	s.waitUntil("the offset of the short-lived group expires", func() bool { return s.offsets("trial") == "" })
	s.expect(doctor, 0, "!service", "!moved")
	s.expect("group describe service", 0, "^The group is dormant.* 7 records left", "total lag 7")
	s.expect("group describe moved", 0, "total lag 0", "former topics not counted: t", `t +0 +4 +11`)
	s.expect("check lag moved --crit 1", exit.OK)
	s.expect("check lag service", exit.OK, "lag=7")
	testkit.AwaitCostly(t, func() error {
		series := regexp.MustCompile(`karst_group_(time_)?lag\w*\{.*`).FindAllString(s.page("/metrics"), -1)
		return testkit.ErrorUnless(len(series) == 2 && strings.Contains(series[0], `group="moved",topic="next"`),
			"the metrics have %q", series)
	})
	cl := s.client(kgo.ConsumerGroup("service"), kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if got := cl.PollRecords(ctx, 1).Records(); len(got) != 1 || got[0].Offset != 4 {
		t.Errorf("the consumer does not resume at offset 4: %v", got)
	}
}
