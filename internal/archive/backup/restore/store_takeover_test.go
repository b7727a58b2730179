package restore

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/internal/util/timeutil"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
)

var takeOver, takeAll = kctlmsg.RestoreRequest{TakeOver: true}, kctlmsg.RestoreRequest{TakeOver: true, Partial: true}

func (c *oldCluster) writeHeartbeat() {
	sign := archive.OwnerHeartbeat{StoreOwner: archive.ExpectedStoreOwner(c.im), TimeMillis: time.Now().UnixMilli()}
	c.testCluster.store.SetRawObject(archive.HeartbeatKey, sign.Encode())
}

func TestTakeoverIsRejectedWhileOwnerIsRunning(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.backUpTopic().cluster
		old.writeHeartbeat()
		stop := testkit.Run(t, func(ctx context.Context) error {
			for timeutil.Sleep(ctx.Done(), backupstore.HeartbeatInterval) {
				old.writeHeartbeat()
			}
			return nil
		})
		for _, dry := range []bool{true, false} {
			_, err := r.tryStart(kctlmsg.RestoreRequest{TakeOver: true, DryRun: dry})
			wantRejection(t, err, "--owner-is-gone")
		}
		began := time.Now()
		r.start(kctlmsg.RestoreRequest{TakeOver: true, OwnerIsGone: true, DryRun: true})
		if writes := r.store.RequestCount(objstore.OpPut); writes > 0 || time.Since(began) > 0 {
			t.Errorf("%d objects were written, and --owner-is-gone took %v", writes, time.Since(began))
		}

		stop()
		r.start(kctlmsg.RestoreRequest{TakeOver: true, DryRun: true})
		notes := r.start(takeOver).Notes
		if took := time.Since(began); took != 30*time.Second || strings.Contains(fmt.Sprint(notes), "no heartbeats") {
			t.Errorf("the plan and the start took %v together, and have the notes %v", took, notes)
		}
		r.settle(kctlmsg.RestoreDone)
	})
}

func TestStaleHeartbeatInLockedBucketIsInconclusive(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		r.backUpTopic().cluster.writeHeartbeat()
		r.store.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, objstore.OpPut)
		_, err := r.tryStart(kctlmsg.RestoreRequest{TakeOver: true, DryRun: true})
		wantRejection(t, err, "cannot be overwritten")
	})
}

// kctl prints the notes of a dry run, and may wait for a confirmation before it starts the restore.
func TestDryRunNotesStillHoldWhenRestoreStarts(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1, tiered, "retention.ms=1000")[0]
		old.backUp()
		old.nowMillis -= 60_000 // records that the backup's retention would delete
		p.write(2)
		old.nowMillis += 60_000
		p.upload()
		old.writeHeartbeat()
		planned := r.start(kctlmsg.RestoreRequest{TakeOver: true, DryRun: true}).Notes
		wantNote(t, planned, "is added to retention.ms")
		wantNote(t, planned, "until you reset it")
		time.Sleep(5 * time.Second)
		if begun := r.start(takeOver).Notes; !slices.Equal(planned, begun) {
			t.Errorf("the plan says %v, and the restore %v", planned, begun)
		}
	})
}

func TestTakeoverAddsHeartbeatWaitToBackupAge(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		r.backUpTopic().cluster.writeHeartbeat()
		r.start(takeOver)
		if began := metadata.RestoreOf(r.image()).StartedMillis; began != time.Now().UnixMilli() {
			t.Errorf("the restore was planned for a time %v ago", time.Since(time.UnixMilli(began)))
		}
	})
}

func TestTakeoverWarnsAboutOwnerWithoutHeartbeats(t *testing.T) {
	for _, downgraded := range []bool{false, true} {
		withTestCluster(t, func(t *testing.T, r *testCluster) {
			old := r.oldCluster()
			p := old.topic("t", 1, tiered)[0]
			if downgraded {
				r.store.SetRawObject(archive.HeartbeatKey, archive.OwnerHeartbeat{
					StoreOwner: archive.ExpectedStoreOwner(old.im), TimeMillis: old.nowMillis,
				}.Encode())
			}
			old.backUp()
			old.nowMillis = time.Now().Add(-2 * time.Hour).UnixMilli()
			p.write(1)
			old.nowMillis--
			p.upload()
			wantNote(t, r.start(takeOver).Notes, "Its newest object is 2h old")
		})
	}
}

func TestTakeoverAdoptsAllUploadedRecords(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		first, plain := old.topic("first", 1, tiered)[0], old.topic("plain", 1)[0]
		gone := old.topic("gone", 1, tiered)[0]
		first.write(2)
		first.upload()
		gone.write(2)
		gone.upload()
		old.apply(metadata.DeleteTopic{ID: gone.id.Topic})
		old.writeInterim()
		second := old.topic("second", 1, tiered)[0]
		old.apply(metadata.CreatePartitions{ID: first.id.Topic, Count: 1, New: [][]metadata.BrokerID{{1}}})
		added := &oldPartition{cluster: old, id: metadata.PartitionID{Topic: first.id.Topic, Partition: 1}}
		old.epoch = 0
		added.write(3)
		added.upload()
		old.epoch = oldEpoch
		for _, p := range []*oldPartition{first, first, second, plain} {
			p.write(3)
			p.upload()
		}
		r.store.SetRawObject(first.catalog, nil) // as if the cluster had died before it wrote that

		plan := r.start(takeAll)
		r.settle(kctlmsg.RestoreDone)
		recovered := "recovered-" + second.id.Topic.String()
		wantNote(t, plan.Notes, recovered)
		for name, p := range map[string]*oldPartition{"first": first, "plain": plain, recovered: second} {
			r.wantRecords(name, p)
			if offset, err := r.produce(name); offset != p.end || err != nil {
				t.Errorf("the first new record of %s gets offset %d and the error %v, want %d", name, offset, err, p.end)
			}
		}
		if end := metadata.ArchivesOf(r.image()).Pointer(first.id.Topic, 1).End; end != 3 || len(plan.Topics) != 3 {
			t.Errorf("the added partition ends at %d, and the topics are %+v", end, plan.Topics)
		}
	})
}

func TestLaterTransactionsAreAdoptedOnlyWithPartial(t *testing.T) {
	const decided, open, later = 1, 2, 3 // producer ids
	for _, q := range []kctlmsg.RestoreRequest{takeOver, takeAll} {
		withTestCluster(t, func(t *testing.T, r *testCluster) {
			old := r.oldCluster()
			p, plain := old.topic("t", 1, tiered, backedUp)[0], old.topic("plain", 1, tiered, backedUp)[0]
			prepareCommit := old.beginTxn(decided, p)
			p.append(decided, nil, []byte("decided"))
			prepareCommit()
			old.backUp()
			young := old.topic("young", 1, tiered)[0]
			p.append(later, nil, []byte("later"))
			p.append(open, nil, []byte("open"))
			p.endTxn(later, true)
			for _, p := range []*oldPartition{p, plain, young} {
				p.write(1)
				p.upload()
			}

			notes := r.start(q).Notes
			r.settle(kctlmsg.RestoreDone)
			r.wantRecords("plain", plain)
			want := map[int64]string{0: "decided"}
			if q.Partial {
				want[1], want[4] = "later", p.values()[4]
				wantNote(t, notes, "Transactions that ran after the backup may be restored incompletely")
			} else {
				wantNote(t, notes, "t-0 ends at offset 1. Offsets 1 to 4 were uploaded later")
				wantNote(t, notes, young.id.Topic.String()+" was created after the backup and is not restored")
			}
			if _, got := r.served("t"); !maps.Equal(got, want) {
				t.Errorf("%+v: read_committed gets %v, want %v", q, got, want)
			}
		})
	}
}

// takeOverAt simulates a takeover by another cluster, which adopts the archive that p had at the
// end offset of pointer. It abandons the later records, and writes its first backup.
func (p *oldPartition) takeOverAt(pointer metadata.ArchivePointer) {
	p.adoptInNewCluster(2, pointer)
	p.end, p.batches = pointer.End, p.batches[:pointer.End]
	p.uploaded, p.dataObjects = p.uploaded[:pointer.End/2], p.dataObjects[:pointer.End/2]
	p.cluster.writeInterim()
}

// adoptInNewCluster replaces the metadata by that of a new owner of the store.
func (p *oldPartition) adoptInNewCluster(generation uint32, pointer metadata.ArchivePointer) {
	c := p.cluster
	t, _ := c.im.TopicByID(p.id.Topic)
	configs := c.im.Configs(metadata.Resource{Type: metadata.ResourceTopic, Name: t.Name})
	c.im, c.epoch = metadata.EmptyImage(), c.epoch+int32(metadata.EpochGapAfterIngest)
	c.apply(metadata.SetClusterID{ID: uuid.UUID{0xc, byte(generation)}})
	c.apply(metadata.RegisterBroker{Broker: metadata.Broker{ID: 1, Incarnation: uuid.UUID{1}}})
	c.apply(metadata.CreateTopic{
		ID: t.ID, Name: t.Name, Partitions: [][]metadata.BrokerID{{1}}, Configs: configs,
		LeaderEpoch: metadata.LeaderEpoch(c.epoch),
	})
	c.apply(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: generation}})
	adopted := []metadata.ImportedArchivePointer{{PartitionID: p.id, Pointer: pointer}}
	c.apply(metadata.AdoptArchives{Generation: generation, Entries: adopted})
	c.testCluster.store.SetRawObject(archive.OwnerKey, archive.ExpectedStoreOwner(c.im).Encode())
}

func TestSecondTakeoverNeverServesAbandonedRecords(t *testing.T) {
	for _, backup := range []bool{false, true} {
		for _, q := range []kctlmsg.RestoreRequest{takeOver, takeAll} {
			t.Run(fmt.Sprintf("backup=%t partial=%t", backup, q.Partial), func(t *testing.T) {
				withTestCluster(t, func(t *testing.T, r *testCluster) {
					old := r.oldCluster()
					p := old.topic("t", 1, tiered, backedUp)[0]
					write := func(value string) { // both histories get data objects of the same size
						for range 4 {
							p.append(0, nil, []byte(value))
						}
					}
					write("both")
					kept := p.upload()
					old.backUp()
					write("gone")
					old.backUp()
					p.takeOverAt(kept)
					write("anew")
					p.upload()
					if backup {
						old.backUp()
					}
					r.store.SetRawObject(p.catalog, nil)
					r.store.SetRawObject(p.dataObjects[2], nil)

					_, err := r.tryStart(q)
					switch {
					case q.Partial:
						r.must(err)
					case backup:
						r.must(err)
						wantNote(t, r.settle(kctlmsg.RestoreFailed).Errors, p.catalog)
						r.start(takeAll)
					default:
						wantRejection(t, err, "add --partial")
						r.start(takeAll)
					}
					r.settle(kctlmsg.RestoreDone)
					r.wantRecords("t", p, archive.OffsetRange{Start: 4, End: 6})
				})
			})
		}
	}
}

func TestTakeoverDoesNotFallBackToEarlierOwnerAutomatically(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1, tiered, backedUp)[0]
		p.write(2)
		kept := p.upload()
		p.write(2)
		abandoned := old.backUp()
		p.takeOverAt(kept)
		p.write(2)
		p.upload()
		for _, key := range slices.Backward(r.store.ObjectNames()) {
			if k, _ := archive.ParseObjectKey(key); k.Kind == archive.KindBackup && k.Name.Generation == 2 {
				r.store.SetRawObject(key, nil)
			}
		}
		_, err := r.tryStart(takeAll)
		wantRejection(t, err, "--point "+archive.FormatObjectName(abandoned))
	})
}

// The metadata has no record of the takeovers, as after the restore of a topic.
func TestUploadsOfCancelledTakeoversDoNotBlockTheNextOne(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1, tiered, backedUp)[0]
		p.write(2)
		pointer, backup := p.upload(), archive.FormatObjectName(old.backUp())
		for _, generation := range []uint32{2, 3} {
			p.adoptInNewCluster(generation, pointer)
			p.write(2)
			pointer = p.upload()
		}
		r.must(r.propose(metadata.SetStoreOwnership{Next: metadata.StoreOwnership{State: metadata.OwnershipPending, Generation: 3}}))
		r.must(r.propose(metadata.ReleaseStoreOwnership{}))

		r.must(backupstore.WriteGenerationOrigin(t.Context(), r.store, archive.OriginFromParentGeneration(2, 1))) // so that takeover had finished
		_, err := r.tryStart(takeOver)
		wantRejection(t, err, "--point "+backup)
		r.store.SetRawObject(archive.OriginKey(2), nil)
		if got := r.start(takeOver).Backup.Name; got != backup {
			t.Errorf("the take-over restores %s, want %s", got, backup)
		}
	})
}

func TestTakeoverAdoptsNoUploadsAbandonedByRollback(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1, tiered, backedUp)[0]
		p.write(2)
		origin := archive.GenerationOrigin{Generation: 2, Last: old.backUp()}
		origin.LastMillis = old.nowMillis
		p.write(2)
		old.backUp()
		r.must(backupstore.WriteGenerationOrigin(t.Context(), r.store, origin)) // and that generation's only backup is lost
		r.store.SetRawObject(archive.OwnerKey, archive.StoreOwner{Cluster: uuid.UUID{0xc}, Generation: 2}.Encode())
		_, err := r.tryStart(takeOver)
		wantRejection(t, err, "--point "+archive.FormatObjectName(origin.Last))
	})
}

func TestRestoreWarnsIfOwnerLineageIsUnknown(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		p := r.backUpTopic()
		p.takeOverAt(p.upload())
		wantNote(t, r.start(topicT).Notes, "Cannot determine whether backup")
	})
}

func TestStartTakesFewRequestsRegardlessOfBackupCount(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		old.topic("t", 1, tiered, backedUp)[0].write(2)
		var names []string
		var times []int64
		for i := range 3000 {
			old.apply(metadata.SetConfigs{
				Resource: metadata.Resource{Type: metadata.ResourceBroker},
				Set:      map[string]string{"num.partitions": fmt.Sprint(i + 1)},
			})
			names, times = append(names, archive.FormatObjectName(old.backUp())), append(times, old.nowMillis)
		}
		for q, want := range map[kctlmsg.RestoreRequest]int{
			takeOver: 2999, topicT: 2999, {Topic: "t", Backup: names[7]}: 7, {TakeOver: true, Backup: names[1500]}: 1500,
			{AtMs: times[1234]}: 1234, {Topic: "t", AtMs: times[2000], Exact: true}: 2001,
		} {
			before := r.store.RequestCount(objstore.OpGet) + r.store.RequestCount(objstore.OpList)
			q.DryRun = true
			got := r.start(q).Backup.Name
			if n := r.store.RequestCount(objstore.OpGet) + r.store.RequestCount(objstore.OpList) - before; n > 100 || got != names[want] {
				t.Errorf("%+v takes %d requests, and gives %s, want %s", q, n, got, names[want])
			}
		}
	})
}

func TestBackupChoiceByTimeFollowsLineageAfterRollback(t *testing.T) {
	for _, lost := range []string{"nothing", archive.OriginKey(2), archive.OwnerKey, "the first point"} {
		for _, exact := range []bool{false, true} {
			withTestCluster(t, func(t *testing.T, r *testCluster) {
				old := r.oldCluster()
				p := old.topic("t", 1, backedUp)[0]
				p.write(2)
				kept, back := archive.FormatObjectName(old.backUp()), old.nowMillis+1
				p.write(2)
				old.topic("young", 1, backedUp)
				abandoned, then := archive.FormatObjectName(old.backUp()), old.nowMillis
				old.backUp()
				r.putBackup = func() error {
					old.im = r.image()
					if lost != "the first point" {
						old.writeInterim()
					}
					return nil
				}
				r.start(kctlmsg.RestoreRequest{TakeOver: true, AtMs: back, Exact: exact})
				r.settle(kctlmsg.RestoreDone)
				r.store.SetRawObject(lost, nil)

				try := func(q kctlmsg.RestoreRequest) (kctlmsg.RestorePlan, error) {
					q.Topic, q.As, q.DryRun = cmp.Or(q.Topic, "t"), "copy", true
					return r.tryStart(q)
				}
				for q, want := range map[kctlmsg.RestoreRequest]string{
					{}: kept, {AtMs: then}: kept, {Backup: abandoned}: abandoned,
				} {
					plan, err := try(q)
					if err != nil || plan.Backup.Name != want {
						t.Fatalf("without %s, %+v gives %s, want %s: %v", lost, q, plan.Backup.Name, want, err)
					}
					wantNote(t, plan.Notes, "abandoned")
				}
				_, err := try(kctlmsg.RestoreRequest{AtMs: then, Exact: true})
				wantRejection(t, err, "owner has changed")
				if _, err = try(kctlmsg.RestoreRequest{AtMs: back, Exact: true}); (err == nil) != exact {
					t.Errorf("after a take-over with exact=%t, --exact to the same time gives %v", exact, err)
				}
				if _, err = try(kctlmsg.RestoreRequest{Topic: "young"}); !strings.Contains(fmt.Sprint(err), "abandoned") {
					t.Errorf("a topic of the abandoned backups gives %v", err)
				}
			})
		}
	}
}

func TestBackedUpRetentionDoesNotExpireLaterUploadsOnRestore(t *testing.T) {
	for _, c := range []struct {
		setting string
		q       kctlmsg.RestoreRequest
	}{{tiered, takeOver}, {backedUp, takeAll}, {backedUp, kctlmsg.RestoreRequest{Topic: "t", Exact: true}}} {
		withTestCluster(t, func(t *testing.T, r *testCluster) {
			old := r.oldCluster()
			p := old.topic("t", 1, c.setting, "retention.bytes=300", "retention.ms=1000")[0]
			old.backUp()
			old.nowMillis -= 60_000 // the retention was raised, and old records were loaded
			p.write(20)
			old.nowMillis += 60_000
			all := p.upload()
			if c.q.Exact {
				c.q.AtMs = old.nowMillis
				old.backUp()
			}
			age := time.Since(time.UnixMilli(all.OldestMillis))
			notes := r.start(c.q).Notes
			r.settle(kctlmsg.RestoreDone)
			got := r.leader("t", 0).Settings().Topic
			if got.Retention.Bytes < all.Bytes || got.Retention.Age <= age ||
				got.Archive.Tiered && got.Archive.LocalBytes != 300 {
				t.Errorf("%+v: %+v arrives with %+v and %+v", c, all, got.Retention, got.Archive)
			}
			wantNote(t, notes, "retention.bytes")
		})
	}
}
