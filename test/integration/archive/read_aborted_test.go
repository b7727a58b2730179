package archive_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// KAFKA-16780. The broker that writes the abort marker has never had the transaction's record,
// because its log began at the end of the archive.
func TestAbortedRecordsStayHiddenWhenTheMarkerIsManyObjectsLater(t *testing.T) {
	testkit.SlowParallel(t)
	s := startReadCluster(t, 3)
	s.CreateTopic("t", 1, tiered, keepsNone)
	s.reassignTo("t", 2)
	producer := s.NewClient(kgo.TransactionalID("long"), kgo.TransactionTimeout(10*testcluster.RequestTimeout))
	s.Must(producer.BeginTransaction())
	s.Must(producer.ProduceSync(s.Ctx(), &kgo.Record{Topic: "t", Value: []byte("aborted")}).FirstErr())
	s.fill("t", 0, 1, 200)
	s.awaitTiered("t", 0, 200)
	s.reassignTo("t", 1)
	s.fill("t", 0, 200, 300)
	s.awaitTiered("t", 0, 300) // before its first upload, a broker lists the backups to check its key
	var requests atomic.Int32
	s.s3.SetFaultFunc(func(r objstoretest.Request) (f objstoretest.Fault) {
		if r.Op == objstore.OpGet && strings.HasSuffix(r.Name, ".piece") {
			requests.Add(1)
		} else if r.Op == objstore.OpList && strings.HasPrefix(r.Name, archive.BackupsPrefix) {
			f.Err = objstoretest.ErrUnavailable // or a new controller would then read a sample of the data objects
		}
		return f
	})
	s.fill("t", 0, 300, 2500)
	s.Must(producer.EndTransaction(s.Ctx(), kgo.TryAbort))
	s.awaitTiered("t", 0, 2501)
	if n := len(s.dataObjects()); n < 100 {
		t.Fatalf("there are only %d pieces", n)
	}

	requests.Store(0)
	q := fetchOf(0, "t")
	q.IsolationLevel, q.Topics[0].Partitions[0].PartitionMaxBytes = 1, 1
	if p := s.fetch(q)[0]; len(p.AbortedTransactions) != 1 || p.AbortedTransactions[0].FirstOffset != 0 {
		t.Errorf("error %d, aborted transactions %+v", p.ErrorCode, p.AbortedTransactions)
	}
	if n := requests.Load(); n == 0 || n > 10 {
		t.Errorf("%d requests for pieces", n)
	}
	s.checkFilled("t", 0, 1, 2500)
}

// reassignTo reassigns a topic's first partition to a single broker, and waits until all brokers
// know that.
func (s readCluster) reassignTo(topic string, broker int32) {
	s.T.Helper()
	var q kadm.AlterPartitionAssignmentsReq
	q.Assign(topic, 0, []int32{broker})
	results, err := s.Admin.AlterPartitionAssignments(s.Ctx(), q)
	s.Must(err)
	s.Must(results.Error())
	s.Eventually(func() error {
		topics, err := s.Admin.ListTopics(s.Ctx(), topic)
		p := topics[topic].Partitions[0]
		moved := p.Leader == broker && slices.Equal(p.Replicas, []int32{broker})
		return testkit.ErrorUnless(err == nil && moved, "the partition is %+v: %v", p, err)
	})
	s.AwaitLatestMetadata()
}
