package mirror_test

import (
	"bytes"
	"cmp"
	"crypto/rand"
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

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// takeDown stops the nth broker, from 1.
func (s *site) takeDown(n int32) (start func()) {
	s.T.Helper()
	s.Brokers[n-1].Stop()
	return s.Brokers[n-1].Restart
}

// trim deletes the records of partition 0 below an offset.
func (s *site) trim(topic string, to int64) {
	s.T.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset(topic, 0, to, -1)
	s.Eventually(func() error {
		deleted, err := s.Admin.DeleteRecords(s.Ctx(), offsets)
		return cmp.Or(err, deleted.Error())
	})
}

// awaitOffsets waits until a client sees that start and that end in partition 0.
func (s *site) awaitOffsets(topic string, start, end int64) {
	s.T.Helper()
	s.Eventually(func() error {
		starts, errStart := s.Admin.ListStartOffsets(s.Ctx(), topic)
		ends, errEnd := s.Admin.ListEndOffsets(s.Ctx(), topic)
		first, ok := starts.Lookup(topic, 0)
		last, _ := ends.Lookup(topic, 0)
		if err := cmp.Or(errStart, errEnd, first.Err, last.Err); err != nil || !ok || first.Offset != start ||
			last.Offset != end {
			return fmt.Errorf("%s has %d to %d, want %d to %d: %v", topic, first.Offset, last.Offset, start, end, err)
		}
		return nil
	})
}

// awaitFirst waits for a state of a topic's partition 0.
func (s *site) awaitFirst(topic, what string, ok func(kctlmsg.MirrorPartition) bool) kctlmsg.MirrorPartition {
	s.T.Helper()
	return topicOf(s.await("old", what, func(m kctlmsg.Mirror) bool {
		all := topicOf(m, topic).Partitions
		return len(all) > 0 && ok(all[0])
	}), topic).Partitions[0]
}

// awaitFailure returns when the leader of partition 0 reports it as failed.
func (s *site) awaitFailure(topic, reason string) kctlmsg.MirrorPartition {
	s.T.Helper()
	return s.awaitFirst(topic, "the failure: "+reason, func(p kctlmsg.MirrorPartition) bool {
		return p.State == kctlmsg.MirrorStateFailed && strings.Contains(p.Error, reason) && p.HighWatermark >= 0
	})
}

// recoverOne recovers the only failed partition, and returns what it loses.
func (s *site) recoverOne() (loss kctlmsg.MirrorLoss) {
	s.T.Helper()
	s.Eventually(func() error { // the request is rejected during a leader change
		reply, err := kctlmsg.ChangeMirror.Call(s.Ctx(), s.Client,
			kctlmsg.ChangeMirrorRequest{Name: "old", Action: kctlmsg.MirrorActionRecover})
		if err = cmp.Or(err, reply.Err()); err != nil || len(reply.Losses) != 1 {
			return fmt.Errorf("losses %+v: %v", reply.Losses, err)
		}
		loss = reply.Losses[0]
		return nil
	})
	return loss
}

// createOnBrokers creates a topic with one partition for each list of brokers.
func (s *site) createOnBrokers(topic string, replicas [][]int32, configs ...string) {
	s.T.Helper()
	t := kmsg.CreateTopicsRequestTopic{Topic: topic, NumPartitions: -1, ReplicationFactor: -1}
	for i, r := range replicas {
		t.ReplicaAssignment = append(t.ReplicaAssignment,
			kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: int32(i), Replicas: r})
	}
	for name, value := range testcluster.ParseSettings(configs...) {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
	}
	req := kmsg.CreateTopicsRequest{TimeoutMillis: 60_000, Topics: []kmsg.CreateTopicsRequestTopic{t}}
	resp, err := req.RequestWith(s.Ctx(), s.Client)
	s.Must(err)
	s.Must(kerr.ErrorForCode(resp.Topics[0].ErrorCode))
	s.awaitKnown(topic, true)
}

// awaitKnown waits until every broker knows a topic, or until none does.
func (s *site) awaitKnown(topic string, known bool) {
	s.T.Helper()
	for _, b := range s.Client.SeedBrokers() {
		s.Eventually(func() error {
			req := kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: &topic}}}
			resp, err := req.RequestWith(s.Ctx(), b)
			if err == nil && known != (resp.Topics[0].ErrorCode == 0) {
				err = fmt.Errorf("a broker answers code %d for %s", resp.Topics[0].ErrorCode, topic)
			}
			return err
		})
	}
}

func TestEmptyPartitionGetsTheSourcesOffsets(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := startSite(t, 1, testcluster.WithTopic("empty", 1)), startSite(t, 3)
	source.Produce("empty", 0, slices.Repeat([]string{"gone"}, 1000)...)
	source.trim("empty", 1000)
	local.create("old", source)
	m := local.awaitEnd("old", "empty", 0, 1000)
	local.awaitOffsets("empty", 1000, 1000) // without the day's delay, since no record is deleted
	if p := topicOf(m, "empty").Partitions[0]; p.Missed != 0 || p.SourceEnd != 1000 {
		t.Errorf("%+v", p)
	}
	source.Produce("empty", 0, "a")
	local.wantRecords("empty", 0, "1000:a")
}

func TestLogStartFollowsAnIdleSourceAndANewLeader(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithTopic("t", 1))
	local := startSite(t, 3, testcluster.WithSettings("karst.mirror.delete.delay.ms=0"))
	source.Produce("t", 0, "a", "b", "c", "d")
	local.create("old", source)
	leader := topicOf(local.awaitEnd("old", "t", 0, 4), "t").Partitions[0].Leader
	source.trim("t", 1)
	local.awaitOffsets("t", 1, 4)
	local.takeDown(leader)
	source.trim("t", 3)
	local.awaitOffsets("t", 3, 4)
	local.wantRecords("t", 0, "3:d")
}

func TestLogStartStaysWhereRetentionIsLocal(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithTopic("kept", 1))
	local := startSite(t, 1, testcluster.WithSettings("karst.mirror.delete.delay.ms=0"))
	source.Produce("kept", 0, "a", "b")
	local.create("old", source, "topic.properties.exclude=retention.*")
	local.awaitEnd("old", "kept", 0, 2)
	source.trim("kept", 2)
	source.Produce("kept", 0, "c")
	local.awaitEnd("old", "kept", 0, 3)
	local.change("old", kctlmsg.MirrorActionCutover)
	local.awaitState("old", kctlmsg.MirrorStateStopped)
	local.wantRecords("kept", 0, "0:a", "1:b", "2:c")
}

func TestPendingLogStartSurvivesALeaderChange(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := startSite(t, 1, testcluster.WithTopic("cut", 1), testcluster.WithTopic("t", 1)), startSite(t, 3)
	local.create("old", source)
	for _, topic := range []string{"cut", "t"} {
		source.Produce(topic, 0, "a", "b", "c")
		local.awaitEnd("old", topic, 0, 3)
		source.trim(topic, 2)
	}
	before := topicOf(local.await("old", "a pending start", func(m kctlmsg.Mirror) bool {
		now := topicOf(m, "t")
		return len(now.Pending) == 1 && now.Pending[0].Unexpired == 2 && now.Partitions[0].Leader > 0
	}), "t")
	if p := before.Pending[0]; p.Start != 2 || time.Until(time.UnixMilli(p.DueAtMs)) < 23*time.Hour {
		t.Fatalf("%+v", p)
	}
	local.takeDown(before.Partitions[0].Leader)
	source.Produce("t", 0, "d")
	local.awaitEnd("old", "t", 0, 4)
	// The new leader counts the unexpired offsets again, and does not delay mirroring for that.
	local.await("old", fmt.Sprintf("%+v to be pending", before.Pending), func(m kctlmsg.Mirror) bool {
		return slices.Equal(topicOf(m, "t").Pending, before.Pending)
	})
	local.change("old", kctlmsg.MirrorActionFailover, "t")
	local.change("old", kctlmsg.MirrorActionCutover, "cut")
	local.await("old", "the cut-over", func(m kctlmsg.Mirror) bool {
		return topicOf(m, "cut").State == kctlmsg.MirrorStateStopped
	})
	local.wantRecords("cut", 0, "2:c")
	local.wantRecords("t", 0, "0:a", "1:b", "2:c", "3:d")
}

func TestPendingLogStartIsAppliedWhenDue(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithTopic("t", 1))
	local := startSite(t, 1, testcluster.WithSettings("karst.mirror.delete.delay.ms=300"))
	source.Produce("t", 0, "a", "b")
	local.create("old", source)
	local.awaitEnd("old", "t", 0, 2)
	source.trim("t", 1)
	local.awaitOffsets("t", 1, 2)
	local.await("old", "nothing pending", func(m kctlmsg.Mirror) bool { return len(topicOf(m, "t").Pending) == 0 })
}

func TestRecordsDeletedDuringAPauseAreCounted(t *testing.T) {
	t.Parallel()
	source, local := startSite(t, 1, testcluster.WithTopic("t", 1)), startSite(t, 1, testcluster.OnDisk(t.TempDir()))
	source.Produce("t", 0, "a")
	local.create("old", source)
	local.awaitEnd("old", "t", 0, 1)
	local.change("old", kctlmsg.MirrorActionPause)
	local.Brokers[0].Restart() // no fetch is in flight afterwards
	local.awaitState("old", kctlmsg.MirrorStatePaused)
	source.Produce("t", 0, "b", "c", "d")
	source.trim("t", 3)
	if m := local.status("old"); m.LagRecords != -1 {
		t.Errorf("the lag of a paused mirror is %d, want unknown", m.LagRecords)
	}
	local.change("old", kctlmsg.MirrorActionResume)
	local.awaitFirst("t", "2 missed records", func(p kctlmsg.MirrorPartition) bool { return p.Missed == 2 })
	local.wantRecords("t", 0, "0:a", "3:d")
}

func TestUncleanElectionAtTheSourceFailsTheMirrorUntilRecover(t *testing.T) {
	testkit.SlowParallel(t)
	source, dir := startSite(t, 5, testcluster.OnDisk(t.TempDir())), t.TempDir()
	local := startSite(t, 3, testcluster.OnDisk(dir))
	source.createOnBrokers("t", [][]int32{{4, 5}, {1, 2}}, "unclean.leader.election.enable=true", "min.insync.replicas=1")
	source.Produce("t", 0, "both")
	startFifth := source.takeDown(5)
	source.Produce("t", 0, "doomed", "doomed")
	local.create("old", source)
	local.awaitEnd("old", "t", 0, 3)
	source.takeDown(4)
	source.Produce("t", 1, "other") // a leaderless partition blocks no other
	local.awaitEnd("old", "t", 1, 1)
	startFifth()
	source.Produce("t", 0, "x", "y", "z")

	leader := local.awaitFailure("t", "from offset 1 on").Leader
	local.wantRecords("t", 0, "0:both", "1:doomed", "2:doomed")
	holds := func(broker int32, has, absent string) {
		t.Helper()
		local.Eventually(func() error {
			logs, _ := filepath.Glob(filepath.Join(dir, fmt.Sprint(broker), "*", "t-0", "*0.log")) // a valid pattern
			if len(logs) != 1 {
				return fmt.Errorf("broker %d has the segments %v", broker, logs)
			}
			log, err := os.ReadFile(logs[0])
			if err != nil || !bytes.Contains(log, []byte(has)) || bytes.Contains(log, []byte(absent)) {
				return fmt.Errorf("broker %d has %q: %v", broker, bytes.TrimRight(log, "\x00"), err)
			}
			return nil
		})
	}
	follower := int32(2) // not broker 1, which the others join
	if leader == 2 {
		follower = 3
	}
	holds(follower, "doomed", "after")
	startFollower := local.takeDown(follower)
	if loss := local.recoverOne(); loss.From != 1 || loss.To != 3 || loss.FromScratch {
		t.Errorf("%+v", loss)
	}
	source.Produce("t", 0, "after")
	local.awaitEnd("old", "t", 0, 5)
	local.wantRecords("t", 0, "0:both", "1:x", "2:y", "3:z", "4:after")
	startFollower()
	for broker := range int32(3) {
		holds(broker+1, "after", "doomed")
	}
}

func TestDeletedSourceTopicLeavesTheMirrorTopicIntact(t *testing.T) {
	testkit.SlowParallel(t)
	source := startSite(t, 1, testcluster.WithTopic("deleted", 1), testcluster.WithTopic("replaced", 1))
	local := startSite(t, 1, testcluster.WithSettings("karst.mirror.delete.delay.ms=0"))
	local.create("old", source)
	for _, topic := range []string{"deleted", "replaced"} {
		source.Produce(topic, 0, "a", "b")
		local.awaitEnd("old", topic, 0, 2)
	}
	_, err := source.Admin.DeleteTopic(source.Ctx(), "replaced")
	source.Must(err)
	source.awaitKnown("replaced", false)
	source.createOnBrokers("replaced", [][]int32{{source.onlyBroker()}})
	source.Client = source.NewClient()
	source.Produce("replaced", 0, "x", "y", "z")
	local.awaitFailure("replaced", "deleted")
	local.wantRecords("replaced", 0, "0:a", "1:b")
	if loss := local.recoverOne(); !loss.FromScratch || loss.To != 2 {
		t.Errorf("%+v", loss)
	}
	local.awaitEnd("old", "replaced", 0, 3)
	local.wantRecords("replaced", 0, "0:x", "1:y", "2:z")

	_, err = source.Admin.DeleteTopic(source.Ctx(), "deleted")
	source.Must(err)
	local.awaitFailure("deleted", "was deleted at the source")
	local.wantRecords("deleted", 0, "0:a", "1:b")
}

func (s *site) onlyBroker() int32 {
	brokers, err := s.Admin.ListBrokers(s.Ctx())
	s.Must(err)
	return brokers[0].NodeID
}

func TestThrottleLimitsMirroringUntilItIsLifted(t *testing.T) {
	testkit.SlowParallel(t)
	source, local := startSite(t, 1, testcluster.WithTopic("t", 1)), startSite(t, 1)
	const batches, rate = 24, "mirror.replication.throttled.rate"
	for range batches { // more than one large fetch
		r := &kgo.Record{Topic: "t", Value: make([]byte, 300<<10)}
		_, _ = rand.Read(r.Value) // it never fails
		source.Must(source.Client.ProduceSync(source.Ctx(), r).FirstErr())
	}
	local.AlterConfigs("", rate+"=100")
	local.create("old", source)
	local.awaitFirst("t", "one batch", func(p kctlmsg.MirrorPartition) bool {
		return p.HighWatermark == 1 && p.LagRecords == batches-1
	})
	local.awaitFirst("t", "time to pass without a second batch", func(p kctlmsg.MirrorPartition) bool {
		return p.HighWatermark == 1 && p.BytesPerSecond < 250<<10
	})
	local.AlterConfigs("", rate)
	local.awaitEnd("old", "t", 0, batches)
}

func TestLagIsUnknownUntilTheSourceResponds(t *testing.T) {
	t.Parallel()
	source := startSite(t, 1, testcluster.WithTopic("t", 1), testcluster.OnDisk(t.TempDir()))
	local := startSite(t, 1, testcluster.OnDisk(t.TempDir()))
	source.Produce("t", 0, "a")
	local.create("old", source)
	local.awaitEnd("old", "t", 0, 1)
	startSource := source.takeDown(1)
	local.Brokers[0].Restart()
	p := local.awaitFirst("t", "an error", func(p kctlmsg.MirrorPartition) bool { return p.Error != "" })
	if p.LagRecords != -1 || p.LagMs != -1 || p.State != kctlmsg.MirrorStateMirroring {
		t.Errorf("%+v", p)
	}
	startSource()
	source.Produce("t", 0, "b")
	local.awaitFirst("t", "the copy to go on", func(p kctlmsg.MirrorPartition) bool {
		return p.HighWatermark == 2 && p.LagRecords == 0 && p.Error == ""
	})
}
