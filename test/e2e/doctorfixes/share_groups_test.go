package doctorfixes

import (
	"context"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
)

var quickShares = []string{
	"share.coordinator.state.topic.num.partitions=1", "group.initial.rebalance.delay.ms=0",
	"group.share.min.heartbeat.interval.ms=100", "group.share.heartbeat.interval.ms=100",
}

// work joins a share group for n deliveries from the topic "jobs", and returns their values. It
// releases the jobs that have the prefix failing.
func (s testCluster) work(group string, n int, failing string) string {
	s.t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.BootstrapServers()...), kgo.ShareGroup(group), kgo.ConsumeTopics("jobs"),
		kgo.FetchMaxWait(20*time.Millisecond))
	s.must(err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	var values []string
	for len(values) < n {
		for _, r := range cl.PollFetches(ctx).Records() {
			values = append(values, string(r.Value))
			if strings.HasPrefix(string(r.Value), failing) {
				r.Ack(kgo.AckRelease)
			} else {
				r.Ack(kgo.AckAccept)
			}
		}
		s.must(ctx.Err())
		s.must(cl.FlushAcks(ctx))
	}
	return strings.Join(values, " ")
}

func TestRecordsDiscardedByAShareGroupAreReported(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, quickShares...)
	s.kctl("topic create jobs -p 1")
	s.kctl("config set -- group -a.b share.auto.offset.reset=earliest")
	for _, dlqTopic := range []string{"", "dlq.missing"} {
		s.kctl("config set -- group -a.b errors.deadletterqueue.topic.name=" + dlqTopic)
		s.write("jobs", "good bad1 bad2")
		s.work("-a.b", 11, "bad")
		if dlqTopic != "" {
			s.await("share-group describe -- -a.b", "The group cannot write 2 failed records")
			s.requireText(s.outputAndStatus("kctl config unset -- group -a.b errors.deadletterqueue.topic.name"),
				"will discard 2 failed records from jobs")
		}
		s.await("share-group describe -- -a.b", "given up 2")
		s.requireText(s.Broker(1).Log(), "without writing them to a dead-letter topic")
		s.restart(1)
		s.ApplyDoctorFix("records-given-up")
		s.requireText(s.work("-a.b", 2, "none"), "bad1 bad2")
	}
}

func TestWorkQueueRecipe(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, quickShares...)
	page, err := os.ReadFile("../../../docs/groups.md")
	s.must(err)
	_, recipe, _ := strings.Cut(string(page), "### Set up a work queue")
	blocks, dir := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(recipe, 3), t.TempDir()
	step := func(n int) string { return s.MustShell("set -e; cd " + dir + "\n" + blocks[n-1][1]) }
	step(1)
	s.kctl("config set group workers karst.share.retry.backoff.ms=1 karst.share.retry.backoff.max.ms=2")
	putBack := func(job, discarded string) {
		s.await("share-group describe workers", "given up "+discarded)
		s.kctl("group wait workers")
		s.AwaitNoFinding("records-given-up")
		step(3)
		if got := s.work("workers", 1, "none"); got != job {
			t.Fatalf("the jobs that came back are %q", got)
		}
	}
	s.requireText(step(2), "delivery 2: accepted")
	putBack("bad", "1")
	s.write("jobs", "bad2")
	s.work("workers", 10, "bad")
	putBack("bad2", "2")

	s.kctl("config set group workers karst.share.delivery.delay.ms=8d")
	s.ApplyDoctorFix("group-trouble")
	_, printed, _ := s.Kctl("config", "set", "group", "workers", "karst.share.delivery.delay.ms=20d")
	s.requireText(printed, "can take up to 20 days, but jobs retains records for only 10 days")
	_, printed, _ = s.Kctl("config", "set", "group", "workers", "karst.share.retry.backoff.ms=-1")
	s.requireText(printed, "0 to 31536000000")
}
