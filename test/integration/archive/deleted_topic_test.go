package archive_test

import (
	"testing"

	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

func TestTieredTopicThatWasDeletedWithoutTheStoreIsRestoredWhole(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.OnDisk(t.TempDir()), testcluster.WithSettings("karst.store.sweep.interval.ms=200"))
	s.CreateTopic("t", 1, tiered, keepsNone)
	s.fill("t", 0, 0, 50)
	s.awaitTiered("t", 0, 50)
	s.s3.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, objstore.OpPut)
	_, err := s.Admin.DeleteTopic(s.Ctx(), "t")
	s.Must(err)
	s.Brokers[0].Restart()
	s.s3.SetFaultFunc(nil)
	s.Eventually(func() error {
		l, err := backupstore.ScanHeaders(s.Ctx(), s.store)
		swept := len(l.Headers) > 1 && l.Headers[0].Deletion
		return testkit.ErrorUnless(swept, "the points are %+v, %v", l.Headers, err)
	})
	s.restore(kctlmsg.RestoreRequest{Topic: "t", As: "again", Partial: true})
	s.checkFilled("again", 0, 0, 50)
}
