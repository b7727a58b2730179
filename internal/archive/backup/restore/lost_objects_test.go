package restore

import (
	"errors"
	"fmt"
	"io"
	"maps"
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
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/storage/commitlog"
)

const (
	tiered   = "remote.storage.enable=true"
	backedUp = "karst.backup=true"
	compact  = "cleanup.policy=compact"
)

// served returns the values that a consumer of partition 0 gets, by offset: all of them, and those
// for read_committed. It fails if the consumer would hang on an object or on an open transaction.
func (r *testCluster) served(topic string) (all, committed map[int64]string) {
	r.t.Helper()
	p := r.leader(topic, 0)
	_, epoch := p.Leader()
	log, err := p.LeaderLog(epoch)
	r.must(err)
	var batches []batch.Batch
	keep := func(b batch.Batch) error {
		batches = append(batches, slices.Clone(b))
		return nil
	}
	var aborts batch.AbortFilter
	if log.LocalStart() > log.Start() {
		at := storereader.PartitionReader{Store: r.store, ID: metadata.PartitionID{Topic: p.TopicID()}}
		catalog, err := at.ReadCatalog(r.t.Context(), p.ArchivePointer().Catalog)
		r.must(err)
		for _, obj := range catalog.DataObjects {
			index, err := at.ReadIndex(r.t.Context(), obj)
			r.must(err)
			for _, t := range index.Aborted {
				aborts.Add(t.ProducerID, t.First)
			}
		}
		for cursor := at.OpenCursor(catalog, log.Start()); ; {
			read, err := cursor.Next(r.t.Context())
			if errors.Is(err, io.EOF) {
				break
			}
			r.must(errors.Join(err, newReplayer(keep).replay(read)))
		}
	}
	for from := log.LocalStart(); from < log.End(); from = batches[len(batches)-1].NextOffset() {
		read, err := log.ReadVerified(commitlog.ReadOptions{From: from, Before: log.End(), MaxBytes: 1 << 20}, keep)
		r.must(err)
		read.Release()
	}
	if n := len(batches); log.End() > log.Start() && (n == 0 || batches[n-1].NextOffset() != log.End()) {
		r.t.Errorf("no batch takes a consumer of %s to its end at offset %d", topic, log.End())
	}
	local, err := log.AbortedTxns(log.LocalStart(), log.End())
	r.must(err)
	for _, t := range local {
		aborts.Add(t.ProducerID, t.First)
	}
	for _, open := range log.Producers() {
		if open.TxnFirst >= 0 {
			r.t.Errorf("%s has the open transaction %+v", topic, open)
		}
	}
	all, committed = map[int64]string{}, map[int64]string{}
	for _, b := range batches {
		aborted := aborts.Aborted(b)
		if !b.Control() && b.RecordCount() > 0 {
			all[b.BaseOffset()] = valueOf(r.t, b)
			if !aborted {
				committed[b.BaseOffset()] = all[b.BaseOffset()]
			}
		}
	}
	return all, committed
}

func valueOf(t *testing.T, b batch.Batch) string {
	reader := batch.NewReader(1 << 20)
	defer reader.Close()
	if err := reader.Reset(b); err != nil || !reader.Next() {
		t.Fatal("the batch has no record", err)
	}
	return string(reader.Record().Value)
}

// values returns the values of a partition's records by offset, without those in the lost ranges.
func (p *oldPartition) values(lost ...archive.OffsetRange) map[int64]string {
	values := map[int64]string{}
	for _, b := range p.batches {
		isLost := func(r archive.OffsetRange) bool { return r.Start <= b.BaseOffset() && b.BaseOffset() < r.End }
		if !b.Control() && !slices.ContainsFunc(lost, isLost) {
			values[b.BaseOffset()] = valueOf(p.cluster.testCluster.t, b)
		}
	}
	return values
}

func lostIn(status *kctlmsg.RestoreStatus, topic string) (ranges []archive.OffsetRange) {
	for _, l := range status.Lost {
		if l.Topic == topic {
			ranges = append(ranges, archive.OffsetRange{Start: l.FirstOffset, End: l.LastOffset + 1})
		}
	}
	return ranges
}

// wantRecords checks that a topic has exactly the records of p outside the lost ranges, and that
// the restore reports exactly those ranges.
func (r *testCluster) wantRecords(topic string, p *oldPartition, lost ...archive.OffsetRange) {
	r.t.Helper()
	if got := lostIn(r.controller().Status(), topic); !slices.Equal(got, lost) {
		r.t.Errorf("the restore names the offsets %v of %s as lost, want %v", got, topic, lost)
	}
	if got, _ := r.served(topic); !maps.Equal(got, p.values(lost...)) {
		r.t.Errorf("%s has %v, want %v", topic, got, p.values(lost...))
	}
}

// writeTransactions writes two rounds of transactions, whose markers lie in later data objects than
// their records. Each record's value is the outcome of its transaction.
func (p *oldPartition) writeTransactions(round int) {
	if round == 0 {
		p.append(1, nil, []byte("aborted"))
		p.append(2, nil, []byte("committed"))
		p.endTxn(1, false)
		p.endTxn(2, true)
		p.append(1, nil, []byte("committed"))
		p.append(2, nil, []byte("aborted"))
		return
	}
	p.append(3, nil, []byte("aborted, because it is open"))
	p.endTxn(1, true)
	p.write(1)
	p.endTxn(2, false)
}

// mixedCluster has two backups of a tiered, a compacted and two transactional topics.
func (r *testCluster) mixedCluster() map[string]*oldPartition {
	old := r.oldCluster()
	topics := map[string]*oldPartition{
		"tiered": old.topic("tiered", 1, tiered, backedUp)[0], "table": old.topic("table", 1, compact, backedUp)[0],
		"txn": old.topic("txn", 1, backedUp)[0], "tiered-txn": old.topic("tiered-txn", 1, tiered, backedUp)[0],
	}
	for round := range 2 {
		topics["tiered"].write(2)
		topics["table"].append(0, []byte("k"), []byte("old"))
		topics["table"].end++ // compaction has left a gap
		topics["table"].append(0, []byte("k"), []byte("new"))
		topics["txn"].writeTransactions(round)
		topics["tiered-txn"].writeTransactions(round)
		old.backUp()
	}
	return topics
}

func TestPartialRestoreRecoversAllRecordsOfIntactObjects(t *testing.T) {
	var keys []string
	withTestCluster(t, func(_ *testing.T, r *testCluster) {
		r.mixedCluster()
		keys = r.store.ObjectNames()
	})
	corruptions := map[string]func(r *testCluster, key string){
		"deleted": func(r *testCluster, key string) { r.store.SetRawObject(key, nil) },
		"changed": func(r *testCluster, key string) {
			object := r.store.RawObject(key)
			object[min(len(object)/2, 300)]++
			r.store.SetRawObject(key, object)
		},
		"frozen": func(r *testCluster, key string) { r.failReads(key, objstoretest.Fault{Err: objstore.ErrColdStorage}) },
	}
	for _, key := range keys {
		for name, corruption := range corruptions {
			if name == "frozen" && key == archive.OwnerKey {
				continue // the fault would also apply to the new owner object
			}
			for _, takeOver := range []bool{true, false} {
				t.Run(fmt.Sprintf("%s %s take-over=%t", key, name, takeOver), func(t *testing.T) {
					withTestCluster(t, func(_ *testing.T, r *testCluster) {
						topics := r.mixedCluster()
						corruption(r, key)
						r.restoreAndCheck(topics, key, takeOver)
					})
				})
			}
		}
	}
}

func (r *testCluster) restoreAndCheck(topics map[string]*oldPartition, key string, takeOver bool) {
	plan := r.start(kctlmsg.RestoreRequest{TakeOver: takeOver, Partial: true})
	status := r.settle(kctlmsg.RestoreDone)
	parsed, _ := archive.ParseObjectKey(key)
	// Only a takeover adopts what was uploaded after the remaining backup.
	earlier := !takeOver && parsed.Kind == archive.KindBackup && archive.FormatObjectName(parsed.Name) > plan.Backup.Name
	if earlier && r.store.RawObject(key) == nil {
		return // nothing shows that there was a newer backup
	}
	for name, p := range topics {
		var lost []archive.OffsetRange
		if i := slices.Index(p.dataObjects, key); i >= 0 {
			lost = append(lost, archive.OffsetRange{Start: p.uploaded[i].Start, End: p.uploaded[i].End})
		} else if earlier {
			first, _ := archive.ParseObjectName(plan.Backup.Name)
			backup, err := backupstore.Read(r.t.Context(), r.store, first)
			r.must(err)
			r.wantRecords(name, p, archive.OffsetRange{Start: backup.ArchivePointer(p.id).End, End: p.end})
			continue
		}
		r.wantRecords(name, p, lost...)
		all, committed := r.served(name)
		for offset, value := range all {
			_, visible := committed[offset]
			unknown := slices.ContainsFunc(status.Notes, func(n kctlmsg.Note) bool {
				return n.Topic == name && strings.Contains(n.Text, fmt.Sprintf("begins at offset %d.", offset))
			})
			if aborted := strings.HasPrefix(value, "aborted"); visible == aborted && (visible || !unknown) {
				r.t.Errorf("%s has %q at offset %d, and read_committed gets it: %t", name, value, offset, visible)
			}
		}
	}
}

func TestFailedRestoreSuggestsPartialAndResumesWithIt(t *testing.T) {
	for name, q := range map[string]kctlmsg.RestoreRequest{"topic": topicT, "take-over": {TakeOver: true}} {
		for _, setting := range []string{tiered, backedUp} {
			t.Run(name+" "+setting, func(t *testing.T) {
				withTestCluster(t, func(t *testing.T, r *testCluster) {
					old := r.oldCluster()
					p := old.topic("t", 1, setting)[0]
					p.write(10)
					old.backUp()
					object := r.store.RawObject(p.dataObjects[1])
					object[30]++ // neither the size nor the index shows that
					r.store.SetRawObject(p.dataObjects[1], object)
					r.store.SetRawObject(p.dataObjects[2], nil)
					r.store.SetRawObject(p.dataObjects[4], nil)

					id := r.start(q).ID
					errs := r.settle(kctlmsg.RestoreFailed).Errors
					wantNote(t, errs, p.dataObjects[1])
					wantNote(t, errs, "`kctl backup restore --resume --partial`")
					r.start(kctlmsg.RestoreRequest{ID: id, Partial: true})
					r.settle(kctlmsg.RestoreDone)
					r.wantRecords("t", p, archive.OffsetRange{Start: 2, End: 6}, archive.OffsetRange{Start: 8, End: 10})
					if offset, err := r.produce("t"); offset != 10 || err != nil {
						t.Errorf("the first new record gets offset %d and the error %v, want offset 10", offset, err)
					}
				})
			})
		}
	}
}

func TestLossIsReportedOnceAfterElections(t *testing.T) {
	for _, move := range []bool{false, true} {
		withTestCluster(t, func(_ *testing.T, r *testCluster) {
			p, hold := r.backUpTopic(), make(chan struct{})
			r.store.SetRawObject(p.dataObjects[1], nil)
			r.failReads(p.dataObjects[2], objstoretest.Fault{Hold: hold})
			r.start(kctlmsg.RestoreRequest{Topic: "t", Partial: true})
			r.settle(kctlmsg.RestoreRunning)
			r.electLeader("t", move)
			r.electController(2)
			close(hold)
			r.settle(kctlmsg.RestoreDone)
			r.wantRecords("t", p, archive.OffsetRange{Start: 2, End: 4})
		})
	}
}

func TestPartialRestoreDoesNotSkipAccessDeniedObjects(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		p := r.backUpTopic()
		r.failReads(p.dataObjects[1], objstoretest.Fault{Err: objstore.ErrDenied})
		r.start(kctlmsg.RestoreRequest{Topic: "t", Partial: true})
		if status := r.settle(kctlmsg.RestoreFailed); len(status.Lost) > 0 {
			t.Errorf("a missing permission counts as the loss of %+v", status.Lost)
		}
	})
}

func TestExactRestoreOfCompactedTopicIsCorrectOrRejected(t *testing.T) {
	for _, compacted := range []bool{false, true} {
		withTestCluster(t, func(t *testing.T, r *testCluster) {
			old := r.oldCluster()
			p := old.topic("kv", 1, compact)[0]
			p.append(0, []byte("a"), []byte("1"))
			old.backUp()
			p.append(0, []byte("a"), []byte("2"))
			at := old.nowMillis
			p.append(0, []byte("a"), []byte("bad"))
			if compacted {
				p.batches, p.uploaded = p.batches[2:], nil
			}
			old.backUp()

			for _, topic := range []string{"", "kv"} {
				_, err := r.tryStart(kctlmsg.RestoreRequest{Topic: topic, AtMs: at, Exact: true, DryRun: topic == ""})
				if compacted {
					wantRejection(t, err, "compaction has since removed")
				} else {
					r.must(err)
				}
			}
			if !compacted {
				r.settle(kctlmsg.RestoreDone)
				r.wantLog("kv", 0, p.batches[:2])
			}
		})
	}
}

func TestConflictingSettingsOfOldClusterDoNotFailRestore(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		old := r.oldCluster()
		p := old.topic("kv", 1, compact, "max.compaction.lag.ms=3600000", "segment.ms=never")[0]
		old.apply(metadata.SetConfigs{
			Resource: metadata.Resource{Type: metadata.ResourceBroker},
			Set:      map[string]string{"log.cleaner.min.compaction.lag.ms": "86400000"},
		})
		p.write(2)
		old.backUp()
		notes := r.start(kctlmsg.RestoreRequest{TakeOver: true}).Notes
		wantNote(t, notes, "kv is restored with min.compaction.lag.ms=3600000")
		wantNote(t, notes, "without its setting segment.ms")
		r.settle(kctlmsg.RestoreDone)
		r.wantRecords("kv", p)
		if c := r.leader("kv", 0).Settings().Topic; !c.Retention.Compact || c.Compaction.MaxLag != time.Hour {
			t.Errorf("the topic runs with %+v and %+v", c.Retention, c.Compaction)
		}
	})
}

func TestAbandonedStartRequestBeginsNoRestore(t *testing.T) {
	withTestCluster(t, func(t *testing.T, r *testCluster) {
		r.backUpTopic()
		r.store.SetFault(objstoretest.Fault{Delay: kctlmsg.WorkerTimeout / 2})
		if plan, err := r.controller().Start(t.Context(), topicT); !plan.InProgress() || !errors.As(err, new(*archive.TimeoutError)) {
			t.Fatalf("a slow store gives %+v, %v", plan, err)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if status := r.controller().Status(); status != nil {
			t.Fatalf("the abandoned request has begun %+v", status)
		}
		r.start(topicT) // takes longer than one request may
	})
}
