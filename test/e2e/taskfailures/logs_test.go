package taskfailures

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/vfs"
)

// segments writes n segments. The topic must have segment.ms=1.
func (s *testCluster) segments(topic string, n int) {
	s.Helper()
	cl := s.client()
	defer cl.Close()
	for i := range n {
		at := time.Now().Add(time.Duration(i-n) * time.Second)
		r := &kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("v"), Timestamp: at}
		s.must(cl.ProduceSync(s.timeoutContext(), r).FirstErr())
	}
}

// failsUntilDiskIsRepaired finishes a test case whose only cause is the disk.
func (s *testCluster) failsUntilDiskIsRepaired(clients clientImpact) {
	s.Helper()
	s.awaitFailure(errDisk.Error(), clients)
	s.repairDisk()
	s.awaitRecovery()
}

func syncFails(s *testCluster) {
	s.start(1)
	s.createTopic("t", "segment.ms=1", "karst.durability=cache") // otherwise the producer waits for the sync
	s.segments("t", 1)
	s.breakDisk(vfs.OpSyncDir, "/t-0")
	s.segments("t", 3)
	s.failsUntilDiskIsRepaired(stopped)
}

func checkpointIsNotWritten(s *testCluster) {
	s.start(1)
	s.createTopic("t")
	s.breakDisk(vfs.OpCreate, "replication-offset-checkpoint")
	s.produce("t", "a")
	s.failsUntilDiskIsRepaired(working)
}

func historyIsNotWritten(s *testCluster) {
	s.start(1)
	s.breakDisk(vfs.OpWrite, "karst.events")
	s.createTopic("t")
	s.failsUntilDiskIsRepaired(working)
}

func compactionFails(s *testCluster) {
	s.start(1)
	s.breakDisk(vfs.OpCreate, ".cleaned")
	s.createTopic("t", "cleanup.policy=compact", "segment.ms=1", "min.cleanable.dirty.ratio=0.01")
	s.segments("t", 4)
	s.failsUntilDiskIsRepaired(working)
}

func segmentIsNotDeleted(s *testCluster) {
	s.start(1)
	s.createTopic("t", "segment.ms=1")
	s.segments("t", 3)
	s.breakDisk(vfs.OpCreate, "/t-0/karst")
	s.MustKctl("config", "set", "topic", "t", "retention.bytes=1")
	s.failsUntilDiskIsRepaired(working)
}

func segmentIsNotUnlinked(s *testCluster) {
	s.start(1)
	s.createTopic("t", "segment.ms=1", "file.delete.delay.ms=1")
	s.segments("t", 3)
	s.breakDisk(vfs.OpRemove, ".deleted")
	s.MustKctl("config", "set", "topic", "t", "retention.bytes=1")
	s.failsUntilDiskIsRepaired(working)
}

func scrubberCannotRead(s *testCluster) {
	s.start(1, "karst.scrub.interval.ms=1000")
	s.createTopic("t", "segment.ms=1")
	s.segments("t", 3)
	s.breakDisk(vfs.OpRead, "/t-0/00000000000000000000.log")
	s.failsUntilDiskIsRepaired(working)
}

// restartWithout restarts with a topic t of four segments, of which one cannot be opened.
func (s *testCluster) restartWithout(segment int) {
	s.createTopic("t", "segment.ms=1")
	s.segments("t", 3)
	s.produce("t", "last")
	s.stop()
	s.breakDisk(vfs.OpOpen, fmt.Sprintf("/t-0/%020d.log", segment))
	s.boot()
}

func segmentCannotBeOpened(s *testCluster) {
	s.start(1, "log.retention.check.interval.ms=3600000")
	s.restartWithout(1)
	consumer := s.client(kgo.ConsumeTopics("t"))
	consumer.PollFetches(s.timeoutContext()) // the first segment; the client keeps fetching in the background
	s.awaitFailure(errDisk.Error(), stopped)
	s.repairDisk()
	s.poll(consumer, "last")
	s.awaitRecovery()
}

func TestLogThatCannotBeLoadedIsAFinding(t *testing.T) {
	s := &testCluster{T: t}
	s.start(1)
	s.restartWithout(0)
	if f := s.AwaitFinding("log-unopened"); !strings.Contains(f.Evidence, errDisk.Error()) {
		t.Errorf("%+v", f)
	}
	s.client(kgo.ConsumeTopics("t"))
	testkit.AwaitCostly(t, func() error {
		_, _, status := s.Kctl("cluster", "health")
		return testkit.ErrorUnless(status == 10, "cluster health has the status %d, want 10", status)
	})
	s.stop()
	s.boot()
	s.AwaitNoFinding("log-unopened")
	s.poll(s.client(kgo.ConsumeTopics("t")), "last")
}

func (s *testCluster) breakAppends(topic string) {
	s.breakDiskIf(func(op vfs.Op) bool {
		return op.Kind == vfs.OpWrite && strings.Contains(op.Path, "/"+topic+"-0/") && strings.HasSuffix(op.Path, ".log")
	})
}

func followerCannotWrite(s *testCluster) {
	// On a slow machine the follower would leave the ISR, which makes the cluster unhealthy.
	s.start(2, "replica.lag.time.max.ms=3600000")
	s.MustKctl("topic", "create", "t", "--assignments", "0:1,2", "-c", "min.insync.replicas=1")
	s.breakAppends("t")
	cl := s.client(kgo.RequiredAcks(kgo.LeaderAck()), kgo.DisableIdempotentWrite())
	s.must(cl.ProduceSync(s.timeoutContext(), &kgo.Record{Topic: "t"}).FirstErr())
	s.failsUntilDiskIsRepaired(working)
}

func newReplicaCannotWrite(s *testCluster) {
	s.start(2)
	s.MustKctl("topic", "create", "t", "--assignments", "0:1")
	s.produce("t", "a")
	s.breakAppends("t")
	s.MustKctl("partition", "reassign", "t", "--away-from", "1", "--yes")
	s.failsUntilDiskIsRepaired(working)
}

func logCannotChangeDirectory(s *testCluster) {
	s.start(1, "log.dirs={data}/a,{data}/b")
	s.createTopic("t")
	s.produce("t", "a")
	admin := kadm.NewClient(s.client())
	dirs, err := admin.DescribeBrokerLogDirs(s.timeoutContext(), 1, nil)
	s.must(err)
	to := filepath.Join(s.Broker(1).Data, "a")
	if _, there := dirs.Lookup(to, "t", 0); there {
		to = filepath.Join(s.Broker(1).Data, "b")
	}
	move := func() {
		var req kadm.AlterReplicaLogDirsReq
		req.Add(to, kadm.TopicsSet{"t": {0: {}}})
		_, err := admin.AlterBrokerReplicaLogDirs(s.timeoutContext(), 1, req)
		s.must(err)
	}
	s.breakDisk(vfs.OpMkdir, "-future")
	move()
	s.awaitFailure(errDisk.Error(), working)
	s.repairDisk()
	move()
	s.awaitRecovery()
}
