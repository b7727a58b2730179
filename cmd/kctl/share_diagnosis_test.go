package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cmd/kctl/internal/exit"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/karsttest"
)

// acknowledge acknowledges the next n deliveries of a share consumer.
func (w harness) acknowledge(cl *kgo.Client, n int, status kgo.AckStatus) {
	ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
	defer cancel()
	for n > 0 {
		records := cl.PollFetches(ctx).Records()
		w.check(ctx.Err())
		cl.MarkAcks(status, records...)
		w.check(cl.FlushAcks(ctx))
		n -= len(records)
	}
}

func TestDelayedShareRecordsRaiseNoFinding(t *testing.T) {
	testkit.Slow(t)
	s := newFakeClockCluster(t, karsttest.Topic("jobs", 3), karsttest.Setting("group.share.heartbeat.interval.ms", "100"))
	s.expect("config set group retries karst.share.retry.backoff.ms=1h share.partition.max.record.locks=100", 0)
	s.expect("config set group later karst.share.delivery.delay.ms=1h", 0)
	for _, group := range []string{"retries", "later"} {
		s.expect("share-group reset "+group+" --to start --topic jobs --allow-new-topics --yes", 0)
	}
	worker := s.client(kgo.ShareGroup("retries"), kgo.ConsumeTopics("jobs"), kgo.FetchMaxWait(20*time.Millisecond))
	for partition := range int32(3) { // on each broker
		s.write(s.cl, "jobs", partition, 2)
	}
	s.acknowledge(worker, 6, kgo.AckRelease)
	s.write(s.cl, "jobs", 0, 300)
	s.acknowledge(worker, 300, kgo.AckAccept)
	for range 3 {
		s.advanceMinute()
	}
	s.expectDiagnosis("retries", "waiting", "The group has 6 records waiting for a retry.")
	s.expectDiagnosis("later", "waiting", "The group has 306 records waiting for the delivery delay to end, but it has no members.")
	s.expect("share-group describe retries", 0, "waiting 6", "given up 0")
	for _, group := range []string{"retries", "later"} {
		s.expect("check lag "+group+" --warn 1 --time-lag 1s", 0)
		s.expect("group list -o jsonl "+group, 0, `"time_lag_seconds":0\b`)
	}
	s.expect("group wait retries --timeout 500ms", 6)
	s.expect("share-group reset retries --to current", 0, "300 records after .* has already processed them")

	s.write(s.cl, "jobs", 1, 98)
	s.acknowledge(worker, 98, kgo.AckRelease)
	s.write(s.cl, "jobs", 1, 1)
	s.expectDiagnosis("retries", "window-full",
		"The group is receiving no new records from 1 partition, because the limit on in-flight records has been reached.")
	s.expect("config set group later karst.share.delivery.delay.ms=1m", 0)
	s.expect("check lag later --warn 1", 1, "is 306 records and 120.0s behind")

	s.expect("config set group retries karst.share.retry.backoff.ms=0 share.delivery.count.limit=2", 0)
	s.acknowledge(worker, 104+2, kgo.AckRelease)
	s.expectDiagnosis("retries", "gave-up",
		"The group discarded 105 records without saving a copy in a dead-letter topic, most recently at "+s.now().UTC().Format("15:04 UTC."))
	s.expect("check lag retries", 1, "The group discarded 105 records")
	if page := s.page("/group?name=retries&format=json"); !strings.Contains(page, `"given_up":105`) {
		t.Errorf("the console shows %s", page)
	}
	s.waitUntil("the finding reaches the alert's metric", func() bool {
		var all string
		for i := range 3 {
			all += s.get(s.cluster.Broker(i+1), "/metrics")
		}
		return strings.Contains(all, `karst_findings{id="records-given-up",severity="warning"} 1`)
	})
	s.millis.Add(time.Hour.Milliseconds())
	s.expectDiagnosis("retries", "up-to-date", "Up to date.")
	s.expect("share-group describe retries", 0, "given up 105")
}

func TestLostShareRecordsAreReportedEverywhere(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Topic("jobs", 1))
	s.expect("config set group g share.auto.offset.reset=earliest", 0, "!already")
	s.expect("share-group reset g --to start --topic jobs --allow-new-topics --yes", 0)
	s.expect("config set group g share.auto.offset.reset=latest", 0, "already has start offsets in jobs")
	s.write(s.cl, "jobs", 0, 21)
	for _, c := range []struct{ total, lost string }{{"20", "20 records"}, {"21", "1 record"}} {
		s.expect("topic trim jobs --yes --before-offset "+c.total, 0)
		text := "The group has lost up to " + c.lost + ", deleted before being processed."
		s.expectDiagnosis("g", "lost", text+" This count is exact unless the topic used transactions or compaction.")
		s.expect("share-group describe g", 0, "given up "+c.total+" at most")
		s.expect("check lag g", 1, text)
		s.expect("group wait g --lag 1", 0, text)
		s.expect("doctor --only group-lost-records", exit.Unhealthy, text)
		s.expect("group dismiss-loss g --yes", 0)
		s.expect("check lag g", 0)
		s.advanceMinute()
	}
	s.expect("topic add-partitions jobs --to 2", 0)
	s.write(s.client(kgo.RecordPartitioner(kgo.ManualPartitioner())), "jobs", 1, 5)
	s.expect("check lag g --warn 1", 1, "is 5 records")
	s.expect("topic trim jobs --yes --before-offset end", 0)
	s.expect("share-group describe g", 0, "given up 26 at most")
	s.expect("group dismiss-loss g --yes", 0)
	s.expect("config set topic jobs cleanup.policy=compact --yes", 0)
	s.expect("doctor --only group-trouble", exit.Unhealthy, "jobs is compacted")
}

func TestLongRunningJobRaisesNoFinding(t *testing.T) {
	testkit.SlowParallel(t)
	s := newFakeClockCluster(t, karsttest.Topic("jobs", 1), karsttest.Setting("group.share.record.lock.duration.ms", "1h"),
		karsttest.Setting("group.share.max.record.lock.duration.ms", "1h"))
	s.expect("share-group reset g --to start --topic jobs --allow-new-topics --yes", 0)
	s.write(s.cl, "jobs", 0, 6)
	for range 4 {
		argv := append(s.argv("share-group work g --topic jobs -n 1"), "--", "true")
		if _, errText, status := execute(t, "", argv...); status != 0 {
			t.Fatal(errText)
		}
		s.millis.Add(2000)
	}
	s.acknowledge(s.client(kgo.ShareGroup("g"), kgo.ConsumeTopics("jobs"), kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict()),
		1, kgo.AckRenew)
	for range 4 {
		s.expect("share-group describe g", 0, "^The group is processing 1 long-running record.*1 more record", "!rebalances every")
		s.advanceMinute()
	}
}
