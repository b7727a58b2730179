package brokertest

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/karstlog/karst/karsttest"
)

func TestShareStateSurvivesARestart(t *testing.T) {
	b := karsttest.Start(t, append(shareOptions(
		"share.coordinator.load.buffer.size=1", "share.coordinator.state.topic.compression.codec=4", "group.share.delivery.count.limit=2",
	), karsttest.OnDisk(t.TempDir()))...)
	r := newShareFixture(t, b.Bootstrap(), "jobs")
	r.produce(r.cl, "0", "1", "2", "3", "4", "5")
	r.want(r.reset(0), nil)
	first, second := r.session("a"), r.session("b")
	r.want(first.next(3), "0-2#1")
	r.want(second.next(2), "3-4#1")
	r.want(second.ack(0, kgo.AckAccept), kerr.InvalidRecordState.Code)
	r.want(first.ack(0, kgo.AckRelease, kgo.AckAccept, kgo.AckReject), 0)
	r.want(r.position(), "0+4")
	r.want(first.next(1), "0-0#2")
	b.Restart()
	r.seeds = b.Bootstrap()
	r.want(r.session("c").next(10), "3-4#2 5-5#1")
	r.want(r.poll(r.client(kgo.ConsumeTopics("__share_group_state")), 1)[0].Attrs.CompressionType(), 4)
}

func TestShareSessions(t *testing.T) {
	b := karsttest.Start(t, shareOptions("group.share.max.share.sessions=2", "group.share.max.size=2",
		"group.share.record.lock.duration.ms=3600000", "group.share.max.record.lock.duration.ms=3600000")...)
	r := newShareFixture(t, b.Bootstrap(), "jobs", "share.renew.acknowledge.enable=false")
	r.produce(r.cl, "0", "1")
	first, second := r.session("a"), r.session("b")
	r.await("E-1", func() any { return first.fetch(1, 20*time.Millisecond) }) // the group has no state
	r.want(r.reset(0), nil)
	r.await("0-1#1", func() any { return first.fetch(5, 20*time.Millisecond) })
	r.want(first.ack(0, kgo.AckRenew), kerr.InvalidRecordState.Code)
	r.want(first.ack(0, 9), kerr.InvalidRequest.Code)
	first.epoch++
	r.want(first.fetch(1, 0), "E123")
	r.want(second.fetch(1, 0), "E0")
	third := r.session("c")
	r.want(third.fetch(1, 0), "E133")
	r.want(third.fetch(1, 0), "E122")

	first.conn.Close()
	r.want(second.next(5), "0-1#2")
	second.epoch = -1
	r.want(second.ack(0, kgo.AckAccept), 0)
	r.want(second.next(5), "1-1#3")

	r.want(r.reset(0), nil) // the leader still has the old state in memory
	r.want(r.session("d").next(5), "0-1#1")
	r.want(r.heartbeat("a", 0).ErrorCode|r.heartbeat("b", 0).ErrorCode, 0)
	r.want(r.heartbeat("c", 0).ErrorCode, kerr.GroupMaxSizeReached.Code)
}

func TestShareGroupSettings(t *testing.T) {
	seeds := karsttest.Start(t, shareOptions("group.share.min.session.timeout.ms=1", "group.share.min.heartbeat.interval.ms=1",
		"group.share.heartbeat.interval.ms=70", "group.share.session.timeout.ms=60000", "group.share.assignment.interval.ms=0",
		"group.share.max.assignment.interval.ms=3600000", "group.share.partition.max.record.locks=120", "group.share.assignors=simple",
	)...).Bootstrap()
	run := func(name string, test func(*shareFixture), settings ...string) {
		t.Run(name, func(t *testing.T) { test(newShareFixture(t, seeds, name, settings...)) })
	}
	run("expiry", func(r *shareFixture) {
		r.produce(r.cl, "0")
		r.want(r.reset(0), nil)
		r.want(r.session("a").next(1), "0-0#1")
		r.want(r.session("b").next(1), "0-0#2")
	}, "share.record.lock.duration.ms=1000")
	for want, settings := range map[string][]string{"0-119#1": nil, "0-99#1": {"share.partition.max.record.locks=100"}} {
		run("locks"+want[:4], func(r *shareFixture) {
			for range 150 {
				r.cl.Produce(r.Context(), kgo.StringRecord("x"), nil)
			}
			r.want(r.cl.Flush(r.Context()), nil)
			r.want(r.reset(0), nil)
			r.want(r.session("a").next(500), want)
			r.want(r.session("b").fetch(1, 0), "E0")
			_, err := r.adm.DeleteRecords(r.Context(), kadm.Offsets{r.name: {0: {Topic: r.name, At: 140}}})
			r.want(err, nil)
			r.want(r.session("b").next(500), "140-149#1")
		}, settings...)
	}
	for policy, want := range map[string]string{"earliest": "0+2", "by_duration:PT1H": "1+1", "latest": "2+0"} {
		run(policy[:6], func(r *shareFixture) {
			r.want(r.cl.ProduceSync(r.Context(), &kgo.Record{Timestamp: time.Now().Add(-2 * time.Hour)}, &kgo.Record{}).FirstErr(), nil)
			r.want(r.heartbeat("a", 0).HeartbeatIntervalMillis, 70)
			r.await(want, r.position) // without a fetch
		}, "share.auto.offset.reset="+policy)
	}
	for level, want := range map[string]string{"read_committed": "2-2#1", "read_uncommitted": "0-0#1 2-2#1 4-4#1"} {
		run(level, func(r *shareFixture) {
			cl := r.client(kgo.TransactionalID(level))
			for i := range 3 { // aborted, committed, open
				r.want(cl.BeginTransaction(), nil)
				r.produce(cl, "x")
				if i < 2 {
					r.want(cl.EndTransaction(r.Context(), i == 1), nil)
				}
			}
			r.want(r.reset(0), nil)
			r.want(r.session("a").next(10), want)
		}, "share.isolation.level="+level)
	}
	run("timeout", func(r *shareFixture) {
		r.await(50, func() any { return r.heartbeat("a", 0).HeartbeatIntervalMillis })
		r.await(nil, func() any { return r.reset(0) }) // needs an empty group
	}, "share.session.timeout.ms=200", "share.heartbeat.interval.ms=50")
	for want, settings := range [][]string{{"share.assignment.interval.ms=3600000"}, nil} {
		run(fmt.Sprint("interval", want), func(r *shareFixture) {
			r.want(r.reset(0), nil)
			r.want(len(r.heartbeat("a", 0).Assignment.TopicPartitions), 1)
			r.want(len(r.heartbeat("b", 0).Assignment.TopicPartitions), want)
		}, settings...)
	}
	run("unusable", func(r *shareFixture) { // the record waits until the topic accepts dead-letter records
		_, err := r.adm.CreateTopic(r.Context(), 1, 1, map[string]*string{"errors.deadletterqueue.group.enable": new("false")}, "dlq.closed")
		r.want(err, nil)
		r.produce(r.cl, "0")
		r.want(r.reset(0), nil)
		s := r.session("a")
		r.want(s.next(1), "0-0#1")
		r.want(s.ack(0, kgo.AckReject), 0)
		r.want(s.fetch(1, time.Second), "E0")
		r.want(r.position(), "0+1")
		enable := []kadm.AlterConfig{{Name: "errors.deadletterqueue.group.enable", Value: new("true")}}
		_, err = r.adm.AlterTopicConfigs(r.Context(), enable, "dlq.closed")
		r.want(err, nil)
		r.await("1+0", r.position)
		ends, err := r.adm.ListEndOffsets(r.Context(), "dlq.closed")
		r.want(fmt.Sprint(ends["dlq.closed"][0].Offset, err), "1 <nil>")
	}, "errors.deadletterqueue.topic.name=dlq.closed")
}

// TestShareStateAPIs uses Kafka's calls between brokers, and checks with them that deletions leave no state behind.
func TestShareStateAPIs(t *testing.T) {
	r := newShareFixture(t, karsttest.Start(t, shareOptions()...).Bootstrap(), "jobs")
	s := r.session("")
	r.await(0, func() any {
		key := "jobs:" + base64.RawURLEncoding.EncodeToString(r.id[:]) + ":0"
		found := s.send(&kmsg.FindCoordinatorRequest{CoordinatorType: 2, CoordinatorKeys: []string{key}})
		return found.(*kmsg.FindCoordinatorResponse).Coordinators[0].ErrorCode
	})
	read := func(epoch int32) string {
		p := s.send(&kmsg.ReadShareGroupStateRequest{GroupID: r.name, Topics: []kmsg.ReadShareGroupStateRequestTopic{{
			TopicID: r.id, Partitions: []kmsg.ReadShareGroupStateRequestTopicPartition{{LeaderEpoch: epoch}},
		}}}).(*kmsg.ReadShareGroupStateResponse).Topics[0].Partitions[0]
		return fmt.Sprintf("E%d start %d batches %d", p.ErrorCode, p.StartOffset, len(p.StateBatches))
	}
	const none = "E42 start -1 batches 0"
	r.want(read(0), none)
	made := s.send(&kmsg.InitializeShareGroupStateRequest{GroupID: r.name, Topics: []kmsg.InitializeShareGroupStateRequestTopic{{
		TopicID: r.id, Partitions: []kmsg.InitializeShareGroupStateRequestTopicPartition{{Partition: 1}, {StartOffset: 3}},
	}}}).(*kmsg.InitializeShareGroupStateResponse).Topics[0].Partitions
	r.want([]int16{made[0].ErrorCode, made[1].ErrorCode}, []int16{3, 0})
	s.send(&kmsg.WriteShareGroupStateRequest{GroupID: r.name, Topics: []kmsg.WriteShareGroupStateRequestTopic{{
		TopicID: r.id, Partitions: []kmsg.WriteShareGroupStateRequestTopicPartition{{
			StartOffset: -1, StateBatches: []kmsg.WriteShareGroupStateRequestTopicPartitionStateBatch{{LastOffset: 9, DeliveryState: 2}},
		}},
	}}})
	r.want(read(2), "E0 start 3 batches 1")
	r.want(read(1), "E74 start -1 batches 0")
	r.want(s.send(&kmsg.ReadShareGroupStateSummaryRequest{GroupID: r.name, Topics: []kmsg.ReadShareGroupStateSummaryRequestTopic{{
		TopicID: r.id, Partitions: make([]kmsg.ReadShareGroupStateSummaryRequestTopicPartition, 1),
	}}}).(*kmsg.ReadShareGroupStateSummaryResponse).Topics[0].Partitions[0].DeliveryCompleteCount, 7)

	for _, deletion := range []kmsg.Request{
		&kmsg.DeleteShareGroupStateRequest{GroupID: r.name, Topics: []kmsg.DeleteShareGroupStateRequestTopic{{
			TopicID: r.id, Partitions: make([]kmsg.DeleteShareGroupStateRequestTopicPartition, 1),
		}}},
		&kmsg.DeleteShareGroupOffsetsRequest{GroupID: r.name, Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: r.name}}},
		&kmsg.DeleteGroupsRequest{Groups: []string{r.name}},
	} {
		r.want(r.reset(5), nil)
		r.want(read(0), "E0 start 5 batches 0")
		s.send(deletion)
		r.want(read(0), none)
	}
	r.want(r.heartbeat("a", 1).ErrorCode, kerr.GroupIDNotFound.Code)
}

// A rejected or exhausted record reaches the dead-letter topic.
func TestShareDeadLettersOnThreeBrokers(t *testing.T) {
	c := karsttest.StartCluster(t, 3, shareOptions(
		"errors.deadletterqueue.auto.create.topics.enable=true", "errors.deadletterqueue.topic.name.prefix=failed.",
		"share.coordinator.state.topic.replication.factor=2", "share.coordinator.state.topic.min.isr=2",
		"share.coordinator.state.topic.segment.bytes=2000000", "share.coordinator.write.timeout.ms=20000")...)
	r := newShareFixture(t, c.Bootstrap(), "jobs", "share.auto.offset.reset=earliest", "share.delivery.count.limit=3",
		"errors.deadletterqueue.topic.name=failed.jobs", "errors.deadletterqueue.copy.record.enable=true")
	r.produce(r.cl, "good", "bad", "poison")
	worker := r.client(kgo.ShareGroup(r.name), kgo.ConsumeTopics(r.name), kgo.FetchMaxWait(50*time.Millisecond))
	for last := false; !last; {
		for _, record := range r.poll(worker, 1) {
			record.Ack([]kgo.AckStatus{kgo.AckAccept, kgo.AckReject, kgo.AckRelease}[record.Offset])
			last = record.DeliveryCount() == 3
		}
		r.want(worker.FlushAcks(t.Context()), nil)
	}
	r.await("3+0", r.position)
	var deadLetters []string
	for _, record := range r.poll(r.client(kgo.ConsumeTopics("failed.jobs")), 2) {
		text := string(record.Key) + " " + string(record.Value)
		for _, h := range record.Headers {
			text += " " + strings.TrimPrefix(h.Key, "__dlq.errors") + "=" + string(h.Value)
		}
		deadLetters = append(deadLetters, text)
	}
	r.want(deadLetters, []string{
		"key bad .topic=jobs .partition=0 .offset=1 .group=jobs .delivery.count=1 .message=Offset rejected by client.",
		"key poison .topic=jobs .partition=0 .offset=2 .group=jobs .delivery.count=3 .message=Offset delivery count exceeded the threshold.",
	})

	const state = "__share_group_state"
	r.await("3 2 [compact 2 2000000]", func() any {
		topics, _ := r.adm.ListTopicsWithInternal(t.Context(), state)
		configs, _ := r.adm.DescribeTopicConfigs(t.Context(), state)
		own, _ := configs.On(state, nil)
		values := []string{"cleanup.policy", "min.insync.replicas", "segment.bytes"}
		for _, c := range own.Configs {
			if i := slices.Index(values, c.Key); i >= 0 {
				values[i] = c.MaybeValue()
			}
		}
		return fmt.Sprint(len(topics[state].Partitions), topics[state].Partitions.NumReplicas(), values)
	})
}

func TestShareFetchCountsAgainstTheQuota(t *testing.T) {
	r := newShareFixture(t, karsttest.Start(t, shareOptions()...).Bootstrap(), "jobs")
	r.produce(r.client(kgo.ProducerBatchCompression(kgo.NoCompression())), strings.Repeat("x", 100_000))
	r.want(r.reset(0), nil)
	r.request(&kmsg.AlterClientQuotasRequest{Entries: []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "client-id"}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "consumer_byte_rate", Value: 100}},
	}}})
	s := r.session("a")
	r.want(s.next(1), "0-0#1")
	r.produce(r.cl, "1")
	r.want(s.fetch(1, 0), "E0")
	r.want(s.throttled, true)
}

// A power loss or an unclean leader election removes records from the log, and new records reuse
// their offsets.
func TestShareGroupDeliversRecordsAtReusedOffsets(t *testing.T) {
	for kept, want := range map[int64]string{0: "0-3#1", 1: "1-4#1", 3: "2-2#2 3-6#1", 4: "2-2#2 4-7#1"} {
		t.Run(fmt.Sprint(kept), func(t *testing.T) {
			dir := t.TempDir()
			b := karsttest.Start(t, append(shareOptions("group.share.record.lock.duration.ms=60000"), karsttest.OnDisk(dir))...)
			r := newShareFixture(t, b.Bootstrap(), "jobs")
			r.produce(r.cl, "a", "b", "c", "d")
			r.want(r.reset(0), nil)
			s := r.session("a")
			r.want(s.next(4), "0-3#1")
			r.want(s.ack(0, kgo.AckAccept, kgo.AckAccept, kgo.AckRelease, kgo.AckAccept), 0)
			b.Stop()
			segment := filepath.Join(dir, "log", "jobs-0", "00000000000000000000.log")
			info, err := os.Stat(segment)
			r.want(err, nil)
			r.want(os.Truncate(segment, info.Size()/4*kept), nil)
			for _, name := range []string{ // they would show that the records had been synced
				"karst.cleanshutdown", ".kafka_cleanshutdown", "recovery-point-offset-checkpoint", "replication-offset-checkpoint",
			} {
				r.want(os.RemoveAll(filepath.Join(dir, "log", name)), nil)
			}
			b.Restart()
			r.produce(r.client(), "e", "f", "g", "h")
			r.want(r.session("b").next(10), want)
			b.Restart()
			r.want(r.session("c").next(10), strings.NewReplacer("#1", "#2", "#2", "#3").Replace(want))
		})
	}
}

func TestGroupsAreDescribedOncePerRequest(t *testing.T) {
	s := newShareFixture(t, karsttest.Start(t, shareOptions()...).Bootstrap(), "jobs").session("")
	ids := []string{"b", "a", "b", "a"}
	s.want(len(s.send(&kmsg.ConsumerGroupDescribeRequest{Groups: ids}).(*kmsg.ConsumerGroupDescribeResponse).Groups), 2)
	s.want(len(s.send(&kmsg.ShareGroupDescribeRequest{GroupIDs: ids}).(*kmsg.ShareGroupDescribeResponse).Groups), 2)
}
