package taskfailures

import (
	"context"
	"runtime/debug"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/security/certs/certstest"
	"github.com/karstlog/karst/internal/util/groupoffsets"
	"github.com/karstlog/karst/internal/util/vfs"
)

// restartUnreadable restarts with a topic whose log opens, and whose records then cannot be read.
func (s *testCluster) restartUnreadable(topic string) {
	s.stop()
	s.breakDiskIf(func(op vfs.Op) bool {
		return op.Kind == vfs.OpRead && strings.Contains(op.Path, topic) &&
			strings.Contains(string(debug.Stack()), "commitlog.(*Slice)")
	})
	s.boot()
}

func groupsDoNotLoad(s *testCluster) {
	s.start(1)
	s.createTopic("t")
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, 7, -1)
	s.must(kadm.NewClient(s.client()).CommitAllOffsets(s.timeoutContext(), "g", offsets))
	s.restartUnreadable("__consumer_offsets")
	s.awaitFailure("__consumer_offsets-0", stopped)
	if status, body := s.Broker(1).Readyz(); status != 200 {
		s.Errorf("one stuck partition has taken the broker out of service: %s", body)
	}
	s.repairDisk()
	s.awaitRecovery()
	fetched, err := groupoffsets.Fetch(s.timeoutContext(), kadm.NewClient(s.client()), "g")
	if o, _ := fetched.Lookup("t", 0); err != nil || o.At != 7 {
		s.Errorf("%+v, %v", o, err)
	}
}

func commitIsTooLarge(s *testCluster) {
	s.start(1)
	s.createTopic("t")
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: "t", LeaderEpoch: -1, Metadata: strings.Repeat("x", 2000)})
	commit := func() error { return kadm.NewClient(s.client()).CommitAllOffsets(s.timeoutContext(), "sink", offsets) }
	s.must(commit())
	s.MustKctl("config", "set", "topic", "__consumer_offsets", "max.message.bytes=1000")
	if commit() == nil {
		s.Fatal("the topic's own limit does not hold")
	}
	s.awaitFailure(`group "sink" in __consumer_offsets`, working)
	s.MustKctl("config", "set", "topic", "__consumer_offsets", "max.message.bytes=10000")
	s.awaitRecovery()
	s.must(commit())
}

func (s *testCluster) worker(topic string) *kgo.Client {
	s.MustKctl("config", "set", "group", "workers", "share.auto.offset.reset=earliest")
	return s.client(kgo.ShareGroup("workers"), kgo.ConsumeTopics(topic))
}

// The only request times out before the cause is removed, so the broker must notice the recovery
// without a request.
func shareStateDoesNotLoad(s *testCluster) {
	s.start(1, "share.coordinator.write.timeout.ms=500")
	s.createTopic("t")
	s.produce("t", "a")
	worker := s.worker("t")
	s.poll(worker, "a")
	worker.Close()
	s.restartUnreadable("__share_group_state")
	s.Kctl("group", "describe", "workers", "--timeout", "3s")
	s.awaitFailure("__share_group_state-0", stopped)
	s.repairDisk()
	s.awaitRecovery()
}

func deadLetterIsNotWritten(s *testCluster) {
	s.start(1)
	s.createTopic("t")
	s.createTopic("dlq.t", "errors.deadletterqueue.group.enable=true")
	s.MustKctl("config", "set", "group", "workers", "errors.deadletterqueue.topic.name=dlq.t",
		"errors.deadletterqueue.copy.record.enable=true")
	s.produce("t", "bad")
	s.produce("dlq.t", "first")
	s.breakAppends("dlq.t")
	worker := s.worker("t")
	s.poll(worker, "bad").Ack(kgo.AckReject)
	s.must(worker.FlushAcks(s.timeoutContext()))
	s.awaitFailure("t-0", working)
	s.repairDisk()
	s.awaitRecovery()
	s.poll(s.client(kgo.ConsumeTopics("dlq.t")), "bad")
}

func markerIsNotWritten(s *testCluster) {
	s.start(1)
	s.createTopic("t")
	producer := s.client(kgo.TransactionalID("p"))
	s.must(producer.BeginTransaction())
	s.must(producer.ProduceSync(s.timeoutContext(), &kgo.Record{Topic: "t", Value: []byte("a")}).FirstErr())
	s.breakAppends("t")
	ended := make(chan struct{})
	ctx, cancel := context.WithCancel(s.Context())
	go func() {
		defer close(ended)
		_ = producer.EndTransaction(ctx, kgo.TryCommit) // the decision is final, even if the response is late
	}()
	defer func() { cancel(); <-ended }()
	s.awaitFailure(errDisk.Error(), stopped)
	s.repairDisk()
	s.awaitRecovery()
	s.poll(s.client(kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted())), "a")
}

func schemasDoNotLoad(s *testCluster) {
	s.start(1)
	s.MustKctl("schema", "register", "t-value", "-f", certstest.WriteTempFile(s.T, `{"type":"string"}`), "--type", "avro")
	s.restartUnreadable("_schemas")
	s.Kctl("schema", "list", "--timeout", "3s")
	s.awaitFailure("_schemas-0", stopped)
	s.repairDisk()
	s.awaitRecovery()
	if out := s.MustKctl("schema", "list"); !strings.Contains(out, "t-value") {
		s.Error(out)
	}
}

func registryFillsUp(s *testCluster) {
	s.start(1, "karst.memory.limit=128MiB") // the registry gets 5.3 MiB
	large := certstest.WriteTempFile(s.T, `{"type":"fixed","name":"f","size":1,"doc":"`+strings.Repeat("x", 900<<10)+`"}`)
	for _, subject := range []string{"a", "b", "c", "d", "largest"} {
		s.MustKctl("schema", "register", subject, "-f", large, "--type", "avro")
	}
	found, status, _ := s.Findings("registry-full")
	if status != 10 || len(found) != 1 || !strings.Contains(found[0].Evidence, `subjects are "largest"`) ||
		s.metric("karst_background_failures") != 1 {
		s.Errorf("status %d: %+v", status, found)
	}
	s.MustKctl("schema", "delete", "largest", "--yes")
	s.MustKctl("schema", "delete", "largest", "--permanent", "--yes")
	s.AwaitNoFinding("registry-full")
	s.awaitRecovery()
}
