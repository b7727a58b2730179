package restore

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/cluster/replica"
	"github.com/karstlog/karst/cluster/wire"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/internal/group"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/commitlog"
)

var topicT = kctlmsg.RestoreRequest{Topic: "t"}

func wantNote(t *testing.T, notes []kctlmsg.Note, part string) {
	t.Helper()
	if !slices.ContainsFunc(notes, func(n kctlmsg.Note) bool { return strings.Contains(n.Text, part) }) {
		t.Errorf("the notes %+v do not mention %q", notes, part)
	}
}

func wantRejection(t *testing.T, err error, part string) {
	t.Helper()
	if !errors.As(err, new(*archive.RejectedError)) || !strings.Contains(err.Error(), part) {
		t.Errorf("the error is %v, want a refusal that mentions %q", err, part)
	}
}

func TestTopicIsRestoredByteForByte(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		partitions := old.topic("t", 3)
		partitions[0].write(5)
		partitions[1].write(2)
		old.backUp()

		r.start(kctlmsg.RestoreRequest{Topic: "t", As: "u"})
		if status := r.settle(kctlmsg.RestoreDone); status.Topic != "u" || status.Partitions != 3 {
			t.Errorf("the status is %+v", status)
		}
		for i, p := range partitions {
			r.wantLog("u", int32(i), p.batches)
		}
		if offset, err := r.produce("u"); offset != 5 || err != nil {
			t.Errorf("the first new record gets offset %d and the error %v, want offset 5", offset, err)
		}
		if writes := r.store.RequestCount(objstore.OpPut) + r.store.RequestCount(objstore.OpDelete); writes != 0 {
			t.Errorf("the restore of a topic has changed the store with %d requests", writes)
		}
	})
}

func TestDeletedOffsetsAreNeitherServedNorReused(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1)[0]
		p.write(6)
		p.start, p.end = 3, 10 // DeleteRecords has removed offsets 0 to 2, and compaction 6 to 9
		old.backUp()

		r.start(topicT)
		r.settle(kctlmsg.RestoreDone)
		if got, want := summarize(r.batches("t", 0)), []string{"3-3", "4-4", "5-5", "6-9"}; !slices.Equal(got, want) {
			t.Errorf("the log has %q, want %q", got, want)
		}
		_, err := r.leader("t", 0).Read(replica.ReadRequest{From: 2, MaxBytes: 1, CurrentEpoch: -1, FetchedEpoch: -1})
		if !errors.As(err, new(*commitlog.OffsetRangeError)) {
			t.Errorf("a read of a deleted offset gets %v, want it to be out of range", err)
		}
		if offset, err := r.produce("t"); offset != 10 || err != nil {
			t.Errorf("the first new record gets offset %d and the error %v, want offset 10", offset, err)
		}
	})
}

func TestExactRestoreStopsAtTheFirstLaterBatch(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1)[0]
		p.write(2)
		old.backUp()
		p.write(3)
		at := old.nowMillis
		p.write(1)
		old.nowMillis = at - 2 // a producer whose clock is behind
		p.write(1)
		old.nowMillis = at + 10
		old.backUp()

		r.start(kctlmsg.RestoreRequest{Topic: "t", AtMs: at, Exact: true})
		r.settle(kctlmsg.RestoreDone)
		r.wantLog("t", 0, p.batches[:5])
	})
}

func TestIngestSurvivesStoreOutage(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		p := r.backUpTopic()
		r.failReads(p.dataObjects[1], objstoretest.Fault{Err: objstoretest.ErrUnavailable})
		r.start(topicT)
		status := r.settle(kctlmsg.RestoreRunning)
		wantNote(t, status.Errors, objstoretest.ErrUnavailable.Error())
		if status.Ingesting != 1 || status.LeftBytes <= 0 || status.LeftBytes >= status.Bytes {
			t.Errorf("the status is %+v, want a partition that is partly copied", status)
		}
		r.wantLog("t", 0, p.batches[:2])
		r.wantClosed("t")

		r.failReads(p.dataObjects[0], objstoretest.Fault{Err: objstore.ErrDenied}) // it must not be read again
		r.settle(kctlmsg.RestoreDone)
		r.wantLog("t", 0, p.batches)
	})
}

func TestDeniedReadFailsTheRestoreUntilItIsResumed(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		p := r.backUpTopic()
		r.failReads(p.dataObjects[2], objstoretest.Fault{Err: objstore.ErrDenied})
		first := r.start(topicT)
		wantNote(t, r.settle(kctlmsg.RestoreFailed).Errors, objstore.ErrDenied.Error())

		r.store.SetFaultFunc(nil)
		r.settle(kctlmsg.RestoreFailed)
		if again := r.start(topicT); again.ID != first.ID || !again.Resumed {
			t.Errorf("the same request gets %+v, want the restore %s resumed", again, first.ID)
		}
		r.settle(kctlmsg.RestoreDone)
		r.wantLog("t", 0, p.batches)
	})
}

func TestCorruptObjectNeverYieldsWrongRecords(t *testing.T) {
	// Each corruption gets the object to modify, and the intact data object that follows it.
	corruptions := map[string]func(object, other []byte) []byte{
		"missing":    func(_, _ []byte) []byte { return nil },
		"truncated":  func(object, _ []byte) []byte { return object[:len(object)-1] },
		"replaced":   func(_, other []byte) []byte { return other },
		"last byte":  func(object, _ []byte) []byte { object[len(object)-1]++; return object },
		"epoch byte": func(object, _ []byte) []byte { object[15]++; return object }, // no batch's CRC covers it
	}
	for name, corruption := range corruptions {
		for _, kind := range []archive.ObjectKind{archive.KindDataObject, archive.KindCatalog} {
			t.Run(fmt.Sprint(kind, " ", name), func(t *testing.T) {
				withTestCluster(t, func(t *testing.T, r *testCluster) {
					p := r.backUpTopic()
					key, intact := p.dataObjects[1], 2
					if kind == archive.KindCatalog {
						key, intact = p.catalog, 0
					}
					object := r.store.RawObject(key)
					r.store.SetRawObject(key, corruption(slices.Clone(object), r.store.RawObject(p.dataObjects[2])))
					r.start(topicT)
					wantNote(t, r.settle(kctlmsg.RestoreFailed).Errors, key)
					r.wantLog("t", 0, p.batches[:intact])
					r.wantClosed("t")

					r.store.SetRawObject(key, object)
					r.start(topicT)
					r.settle(kctlmsg.RestoreDone)
					r.wantLog("t", 0, p.batches)
				})
			})
		}
	}
}

func TestCorruptNewestBackupIsNotSilentlySkipped(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("t", 1)[0]
		p.write(2)
		older := old.backUp()
		p.write(2)
		newest := old.backUp()
		r.store.SetRawObject(archive.BackupKey(newest), make([]byte, archive.BackupHeaderBytes))

		_, err := r.controller().Start(t.Context(), topicT)
		wantRejection(t, err, archive.FormatObjectName(newest))
		r.start(kctlmsg.RestoreRequest{Topic: "t", Backup: archive.FormatObjectName(older)})
		r.settle(kctlmsg.RestoreDone)
		r.wantLog("t", 0, p.batches[:2])
	})
}

func TestIngestSurvivesElections(t *testing.T) {
	for name, elect := range map[string]func(*testCluster){
		"the same leader in a new epoch": func(r *testCluster) { r.electLeader("t", false) },
		"a leader with an empty log":     func(r *testCluster) { r.electLeader("t", true) },
		"another controller":             func(r *testCluster) { r.electController(2) },
	} {
		t.Run(name, func(t *testing.T) {
			withTestCluster(t, func(t *testing.T, r *testCluster) {
				p, hold := r.backUpTopic(), make(chan struct{})
				r.failReads(p.dataObjects[1], objstoretest.Fault{Hold: hold})
				r.start(topicT)
				r.settle(kctlmsg.RestoreRunning)
				r.wantLog("t", 0, p.batches[:2])

				elect(r)
				r.settle(kctlmsg.RestoreRunning)
				close(hold)
				r.settle(kctlmsg.RestoreDone)
				r.wantLog("t", 0, p.batches)
			})
		})
	}
}

// The controller commits the group offsets after the last report and before it opens the topic. A
// leader that is elected in between has reported nothing, and may be missing records.
func TestTopicIsNotOpenedOnTheReportOfAFormerLeader(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		p, elect := r.backUpTopic(), sync.OnceFunc(func() { r.electLeader("t", true) })
		r.commitGroups = func([]group.RestoredOffsets) []*wire.PbGroupCopied {
			elect()
			return nil
		}
		r.start(topicT)
		r.settle(kctlmsg.RestoreDone)
		r.wantLog("t", 0, p.batches)
	})
}

func TestTransactionsEndAsTheBackupHadDecided(t *testing.T) {
	const committed, aborted, decided, undecided = 1, 2, 3, 4 // producer ids
	for _, reelect := range []bool{false, true} {
		t.Run(fmt.Sprint("election after the markers: ", reelect), func(t *testing.T) {
			withTestCluster(t, func(t *testing.T, r *testCluster) {
				old := r.oldCluster()
				p := old.topic("t", 1)[0]
				prepareCommit := old.beginTxn(decided, p)
				old.beginTxn(undecided, p)
				for _, id := range []int64{undecided, committed, aborted, decided} {
					p.append(id, nil, []byte("v"))
				}
				p.endTxn(committed, true)
				p.endTxn(aborted, false)
				prepareCommit()
				old.backUp()
				r.commitGroups = func([]group.RestoredOffsets) []*wire.PbGroupCopied {
					if reelect {
						reelect = false
						r.electLeader("t", false)
					}
					return nil
				}

				r.start(topicT)
				r.settle(kctlmsg.RestoreDone)
				want := append(summarize(p.batches), "commit 3", "abort 4")
				got := r.batches("t", 0)
				if !slices.Equal(summarize(got), want) {
					t.Fatalf("the log has %q, want %q", summarize(got), want)
				}
				if epoch := got[len(p.batches)].LeaderEpoch(); epoch <= oldEpoch {
					t.Errorf("the new markers have the leader epoch %d, which the old cluster has used", epoch)
				}
			})
		})
	}
}

func TestOneRestoreRunsAtATimeAndCanBeCancelled(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		p := r.backUpTopic()
		r.start(kctlmsg.RestoreRequest{Topic: "t", DryRun: true})
		if status := r.controller().Status(); status != nil {
			t.Fatalf("a dry run has begun the restore %+v", status)
		}
		r.failReads(p.dataObjects[1], objstoretest.Fault{Hold: make(chan struct{})})
		first := r.start(topicT)
		r.settle(kctlmsg.RestoreRunning)
		_, err := r.controller().Start(t.Context(), kctlmsg.RestoreRequest{Topic: "t", As: "u"})
		wantRejection(t, err, "is in progress")

		for range 2 { // a client repeats the request if the response is lost
			_, err := r.controller().Cancel(t.Context(), kctlmsg.CancelRestoreRequest{ID: first.ID})
			r.must(err)
		}
		r.settle(kctlmsg.RestoreCancelled)
		if _, exists := r.image().Topic("t"); exists {
			t.Error("the incomplete topic is still there")
		}

		r.store.SetFaultFunc(nil)
		r.start(topicT)
		r.settle(kctlmsg.RestoreDone)
		r.wantLog("t", 0, p.batches)
	})
}

func TestTakeoverOwnsTheStoreAndEndsWithABackup(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		p := r.backUpTopic()
		var writable atomic.Bool
		r.putBackup = func() error {
			if !writable.Load() {
				return objstoretest.ErrUnavailable
			}
			return nil
		}
		r.start(kctlmsg.RestoreRequest{TakeOver: true})
		wantNote(t, r.settle(kctlmsg.RestoreRunning).Errors, objstoretest.ErrUnavailable.Error())
		writable.Store(true)
		r.settle(kctlmsg.RestoreDone)

		r.wantLog("t", 0, p.batches)
		if restored, _ := r.image().Topic("t"); restored.ID != p.id.Topic {
			t.Errorf("the topic has the id %s, want %s", restored.ID, p.id.Topic)
		}
		owner, err := archive.DecodeOwner(r.store.RawObject(archive.OwnerKey))
		r.must(err)
		claim := metadata.ArchivesOf(r.image()).Ownership()
		if owner != (archive.StoreOwner{Cluster: newCluster, Generation: 2}) ||
			claim != (metadata.StoreOwnership{State: metadata.OwnershipHeld, Generation: 2}) {
			t.Errorf("the owner is %+v and the claim %+v, want the new cluster in generation 2", owner, claim)
		}
	})
}

func TestTakeoverFailsIfAnotherClusterTookOverFirst(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		r.backUpTopic()
		r.store.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable}, objstore.OpPut)
		r.start(kctlmsg.RestoreRequest{TakeOver: true})
		r.settle(kctlmsg.RestoreRunning)

		rival := archive.StoreOwner{Cluster: uuid.UUID{0xc}, Generation: 2}.Encode()
		r.store.SetRawObject(archive.OwnerKey, rival)
		r.store.SetFaultFunc(nil)
		wantNote(t, r.settle(kctlmsg.RestoreFailed).Errors, "has taken over the object store")
		if !slices.Equal(r.store.RawObject(archive.OwnerKey), rival) {
			t.Error("the other cluster's owner object was overwritten")
		}
		r.wantClosed("t")
	})
}
