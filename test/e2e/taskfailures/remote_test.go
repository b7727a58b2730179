package taskfailures

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/testkit"
)

func (s *testCluster) startWithStore(extra ...string) *s3test.Server {
	store := s3test.Start(s.T)
	all := []string{
		"karst.store.upload.interval.ms=50", "remote.log.manager.task.interval.ms=100", "karst.backup.interval.ms=0",
	}
	for name, value := range store.BrokerSettings() {
		all = append(all, name+"="+value)
	}
	s.start(1, append(all, extra...)...)
	s.AwaitNoFinding("store-halted")
	return store
}

var denied = objstoretest.Fault{Err: objstore.ErrDenied}

// reportedOnlyBy checks that the doctor reports the failure only through the more specific finding.
func (s *testCluster) reportedOnlyBy(id string) {
	s.Helper()
	out, _, _ := s.Kctl("doctor", "--only", "background-failing,"+id)
	if !strings.Contains(out, id) || strings.Contains(out, "broker 1 "+string(s.part)) {
		s.Errorf("want only %s:\n%s", id, out)
	}
}

func uploadFails(s *testCluster) {
	store := s.startWithStore()
	s.createTopic("t", "remote.storage.enable=true", "segment.ms=1")
	store.SetFault(denied, objstore.OpPut)
	s.segments("t", 3)
	s.awaitFailure("t-0", working)
	s.reportedOnlyBy("upload-failing")
	store.SetFaultFunc(nil)
	s.awaitRecovery()
}

func archiveCannotBeRead(s *testCluster) {
	store := s.startWithStore()
	s.createTopic("t", "remote.storage.enable=true", "segment.ms=1", "local.retention.ms=1")
	s.produce("t", "old")
	s.segments("t", 3)
	admin := kadm.NewClient(s.client())
	testkit.AwaitCostly(s.T, func() error {
		starts, err := admin.ListLocalLogStartOffsets(s.timeoutContext(), "t")
		start, _ := starts.Lookup("t", 0)
		return testkit.ErrorUnless(err == nil && start.Offset > 0, "the first record is still local: %v", err)
	})
	store.SetFaultFunc(func(r objstoretest.Request) objstoretest.Fault {
		if r.Op == objstore.OpGet && r.Name != "owner" {
			return denied
		}
		return objstoretest.Fault{}
	})
	consumer, read := s.client(kgo.ConsumeTopics("t")), make(chan struct{})
	go func() {
		defer close(read)
		for s.Context().Err() == nil && consumer.PollFetches(s.Context()).NumRecords() == 0 {
		}
	}()
	s.Cleanup(func() { <-read })
	s.awaitFailure("t-0", working)
	store.SetFaultFunc(nil)
	s.awaitRecovery()
}

func backupFails(s *testCluster) {
	store := s.startWithStore("karst.backup=true", "karst.backup.interval.ms=1000")
	s.createTopic("t")
	store.SetFault(denied, objstore.OpPut)
	s.awaitFailure("backups are not completing", working)
	s.reportedOnlyBy("backup-failing")
	store.SetFaultFunc(nil)
	s.awaitRecovery()
}

func requestedBackupFails(s *testCluster) {
	store := s.startWithStore("karst.backup=true")
	s.createTopic("t")
	store.SetFault(denied, objstore.OpPut)
	if _, _, status := s.Kctl("backup", "create"); status == 0 {
		s.Fatal("the backup has succeeded")
	}
	s.awaitFailure("backups are not completing", working)
	store.SetFaultFunc(nil)
	s.MustKctl("backup", "create")
	s.awaitRecovery()
}

func bucketIsLocked(s *testCluster) {
	store := s.startWithStore()
	store.SetFault(denied, objstore.OpPut)
	s.stop() // a new controller writes its heartbeat immediately
	s.boot()
	s.awaitFailure("cannot write its heartbeat", working)
	store.SetFaultFunc(nil)
	s.awaitRecovery()
}

func garbageCollectionFails(s *testCluster) {
	store := s.startWithStore("karst.store.sweep.interval.ms=500")
	store.SetFault(denied, objstore.OpList)
	s.awaitFailure("cannot be deleted from the object store", working)
	s.reportedOnlyBy("sweep-failing")
	store.SetFaultFunc(nil)
	s.awaitRecovery()
}

func sourceIsDown(s *testCluster) {
	source := &testCluster{T: s.T}
	source.start(1)
	source.createTopic("t")
	source.produce("t", "a")
	s.start(1, "mirror.metadata.refresh.interval.ms=500")
	s.MustKctl("mirror", "create", "old", "--from", source.Broker(1).Addr)
	s.poll(s.client(kgo.ConsumeTopics("t")), "a")
	source.stop()
	s.awaitFailure("cannot replicate from its source", working)
	source.boot()
	s.awaitRecovery()

	source.stop() // an abandoned mirror no longer fails
	s.awaitFailure("cannot replicate from its source", working)
	s.MustKctl("mirror", "failover", "old", "--yes")
	s.awaitRecovery()
}

// The source serves every request except the fetch of one segment.
func sourceCannotRead(s *testCluster) {
	source := &testCluster{T: s.T}
	source.start(1, "log.retention.check.interval.ms=3600000")
	source.restartWithout(1)
	s.start(1)
	s.MustKctl("mirror", "create", "old", "--from", source.Broker(1).Addr)
	s.awaitFailure("t-0", working)
	source.repairDisk()
	s.awaitRecovery()
	s.poll(s.client(kgo.ConsumeTopics("t")), "last")
}
