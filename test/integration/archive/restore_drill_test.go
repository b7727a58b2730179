package archive_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// In the drill cluster, the periodic retention check never runs, and the topic would keep all
// records locally.
func TestTieredTopicIsTieredAgainWhileItIsRestored(t *testing.T) {
	testkit.SlowParallel(t)
	const records = 200 // ten data objects
	old := startClusterOn(t, directory(t), 1, restorable()...)
	old.CreateTopic("t", 1, tiered)
	old.fill("t", 0, 0, records)
	old.createCompleteBackup()
	old.loseCluster()

	s := startCluster(t, 1, testcluster.WithSettings("log.retention.check.interval.ms=3600000"),
		testcluster.WithSettings("karst.store.upload.interval.ms=3600000"))
	hold := make(chan struct{})
	s.s3.SetFault(objstoretest.Fault{Hold: hold}, objstore.OpPut)
	plan, err := s.startRestore(kctlmsg.RestoreRequest{From: old.where["karst.store"]})
	s.Must(err)
	if got := plan.Topics[0]; got.CopyBytes-got.TieredBytes != 4096 {
		t.Errorf("the plan is %+v, and should need room for one piece", got)
	}
	small := func(p kctlmsg.ArchivedPartition) bool {
		if p.LocalBytes > 3*4096 {
			t.Fatalf("the disk has %d of the topic's %d bytes", p.LocalBytes, plan.Topics[0].Bytes)
		}
		return true
	}
	s.await("t", 0, "a full window", func(p kctlmsg.ArchivedPartition) bool { return small(p) && p.LocalBytes >= 4096 })
	close(hold)
	s.await("t", 0, "the upload", func(p kctlmsg.ArchivedPartition) bool { return small(p) && p.LocalStart >= records-60 })
	s.restoreEnds(plan.ID, kctlmsg.RestoreDone)
	s.checkFilled("t", 0, 0, records)
}

func TestRunningClusterKeepsOrReclaimsItsStore(t *testing.T) {
	testkit.SlowParallel(t)
	a := startCluster(t, 1, restorable()...)
	a.CreateTopic("t", 1, tiered, keepsNone)
	a.fill("t", 0, 0, 30)
	own := a.createCompleteBackup()

	b := a.successor(1, restorable()...)
	_, err := callController(b, kctlmsg.StartRestore, kctlmsg.RestoreRequest{ID: "drill", TakeOver: true, DryRun: true})
	if !strings.Contains(fmt.Sprint(err), "owns the object store and is still running") {
		t.Fatalf("the take-over of a running cluster gives %v", err)
	}
	b.restore(kctlmsg.RestoreRequest{TakeOver: true})
	for range 20 {
		b.Produce("t", 0, "only in the drill")
	}
	b.createCompleteBackup()
	a.wantNoBackup()
	a.fill("t", 0, 30, 40)

	_, err = callController(a, kctlmsg.ClaimStore, kctlmsg.ClaimStoreRequest{})
	if !strings.Contains(fmt.Sprint(err), "`kctl store claim --other-loses-store`") {
		t.Errorf("a plain claim gives %v", err)
	}
	claimed, err := callController(a, kctlmsg.ClaimStore, kctlmsg.ClaimStoreRequest{OtherLosesStore: true})
	a.Must(err)
	a.wantNote(claimed.Notes, "loses ownership of the object store")
	b.wantNoBackup()
	b.loseCluster()
	a.awaitTiered("t", 0, 40)
	a.checkFilled("t", 0, 0, 40)

	// The newest complete backup is the one made by the drill cluster.
	if v, err := callController(a, kctlmsg.VerifyBackup, kctlmsg.VerifyBackupRequest{}); err != nil || v.Backup.Name != own.Name {
		t.Errorf("verify takes %s, want %s: %v", v.Backup.Name, own.Name, err)
	}
	plan := a.restore(kctlmsg.RestoreRequest{Topic: "t", As: "copy"})
	if end := a.offset("copy", 0, logEnd); plan.Backup.Name != own.Name || end != 30 {
		t.Errorf("the restore takes %s with %d records, want %s", plan.Backup.Name, end, own.Name)
	}
	a.loseCluster()

	c := a.successor(1, restorable()...)
	c.wantRestoreRejected(kctlmsg.RestoreRequest{TakeOver: true}, "add --partial")
	c.restore(kctlmsg.RestoreRequest{TakeOver: true, Partial: true})
	c.checkFilled("t", 0, 0, 40)
}
