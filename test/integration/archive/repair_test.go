package archive_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest/s3test"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/ops/health"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// createBackup makes one backup, which may be partial.
func (s *testCluster) createBackup() kctlmsg.Backup {
	s.T.Helper()
	for q := (kctlmsg.CreateBackupRequest{Ticket: rand.Text()}); ; {
		a, err := callController(s, kctlmsg.CreateBackup, q)
		s.Must(err)
		if a.Backup != nil {
			return *a.Backup
		}
	}
}

// dataObjectsOf returns a backup's data objects for partition 0 of a topic, by key.
func (b backup) dataObjectsOf(topic string) map[string]archive.DataObject {
	t, _ := b.Image.Topic(topic)
	id, dataObjects := metadata.PartitionID{Topic: t.ID}, map[string]archive.DataObject{}
	c, err := storereader.PartitionReader{Store: b.store, ID: id}.ReadCatalog(b.Ctx(), b.ArchivePointer(id).Catalog)
	b.Must(err)
	for _, p := range c.DataObjects {
		dataObjects[archive.DataObjectKey(id, p.Name)] = p
	}
	return dataObjects
}

// corruptObject deletes an object, or changes one of its bytes. undo restores it.
func (s *testCluster) corruptObject(key string, deletes bool) (undo func()) {
	s.T.Helper()
	object, err := s.store.Get(s.Ctx(), key)
	s.Must(err)
	if deletes {
		s.Must(s.store.Delete(s.Ctx(), key))
	} else {
		changed := slices.Clone(object)
		changed[len(changed)/2] ^= 1
		s.Must(s.store.Put(s.Ctx(), key, objstore.BytesBody(changed)))
	}
	return func() { s.Must(s.store.Put(s.Ctx(), key, objstore.BytesBody(object))) }
}

// awaitLoss waits until the doctor reports a critical finding that begins with the text, and no
// backup is listed as good.
func (s *testCluster) awaitLoss(text string) {
	s.T.Helper()
	s.Eventually(func() error {
		status := health.ArchiveReports(s.describe(""))
		found := status.Findings(time.Now())
		named := slices.ContainsFunc(found, func(f health.Finding) bool {
			return f.ID == "archive-lost" && f.Severity == health.Critical && strings.HasPrefix(f.Evidence, text)
		})
		return testkit.ErrorUnless(named && status.Backups().LastGoodMs == 0, "want %q: %+v, %+v", text, found, status.Backups())
	})
}

func missingRangeText(topic string, start, end int64) string {
	return fmt.Sprintf("%s-0 is missing offsets %d to %d:", topic, start, end-1)
}

func TestNextBackupIsIntactOrReportsTheLossOfAnyObject(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.WithSettings("log.cleaner.backoff.ms=10"))
	s.CreateTopic("old", 1, tiered, keepsNone)
	s.CreateTopic("txn", 1, "karst.backup=true")
	s.CreateTopic("table", 1, "cleanup.policy=compact", "segment.ms=10", "min.cleanable.dirty.ratio=0",
		"karst.backup=true")
	for _, from := range []int64{0, 5} {
		s.fill("old", 0, from, from+5)
		s.awaitTiered("old", 0, from+5)
	}
	producer := s.NewClient(kgo.TransactionalID("x"))
	for _, end := range []kgo.TransactionEndTry{kgo.TryAbort, kgo.TryCommit} {
		s.Must(producer.BeginTransaction())
		s.Must(producer.ProduceSync(s.Ctx(), &kgo.Record{Topic: "txn", Value: fmt.Append(nil, end)}).FirstErr())
		s.Must(producer.EndTransaction(s.Ctx(), end))
	}
	s.awaitArchived("txn", 0, 4)
	for n := int64(0); n < 30; {
		var records []*kgo.Record
		for end := n + 15; n < end; n++ {
			records = append(records, compactedRecord(n))
		}
		s.Must(s.Client.ProduceSync(s.Ctx(), records...).FirstErr())
		s.awaitArchived("table", 0, n)
	}

	last := s.openBackup(s.createCompleteBackup().Name)
	keys := func() []string { // repairing a compacted topic changes its objects
		return append(last.objects(), archive.OwnerKey, archive.BackupKey(last.Name))
	}
	for _, deletes := range []bool{true, false} {
		for i := 0; i < len(keys()); i++ {
			key, onlyInStore := keys()[i], last.dataObjectsOf("old")
			undo := s.corruptObject(key, deletes)
			next := s.createBackup()
			if p, lost := onlyInStore[key]; lost {
				if !next.Partial || !strings.HasPrefix(next.Lagging[0].Text, missingRangeText("old", p.Start, p.End)) {
					t.Fatalf("without %s (deleted: %v), the backup is %+v", key, deletes, next)
				}
				s.awaitLoss(missingRangeText("old", p.Start, p.End))
				undo()
				next = s.createBackup()
			}
			if next.Partial {
				t.Fatalf("after the loss of %s (deleted: %v), the backup is %+v", key, deletes, next)
			}
			s.verifyBackup(next.Name)
			last = s.openBackup(next.Name)
			last.checkTable()
			if records, _ := last.committed("txn", 0); len(records) != 1 || string(records[0].value) != "true" {
				t.Fatalf("after the loss of %s, the committed records are %v", key, records)
			}
		}
	}
	s.checkFilled("old", 0, 0, 10)
}

func TestLossFoundByAConsumerSurvivesAControllerChange(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 3)
	s.CreateTopic("old", 1, tiered, keepsNone, "karst.backup=true")
	s.CreateTopic("t", 3, "karst.backup=true")
	s.fill("old", 0, 0, 5)
	s.awaitTiered("old", 0, 5)
	for partition := range int32(3) {
		s.fill("t", partition, 0, 5)
	}
	first := s.openBackup(s.createCompleteBackup().Name)
	onlyInStore := first.dataObjectsOf("old")

	// Reading the tiered topic needs its catalog, and verify finds the other objects.
	for _, key := range first.objects() {
		if _, ok := onlyInStore[key]; !ok {
			s.corruptObject(key, strings.HasSuffix(key, ".catalog"))
		}
	}
	s.checkFilled("old", 0, 0, 5)
	s.Eventually(func() error {
		q := kctlmsg.VerifyBackupRequest{Backup: archive.FormatObjectName(first.Name), Deep: true}
		a, err := callController(s, kctlmsg.VerifyBackup, q)
		return testkit.ErrorUnless(err == nil && a.Next == "" && len(a.Problems) == 0, "%+v, %v", a, err)
	})

	// No broker has this topic in its cache, and no follower is late in deleting its segment.
	settings := map[string]*string{"remote.storage.enable": new("true"), "local.retention.ms": new("1")}
	_, err := s.Admin.CreateTopic(s.Ctx(), 1, 1, settings, "unread")
	s.Must(err)
	s.AwaitLatestMetadata()
	s.fill("unread", 0, 0, 1)
	s.awaitTiered("unread", 0, 1)
	_, err = callController(s, kctlmsg.DeleteBackup, kctlmsg.DeleteBackupRequest{Backup: archive.FormatObjectName(first.Name)})
	s.Must(err)
	for key := range s.openBackup(s.createCompleteBackup().Name).dataObjectsOf("unread") {
		s.corruptObject(key, false)
	}
	reader := s.NewClient(kgo.ConsumeTopics("unread"))
	stop := s.keepRunning(func(ctx context.Context) { reader.PollFetches(ctx) })
	s.awaitLoss(missingRangeText("unread", 0, 1))
	stop()
	reader.Close()
	s.controller().Stop()
	s.awaitLoss(missingRangeText("unread", 0, 1))
}

// For each data object that the owner writes, the store has an abandoned one with the same offsets
// and size.
func TestRepairAfterATakeoverUsesNoAbandonedRecords(t *testing.T) {
	testkit.SlowParallel(t)
	topics, written := []string{"old", "t"}, time.Now()
	a := startClusterOn(t, directory(t), 1, restorable()...)
	a.CreateTopic("old", 1, tiered, keepsNone)
	a.CreateTopic("t", 1)
	write := func(s *testCluster, from int64, value func(int64) string) backup {
		for _, topic := range topics {
			r := &kgo.Record{Topic: topic, Value: []byte(value(from)), Timestamp: written}
			s.Must(s.Client.ProduceSync(s.Ctx(), r).FirstErr())
		}
		s.awaitTiered("old", 0, from+1)
		return s.openBackup(s.createCompleteBackup().Name)
	}
	shared := write(a, 0, valueAt)
	write(a, 1, func(offset int64) string { return valueAt(-offset) })
	a.loseCluster()
	s := a.successor(1, restorable()...)
	s.restore(kctlmsg.RestoreRequest{TakeOver: true, Backup: archive.FormatObjectName(shared.Name)})
	last := write(s, 1, valueAt)

	wantSound := func(after string) {
		next := s.createBackup()
		if next.Partial {
			t.Fatalf("after the loss of %s, the backup is %+v", after, next)
		}
		s.verifyBackup(next.Name)
		last = s.openBackup(next.Name)
		for _, topic := range topics {
			var got []string
			records, _ := last.committed(topic, 0)
			for _, r := range records {
				got = append(got, string(r.value))
			}
			if !slices.Equal(got, []string{valueAt(0), valueAt(1)}) {
				t.Fatalf("after the loss of %s, the backup of %s has %q", after, topic, got)
			}
		}
	}
	loseCatalogs := func() {
		for _, key := range s.list(archive.TopicsPrefix) {
			if strings.HasSuffix(key, ".catalog") && strings.Contains(key, "/00000002-") {
				s.corruptObject(key, true)
			}
		}
	}

	for key := range last.dataObjectsOf("t") {
		s.corruptObject(key, true)
	}
	wantSound("the adopted and the own pieces")
	loseCatalogs()
	wantSound("the catalogs")

	// Only the disk of t still has the second record.
	var undo func()
	for _, topic := range topics {
		for key, p := range last.dataObjectsOf(topic) {
			if p.Start == 1 && topic == "old" {
				undo = s.corruptObject(key, true)
			} else if p.Start == 1 {
				s.corruptObject(key, true)
			}
		}
	}
	loseCatalogs()
	if next := s.createBackup(); !next.Partial || len(next.Lagging) != 1 ||
		!strings.HasPrefix(next.Lagging[0].Text, missingRangeText("old", 1, 2)) {
		t.Fatalf("without a tiered piece and its catalog, the backup is %+v", next)
	}
	s.awaitLoss(missingRangeText("old", 1, 2))
	reader, read := s.NewClient(kgo.ConsumeTopics("old")), 0
	poll := func(records int) {
		for ctx := s.Ctx(); read < records; s.Must(ctx.Err()) {
			read += reader.PollFetches(ctx).NumRecords()
		}
	}
	poll(1) // the broker now caches the catalog without the data object
	undo()
	wantSound("a tiered piece that is back")
	poll(2)
	s.checkFilled("old", 0, 0, 2)
}

// A lifecycle rule that expires objects by age deletes the oldest ones, whatever they contain.
func TestDeletionsByALifecycleRuleAreDetectedAndRepaired(t *testing.T) {
	testkit.SlowParallel(t)
	server := s3test.StartSeaweedFSOrFake(t)
	s := startClusterOn(t, server.BrokerSettings(), 1, testcluster.WithSettings("karst.store.sweep.interval.ms=500"))
	s.awaitOwner()
	s.CreateTopic("old", 1, tiered, keepsNone)
	s.CreateTopic("t", 2, "karst.backup=true")
	s.fill("old", 0, 0, 5)
	s.awaitTiered("old", 0, 5)
	s.fill("t", 0, 0, 5)
	s.fill("t", 1, 0, 5) // and never again, so its catalog expires too
	first := s.openBackup(s.createCompleteBackup().Name)
	expired := append(first.objects(), archive.OwnerKey, archive.BackupKey(first.Name))
	s.fill("old", 0, 5, 10)
	s.awaitTiered("old", 0, 10)
	s.fill("t", 0, 5, 10)
	s.createCompleteBackup()

	s.Must(s.store.Delete(s.Ctx(), expired...))
	s.awaitLoss(missingRangeText("old", 0, 5))
	s.dropBelow("old", 0, 5)
	s.awaitOwner()
	next := s.openBackup(s.createCompleteBackup().Name)
	s.verifyBackup(archive.FormatObjectName(next.Name))
	for partition, want := range []int{10, 5} {
		if records, _ := next.committed("t", int32(partition)); len(records) != want {
			t.Errorf("the backup has %d records of t-%d, want %d", len(records), partition, want)
		}
	}
	s.checkFilled("old", 0, 5, 10)
}
