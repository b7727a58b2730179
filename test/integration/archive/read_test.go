package archive_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// Each reader has its own topic, so it starts with a cold cache.
func TestEveryKindOfReaderGetsArchivedRecords(t *testing.T) {
	testkit.SlowParallel(t)
	sharedCluster := startReadCluster(t, 1, "karst.store.cache.bytes=65536", "karst.console=true", "karst.http.addr=127.0.0.1:0",
		"share.coordinator.state.topic.num.partitions=1", "errors.deadletterqueue.auto.create.topics.enable=true")
	sharedCluster.s3.SetFault(objstoretest.Fault{Delay: 5 * time.Millisecond}, objstore.OpGet)
	for _, c := range []struct {
		name string
		read func(readCluster, string)
	}{
		// The console runs first. Its timeout is shorter than the time for which the cache keeps a
		// reader's unread data.
		{"console", readCluster.consolePages},
		{"consumer", readCluster.consumerInASession},
		{"old-consumer", readCluster.oldConsumers},
		{"no-wait", readCluster.fetchesWithoutWaiting},
		{"offsets", readCluster.specialOffsets},
		{"times", readCluster.searchesByTime},
		{"share", readCluster.shareGroupWithDeadLetters},
		{"transactions", readCluster.abortedTransactions},
	} {
		t.Run(c.name, func(t *testing.T) { c.read(sharedCluster.sub(t), c.name) })
	}
}

func (s readCluster) consumerInASession(topic string) {
	s.tier(topic, 200, 220)
	c := s.NewClient(kgo.ConsumeTopics(topic), kgo.FetchMaxWait(2*testcluster.RequestTimeout), kgo.FetchMaxPartitionBytes(1500))
	s.pollFilled(c, 220)
}

func (s readCluster) oldConsumers(topic string) {
	s.tier(topic, 60, 70)
	for _, version := range []int16{1, 3, 4} {
		s.pollFilled(s.upTo(kmsg.Fetch, version, kgo.ConsumeTopics(topic)), 70)
	}
	s.raw = s.upTo(kmsg.ListOffsets, 0).SeedBrokers()[0]
	s.equal(s.lookUp(lookupOf(topic, logEnd)).OldStyleOffsets, []int64{70, 60, 0})
}

func (s readCluster) fetchesWithoutWaiting(topic string) {
	s.tier(topic, 60, 60)
	from := int64(0)
	s.Eventually(func() error {
		q := fetchOf(from, topic)
		q.MaxWaitMillis = 0
		p := s.fetch(q)[0]
		if first, end := spanOf(p); p.ErrorCode != 0 || p.HighWatermark != 60 || p.LogStartOffset != 0 || first > from {
			s.T.Fatalf("at offset %d: %+v", from, p)
		} else if from = max(from, end); from < 60 {
			return fmt.Errorf("stuck at offset %d", from)
		}
		return nil
	})
	q := fetchOf(0, topic)
	q.MinBytes = 1 << 20 // waiting cannot return more
	if _, end := spanOf(s.fetch(q)[0]); end == 0 {
		s.T.Error("no records")
	}
}

func (s readCluster) specialOffsets(topic string) {
	all := func(topic string) (got []string) {
		for _, timestamp := range []int64{-2, -4, -5, -6} {
			p := s.lookUp(lookupOf(topic, timestamp))
			s.Must(kerr.ErrorForCode(p.ErrorCode))
			got = append(got, fmt.Sprintf("%d/%d", p.Offset, p.LeaderEpoch))
		}
		return got
	}
	s.CreateTopic("unsent", 1, tiered, "remote.log.copy.disable=true")
	s.fill("unsent", 0, 0, 5)
	s.equal(all("unsent"), "[0/0 0/0 -1/-1 0/0]")
	s.CreateTopic("backed-up", 1, "karst.backup=true")
	s.fill("backed-up", 0, 0, 5)
	s.awaitArchived("backed-up", 0, 5)
	s.equal(all("backed-up"), "[0/0 0/0 -1/-1 -1/-1]")
	s.tier(topic, 40, 45)
	s.awaitOffset(topic, 0, lastArchived, 44)
	s.equal(all(topic), "[0/0 40/0 44/0 45/0]")

	s.deleteBefore(topic, 13)
	s.equal(all(topic), "[13/0 40/0 44/0 45/0]")
	s.equal(s.fetch(fetchOf(12, topic))[0].ErrorCode, kerr.OffsetOutOfRange.Code)
	s.checkFilled(topic, 0, 13, 45)
}

func (s readCluster) deleteBefore(topic string, offset int64) {
	s.T.Helper()
	deleted, err := s.Admin.DeleteRecords(s.Ctx(), kadm.Offsets{topic: {0: {Topic: topic, At: offset}}})
	s.Must(err)
	s.Must(deleted.Error())
}

func (s readCluster) searchesByTime(topic string) {
	base := time.Now().Add(-time.Hour).UnixMilli()
	write := func(times ...int64) {
		for _, ms := range times {
			r := &kgo.Record{Topic: topic, Value: make([]byte, 1500), Timestamp: time.UnixMilli(base + ms)}
			s.Must(s.Client.ProduceSync(s.Ctx(), r).FirstErr())
		}
	}
	find := func(timestamp int64) string {
		p := s.lookUp(lookupOf(topic, timestamp))
		s.Must(kerr.ErrorForCode(p.ErrorCode))
		return fmt.Sprintf("%d@%d", p.Offset, max(p.Timestamp-base, -1))
	}
	s.CreateTopic(topic, 1, tiered, keepsNone)
	write(10, 30, 20, 90, 40, 50, 60)
	s.keepFrom(topic, 7)
	write(70, 80)
	s.equal([]string{find(0), find(base + 15), find(base + 70), find(base + 91), find(-3)}, "[0@10 1@30 3@90 -1@-1 3@90]")
	s.deleteBefore(topic, 4)
	s.equal([]string{find(0), find(base + 55), find(base + 61), find(-3)}, "[4@40 6@60 7@70 8@80]")
}

// One transaction is aborted in the archive, and one begins there and is aborted in the local log.
func (s readCluster) abortedTransactions(topic string) {
	s.CreateTopic(topic, 1, tiered, keepsNone)
	begin := func(id string) *kgo.Client {
		c := s.NewClient(kgo.TransactionalID(id), kgo.TransactionTimeout(2*testcluster.RequestTimeout))
		s.Must(c.BeginTransaction())
		s.Must(c.ProduceSync(s.Ctx(), &kgo.Record{Topic: topic, Value: []byte(id)}).FirstErr())
		return c
	}
	early, kept, late := begin("early"), begin("kept"), begin("late")
	s.fill(topic, 0, 3, 63)
	s.Must(early.EndTransaction(s.Ctx(), kgo.TryAbort))
	s.Must(kept.EndTransaction(s.Ctx(), kgo.TryCommit))
	s.keepFrom(topic, 65)

	q := fetchOf(0, topic)
	q.IsolationLevel = 1
	if p := s.fetch(q)[0]; p.LastStableOffset != 2 || len(p.AbortedTransactions) != 1 {
		s.T.Errorf("with an open transaction: %+v", p)
	} else if _, end := spanOf(p); end > 2 {
		s.T.Errorf("a committed read reaches offset %d", end)
	}
	producers, err := s.Admin.DescribeProducers(s.Ctx(), kadm.TopicsSet{topic: {0: {}}})
	s.Must(err)
	var open []int64
	producers.EachProducer(func(p kadm.DescribedProducer) {
		if p.CurrentTxnStartOffset >= 0 {
			open = append(open, p.CurrentTxnStartOffset)
		}
	})
	s.equal(open, "[2]")

	s.AlterConfigs(topic, "remote.log.copy.disable=true")
	s.Must(late.EndTransaction(s.Ctx(), kgo.TryAbort))
	want := []string{"1:kept", "3:" + valueAt(3)}
	s.equal(s.Read(topic, 0, 2), want)
	s.AlterConfigs(topic, "remote.log.copy.disable=false", keepsNone)
	s.awaitTiered(topic, 0, 66)
	s.equal(s.Read(topic, 0, 2), want)
	s.equal(string(s.poll(s.NewClient(kgo.ConsumeTopics(topic)), 3)[2].Value), "late")
}

func (s readCluster) shareGroupWithDeadLetters(topic string) {
	group := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: 32, ResourceName: topic}
	for name, value := range testcluster.ParseSettings("share.auto.offset.reset=by_duration:PT1H",
		"errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true") {
		group.Configs = append(group.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
	}
	alter := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{group}}
	altered, err := alter.RequestWith(s.Ctx(), s.Client)
	s.Must(err)
	s.Must(kerr.ErrorForCode(altered.Resources[0].ErrorCode))
	s.tier(topic, 60, 70)
	s.tier("filler", 300, 300)

	worker := s.NewClient(kgo.ShareGroup(topic), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(2*testcluster.RequestTimeout))
	seen := map[int64]bool{}
	for ctx := s.Ctx(); len(seen) < 70; {
		fetches := worker.PollFetches(ctx)
		s.Must(fetches.Err())
		for _, r := range fetches.Records() {
			s.equal(string(r.Value), valueAt(r.Offset))
			seen[r.Offset] = true
			if r.Offset == 1 {
				s.checkFilled("filler", 0, 0, 300) // this evicts the rest of the cache
				r.Ack(kgo.AckReject)
			}
		}
	}
	worker.Close()
	s.equal(string(s.poll(s.NewClient(kgo.ConsumeTopics("dlq.jobs")), 1)[0].Value), valueAt(1))
}

func (s readCluster) consolePages(topic string) {
	get := func(path string) io.Reader {
		address := "http://" + s.Brokers[0].Node().HTTPAddr().String() + path + "&name=" + topic
		q, err := http.NewRequestWithContext(s.Ctx(), http.MethodGet, address, nil)
		s.Must(err)
		a, err := http.DefaultClient.Do(q)
		s.Must(err)
		s.T.Cleanup(func() { _ = a.Body.Close() })
		return a.Body
	}
	has := func(path string, offsets ...int64) {
		s.T.Helper()
		page, err := io.ReadAll(get(path + "&format=json"))
		s.Must(err)
		for _, offset := range offsets {
			if !strings.Contains(string(page), valueAt(offset)) {
				s.T.Errorf("%s lacks offset %d: %.300s", path, offset, page)
			}
		}
	}
	s.tier(topic, 400, 405)
	has("/topic/messages?from=oldest", 0, 45)
	has("/topic/messages?from=newest", 404, 360)
	has("/topic/record?partition=0&offset=200", 200)
	has("/topic/messages?from=time&at=-1h", 0)

	s.AlterConfigs(topic, keepsNone)
	lines := bufio.NewScanner(get("/topic/tail?as=text"))
	s.Produce(topic, 0, "seen-live")
	for lines.Scan() && !strings.Contains(lines.Text(), "seen-live") {
	}
	s.equal(strings.Contains(lines.Text(), "seen-live"), true)
}

// KAFKA-15388. A mirror that still compacts its mirror topic must not mistake a slow read for a
// compaction gap.
func TestConsumersAndMirrorsSkipTheGapsOfAFormerlyCompactedTopic(t *testing.T) {
	testkit.SlowParallel(t)
	s := startReadCluster(t, 1, "log.cleaner.backoff.ms=10")
	target := startClusterOn(t, nil, 1, testcluster.WithSettings("mirror.metadata.refresh.interval.ms=100"))
	s.CreateTopic("t", 1, "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0")
	for i := range 9 {
		s.Produce("t", 0, []string{"a", "b", "b", "b", "c", "d", "d", "b", "e"}[i])
		time.Sleep(2 * time.Millisecond) // so that the next one rolls the segment
	}
	want := []string{"0:a", "4:c", "6:d", "7:b", "8:e"}
	s.Eventually(func() error {
		if got := s.Read("t", 0, len(want)); fmt.Sprint(got) != fmt.Sprint(want) {
			return fmt.Errorf("not compacted: %v", got)
		}
		return nil
	})
	change := func(action kctlmsg.MirrorAction) {
		a, err := kctlmsg.ChangeMirror.Call(s.Ctx(), target.Client, kctlmsg.ChangeMirrorRequest{Name: "m", Action: action})
		s.Must(err)
		s.Must(a.Err())
	}
	s.Eventually(func() error {
		q := kctlmsg.CreateMirrorRequest{Name: "m", Settings: testcluster.ParseSettings("bootstrap.servers=" + s.Addresses()[0])}
		plan, err := kctlmsg.CreateMirror.Call(s.Ctx(), target.Client, q)
		s.Must(err)
		return plan.Err()
	})
	s.equal(target.Read("t", 0, len(want)), want)

	change(kctlmsg.MirrorActionPause)
	s.AlterConfigs("t", "cleanup.policy=delete")
	s.AlterConfigs("t", tiered, keepsNone)
	s.awaitTiered("t", 0, 9)
	for from, next := range map[int64]int64{1: 4, 5: 6} {
		if first, _ := spanOf(s.fetch(fetchOf(from, "t"))[0]); first != next {
			t.Errorf("a fetch at offset %d begins at %d", from, first)
		}
	}
	s.equal(s.Read("t", 0, len(want)), want)

	s.Produce("t", 0, "f")
	s.awaitTiered("t", 0, 10)
	awaitMisses := func(more float64) {
		before := s.metric("karst_archive_read_misses_total", "")
		s.awaitMetric("karst_archive_read_misses_total", "", func(n float64) bool { return n >= before+more })
	}
	release := s.blockObjectReads()
	change(kctlmsg.MirrorActionResume)
	awaitMisses(1)
	s.Produce("t", 0, "g") // a fetch session returns a partition only if it has changed
	awaitMisses(10)        // two per empty fetch; by then the mirror has fetched the partition alone
	release()
	s.equal(target.Read("t", 0, len(want)+1), append(want, "9:f"))
}

func TestFollowersAndNewLeadersServeArchivedRecordsAndTheirEpochs(t *testing.T) {
	testkit.SlowParallel(t)
	s := startReadCluster(t, 3)
	s.CreateTopic("t", 1, tiered, keepsNone)
	s.fill("t", 0, 0, 40)
	s.awaitTiered("t", 0, 40)
	leaderNow := func() (leader int32) {
		s.Eventually(func() error {
			topics, err := s.Admin.ListTopics(s.Ctx(), "t")
			if leader = topics["t"].Partitions[0].Leader; err == nil && leader < 1 {
				err = kerr.LeaderNotAvailable
			}
			return err
		})
		return leader
	}
	leader := leaderNow()
	follower := s.upTo(kmsg.Fetch, 12).SeedBrokers()[leader%3]
	s.Eventually(func() error { // until the follower, too, has the records only in the store
		a, err := fetchOf(7, "t").RequestWith(s.Ctx(), follower)
		s.Must(err)
		p := a.Topics[0].Partitions[0]
		served := s.Metric(int(leader%3), "karst_archive_read_served_bytes_total", "")
		if first, end := spanOf(p); p.ErrorCode != 0 || first > 7 || end <= 7 || served == 0 {
			return fmt.Errorf("offsets %d to %d, error %d", first, end, p.ErrorCode)
		}
		return nil
	})

	s.Brokers[leaderNow()-1].Stop()
	s.fill("t", 0, 40, 60)
	s.awaitTiered("t", 0, 60)
	got := s.pollFilled(s.NewClient(kgo.ConsumeTopics("t")), 60)
	first := got[0].LeaderEpoch
	next := slices.IndexFunc(got, func(r *kgo.Record) bool { return r.LeaderEpoch > first })
	s.Eventually(func() error {
		ends, err := s.Admin.OffsetForLeaderEpoch(s.Ctx(), kadm.OffsetForLeaderEpochRequest{"t": {0: first}})
		if e := ends["t"][0]; err != nil || e.Err != nil || e.LeaderEpoch != first || e.EndOffset != int64(next) {
			return fmt.Errorf("epoch %d ends at offset %d, and the answer is %+v: %v", first, next, e, err)
		}
		return nil
	})
	resumed := map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().At(1).WithEpoch(first)}}
	s.equal(s.poll(s.NewClient(kgo.ConsumePartitions(resumed)), 1)[0].Offset, 1)
}
