package backup

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/security/scram"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

func (r *testCluster) set(name, value string) {
	all := metadata.Resource{Type: metadata.ResourceBroker}
	r.apply(metadata.SetConfigs{Resource: all, Set: map[string]string{name: value}})
}

func (r *testCluster) wantBackups(after time.Duration, want int) {
	r.t.Helper()
	time.Sleep(after)
	if len(r.backups()) != want {
		r.t.Fatalf("the store has %d backups, want %d", len(r.backups()), want)
	}
}

func TestScheduleSurvivesControllerAndClockChanges(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.wantBackups(0, 1)
		for _, id := range []metadata.BrokerID{2, 3, 1} {
			time.Sleep(15 * time.Second)
			r.elect(id)
		}
		r.wantBackups(14*time.Second, 1)
		r.wantBackups(time.Second, 2)
		r.jump.Store(int64(-time.Hour))
		r.wantBackups(time.Second, 3)
		r.wantBackups(time.Minute, 4)
	}, "karst.backup.interval.ms", "60000")
}

func TestClockJumpExpiresNoBackup(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.wantBackups(25*time.Second, 3)
		r.set("karst.backup.interval.ms", "0")
		r.jump.Store(int64(24 * time.Hour))
		r.wantBackups(time.Minute, 3)
		r.wantBackups(2*time.Minute, 1)
	}, "karst.backup.interval.ms", "10000", "karst.backup.retention.ms", "120000", "karst.store.sweep.interval.ms", "5000")
}

func TestIntervalAndRetentionChangeAtRunTime(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		kept, err := r.create(true)
		r.must(err)
		r.wantBackups(time.Minute, 1)
		r.set("karst.backup.retention.ms", "25000")
		r.set("karst.backup.interval.ms", "10000")
		r.wantBackups(25*time.Second, 1+3)
		r.wantBackups(100*time.Second, 1+3)
		r.set("karst.backup.interval.ms", "0")
		r.wantBackups(time.Minute, 1+1) // the newest stays
		s, left := r.controller().Status(), r.backups()
		if archive.FormatObjectName(left[0].Name) != kept.Backup.Name || s.LastGoodMs != left[1].TimeMillis || s.GCError != "" {
			t.Errorf("the status is %+v, and the store has %+v", s, left)
		}
		_, err = r.controller().Delete(r.t.Context(), kctlmsg.DeleteBackupRequest{Backup: s.LastGood})
		r.must(err)
		r.wantBackups(time.Second, 1)
		if r.controller().Status().LastGood != kept.Backup.Name {
			t.Errorf("after the deletion, the status is %+v", r.controller().Status())
		}
	}, "karst.store.sweep.interval.ms", "1000")
}

func TestBackupsResumeAfterAnOutage(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.store.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable}, objstore.OpPut)
		r.wantBackups(5*time.Minute, 1)
		s, signs := r.controller().Status(), int(5*time.Minute/backupstore.HeartbeatInterval)
		if !strings.Contains(fmt.Sprint(s.Failed), "away") || r.store.RequestCount(objstore.OpPut) > 20+signs {
			t.Errorf("after %d PUTs, the status is %+v", r.store.RequestCount(objstore.OpPut), s)
		}
		r.store.SetFaultFunc(nil)
		for range 60 {
			if len(r.backups()) == 1 {
				time.Sleep(time.Second)
			}
		}
		r.wantBackups(0, 2)
		if r.controller().Status().Failed != nil {
			t.Errorf("the status is %+v", r.controller().Status())
		}
	}, "karst.backup.interval.ms", "60000")
}

func TestRejectedBackupIsAFailureIfBackupsAreEnabled(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.backUp()
		r.set("karst.backup", "false")
		if _, err := r.create(false); err == nil || r.controller().Status().Failed != nil {
			t.Errorf("without backups: %v, and the status is %+v", err, r.controller().Status())
		}
		r.set("karst.backup", "true")
		var names []string
		r.must(r.store.List(r.t.Context(), "", func(o objstore.Object) error {
			names = append(names, o.Name)
			return nil
		}))
		r.must(r.store.Delete(r.t.Context(), names...))
		_, err := r.create(false)
		if s := r.controller().Status(); !errors.As(err, new(*archive.RejectedError)) || len(s.Failed) == 0 {
			t.Errorf("with an emptied object store: %v, and the status is %+v", err, s)
		}
	})
}

func TestCreateShowsTheBacklogAndWaitsWhileItShrinks(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		q := kctlmsg.CreateBackupRequest{Ticket: "a"}
		for _, left := range []int64{3 << 30, 2 << 30, 1 << 30} {
			r.brokers[3].backlog.Store(left)
			if a, err := r.controller().Create(r.t.Context(), q); err != nil || a.Backup != nil || a.LeftBytes != left {
				t.Fatalf("with %d bytes left, got %+v, %v", left, a, err)
			}
			r.wantBackups(backlogTimeout*2/3, 0)
		}
		r.wantBackups(backlogTimeout, 1)
		if a, err := r.controller().Create(r.t.Context(), q); err != nil || a.Backup == nil || len(r.backups()) != 1 {
			t.Errorf("the ticket got %+v, %v", a, err)
		}
	})
}

func TestNoBackupWithoutATopicOrTheStore(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		if _, err := r.create(false); !strings.Contains(fmt.Sprint(err), "no topics are enabled for backup") {
			t.Errorf("got %v", err)
		}
		r.apply(metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceTopic, Name: "t"}, Set: map[string]string{"karst.backup": "TRUE"},
		})
		if p, _ := r.backUp(); p.Partial || len(p.Ranges) != 1 {
			t.Errorf("the cuts are %+v", p.Ranges)
		}
		r.once(3, stepUpload, func() {
			r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Cluster: uuid.UUID{8}, Generation: 2}.Encode())
		})
		if _, err := r.create(false); !errors.As(err, new(*archive.RejectedError)) || len(r.backups()) != 1 {
			t.Errorf("after a take-over, got %v and %d backups", err, len(r.backups()))
		}
	}, "karst.backup", "false")
}

func TestUnencryptedPasswordHashesCauseAWarning(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		if _, a := r.backUp(); a.Notes != nil || r.controller().Status().HashesUnencrypted {
			t.Errorf("without users, got %v", a.Notes)
		}
		c, err := scram.DeriveCredential(scram.SHA256, "secret", []byte("0123456789abcdef"), 4096)
		r.must(err)
		r.apply(metadata.AlterSecurity{Put: []metadata.SecurityRecord{metadata.SCRAMCredential{User: "alice", Credential: c}}})
		_, a := r.backUp()
		if !strings.Contains(fmt.Sprint(a.Notes), "karst.store.key") || !r.controller().Status().HashesUnencrypted {
			t.Errorf("with a user, got %v", a.Notes)
		}
	})
}

func TestStoreIsReclaimedAfterMetadataRecovery(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.write(data, false)
		r.backUp()
		r.apply(metadata.ReleaseStoreOwnership{})
		if _, err := r.create(false); !strings.Contains(fmt.Sprint(err), "kctl store claim") {
			t.Errorf("without a claim, got %v", err)
		}
		claim := func(dry bool) (kctlmsg.ClaimStoreResponse, error) {
			return r.controller().Claim(r.t.Context(), kctlmsg.ClaimStoreRequest{DryRun: dry})
		}
		if a, err := claim(true); err != nil || a.Generation != 2 || metadata.ArchiveVersionOf(r.image()).Generation != 1 {
			t.Errorf("a dry run gave %+v, %v", a, err)
		}
		r.store.SetFault(objstoretest.Fault{LoseResponse: true}, objstore.OpPut)
		if _, err := claim(false); err == nil {
			t.Error("a claim succeeded without the store")
		}
		r.store.SetFaultFunc(nil)
		for _, already := range []bool{false, true} {
			if a, err := claim(false); err != nil || a.AlreadyOwned != already || a.Generation != 3 {
				t.Errorf("the claim gave %+v, %v", a, err)
			}
		}
		if p, _ := r.backUp(); p.Partial || p.Name.Generation != 3 || endOf(p, data) != 1 {
			t.Errorf("the next point is %+v", p.BackupHeader)
		}
	})
}

func TestEmptyPrefixCanBeClaimedAfterACancelledTakeOver(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		cancelled := metadata.Restore{WholeCluster: true, Generation: 1, Phase: metadata.RestorePhaseCancelled}
		r.apply(metadata.AlterRestore{Restore: cancelled, With: []metadata.Command{metadata.ReleaseStoreOwnership{}}})
		r.store.SetRawObject(archive.OwnerKey, nil)
		if _, err := r.create(false); !strings.Contains(fmt.Sprint(err), "an empty prefix on the brokers and claim it") {
			t.Errorf("without a claim, got %v", err)
		}
		_, err := r.controller().Claim(r.t.Context(), kctlmsg.ClaimStoreRequest{})
		r.must(err)
		r.backUp()
	})
}

// The controller has long failed to take ownership of the store, and is backing off, when a
// takeover changes the ownership.
func TestBackupsStartAsSoonAsOwnershipIsRegained(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.apply(metadata.ReleaseStoreOwnership{})
		r.wantBackups(10*time.Minute, 1)
		_, err := r.controller().Claim(r.t.Context(), kctlmsg.ClaimStoreRequest{})
		r.must(err)
		r.wantBackups(pollInterval, 2)
	}, "karst.backup.interval.ms", "60000")
}

func TestGCWorksWithTheShortestRetention(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		r.store.SetFault(objstoretest.Fault{Delay: 10 * time.Millisecond})
		r.backUp()
		r.backUp()
		r.wantBackups(time.Minute, 1)
		if s := r.controller().Status(); s.GCError != "" || len(r.store.ObjectNames()) > 4 {
			t.Errorf("the status is %+v, and the store has %v", s, r.store.ObjectNames())
		}
	}, "karst.backup.retention.ms", "1", "karst.store.sweep.interval.ms", "1000")
}

func TestOwnerWritesHeartbeatsUntilItIsReplaced(t *testing.T) {
	inBubble(t, func(r *testCluster) {
		time.Sleep(time.Minute)
		if _, err := backupstore.WatchOwnerHeartbeat(r.t.Context(), r.store, nil); !errors.Is(err, backupstore.ErrOwnerAlive) {
			t.Errorf("the watch of an idle owner gives %v", err)
		}
		puts, gets := r.store.RequestCount(objstore.OpPut), r.store.RequestCount(objstore.OpGet)
		time.Sleep(10 * time.Minute)
		puts, gets = r.store.RequestCount(objstore.OpPut)-puts, r.store.RequestCount(objstore.OpGet)-gets
		if dollars := (float64(puts)*0.005 + float64(gets)*0.0004) / 1000 * 6 * 24 * 31; dollars > 2 {
			t.Errorf("%d PUTs and %d GETs in ten minutes cost $%.2f a month", puts, gets, dollars)
		}
		synctest.Wait() // for a heartbeat that is due at this very moment
		r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Cluster: uuid.UUID{0xf}, Generation: 2}.Encode())
		if _, err := backupstore.WatchOwnerHeartbeat(r.t.Context(), r.store, nil); err != nil {
			t.Errorf("the watch of a replaced owner gives %v", err)
		}
	}, "karst.backup.interval.ms", "0")
}

func TestIntactBackupIsKeptWhileNewerOnesAreCorrupt(t *testing.T) {
	for _, corrupt := range []int{1, 5} { // 5 are more than an integrity check covers
		inBubble(t, func(r *testCluster) {
			var made []*archive.Backup
			for range 2 + corrupt {
				r.write(data, false)
				p, _ := r.backUp()
				made = append(made, p)
			}
			for _, p := range made[2:] {
				cut := slices.IndexFunc(p.Ranges, func(c archive.BackupRange) bool { return c.PartitionID == data })
				c, name := archive.Catalog{End: 1}, archive.NewObjectName(p.Image, 1)
				c.DataObjects = []archive.DataObject{{Name: archive.NewObjectName(p.Image, 2), End: 1, Bytes: 99, IndexBytes: 99}} // it is lost
				object, pointer, err := c.Encode(data, name)
				r.must(err)
				r.store.SetRawObject(archive.CatalogKey(data, name), object)
				p.Ranges[cut].Pointer = pointer
				object, err = p.Encode()
				r.must(err)
				r.store.SetRawObject(archive.BackupKey(p.Name), object)
			}
			for _, id := range []metadata.BrokerID{2, 3} {
				r.wantBackups(time.Minute, 2)
				if s := r.controller().Status(); s.LastGood != archive.FormatObjectName(made[1].Name) || s.CorruptBackups != 1 {
					t.Errorf("with %d damaged backups, the status is %+v", corrupt, s)
				}
				r.elect(id)
			}
			r.backUp()
			r.wantBackups(time.Minute, 1)
		}, "karst.backup.retention.ms", "10000", "karst.store.sweep.interval.ms", "1000")
	}
}

// An abandoned backup is used only if it is requested by name.
func TestClaimAbandonsTheBackupsOfTheOtherCluster(t *testing.T) {
	for _, c := range []struct {
		other      uuid.UUID
		originLost bool
	}{{uuid.UUID{8}, false}, {uuid.UUID{8}, true}, {uuid.UUID{7}, false}} { // 7 is this cluster's id too
		inBubble(t, func(r *testCluster) {
			r.write(data, false)
			p, own := r.backUp()
			p.Name.Generation, p.Cluster = 2, c.other
			object, err := p.Encode()
			r.must(err)
			r.store.SetRawObject(archive.BackupKey(p.Name), object)
			r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Cluster: c.other, Generation: 2}.Encode())
			_, err = r.controller().Claim(r.t.Context(), kctlmsg.ClaimStoreRequest{OtherLosesStore: true})
			r.must(err)
			if c.originLost {
				r.store.SetRawObject(archive.OriginKey(3), nil)
			}
			time.Sleep(time.Minute) // both backups have expired
			v, err := r.controller().Verify(r.t.Context(), kctlmsg.VerifyBackupRequest{})
			if good := r.controller().Status().LastGood; err != nil || v.Backup.Name != own.Backup.Name || good != v.Backup.Name {
				t.Errorf("%+v: verify takes %q (%v) and the status %q, want %s", c, v.Backup.Name, err, good, own.Backup.Name)
			}
			list, err := backupstore.List(r.t.Context(), r.store)
			r.must(err)
			if len(list) < 3 || list[0].Abandoned || !list[1].Abandoned || list[2].Abandoned {
				t.Errorf("%+v: the list is %+v", c, list)
			}
		}, "karst.backup.retention.ms", "10000", "karst.store.sweep.interval.ms", "1000")
	}
}
