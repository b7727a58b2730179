package archive_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/backup/backupstore"
	"github.com/karstlog/karst/internal/archive/storereader"
	"github.com/karstlog/karst/internal/node"
	"github.com/karstlog/karst/internal/testkit"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/protocol/kctlmsg"
	"github.com/karstlog/karst/test/internal/testcluster"
)

// backup reads a backup directly from the object store, without restoring it.
type backup struct {
	*testCluster
	*archive.Backup
}

func (s *testCluster) openBackup(name string) backup {
	s.T.Helper()
	parsed, err := backupstore.ParseBackupName(name)
	s.Must(err)
	p, err := backupstore.Read(s.Ctx(), s.store, parsed)
	s.Must(err)
	return backup{s, p}
}

type backedUpRecord struct {
	offset     int64
	key, value []byte
}

// committed returns what a read_committed consumer would get after a restore, in no order.
func (b backup) committed(topic string, partition int32) (records []backedUpRecord, end int64) {
	b.T.Helper()
	t, ok := b.Image.Topic(topic)
	if !ok {
		return nil, 0
	}
	id := metadata.PartitionID{Topic: t.ID, Partition: partition}
	cut, _ := b.PartitionRange(id)
	open, epochs := map[int64][]backedUpRecord{}, map[int64]int16{}
	b.eachBatch(cut, func(next batch.Batch) {
		producer := next.ProducerID()
		switch {
		case next.Control() && next.RecordCount() > 0:
			kind, _, err := batch.ParseControl(next)
			b.Must(err)
			if kind == batch.ControlCommit {
				records = append(records, open[producer]...)
			}
			delete(open, producer)
		case next.Transactional():
			open[producer], epochs[producer] = append(open[producer], b.recordsOf(next)...), next.ProducerEpoch()
		default:
			records = append(records, b.recordsOf(next)...)
		}
	})
	for producer, left := range open {
		if b.ShouldCommitOpenTxn(id, producer, epochs[producer]) {
			records = append(records, left...)
		}
	}
	return records, cut.End
}

func (b backup) eachBatch(cut archive.BackupRange, each func(batch.Batch)) {
	b.T.Helper()
	if cut.Start == cut.End {
		return
	}
	ctx, p := b.Ctx(), storereader.PartitionReader{Store: b.store, ID: cut.PartitionID}
	c, err := p.ReadCatalog(ctx, cut.Pointer.Catalog)
	b.Must(err)
	if c.End != cut.End {
		b.T.Fatalf("the catalog ends at %d, and the cut is at %d", c.End, cut.End)
	}
	for cursor := p.OpenCursor(c, cut.Start); ; {
		batches, err := cursor.Next(ctx)
		if errors.Is(err, io.EOF) {
			return
		}
		for b.Must(err); len(batches) > 0; {
			var next batch.Batch
			next, batches, err = batch.SplitFirst(batches)
			b.Must(err)
			each(next)
		}
	}
}

func (b backup) recordsOf(of batch.Batch) (records []backedUpRecord) {
	r := batch.NewReader(1 << 20)
	defer r.Close()
	for b.Must(r.Reset(of)); r.Next(); {
		rec := r.Record()
		records = append(records, backedUpRecord{rec.Offset, slices.Clone(rec.Key), slices.Clone(rec.Value)})
	}
	b.Must(r.Err())
	return records
}

func (s *testCluster) listBackups() []kctlmsg.Backup {
	s.T.Helper()
	a, err := callController(s, kctlmsg.ListBackups, kctlmsg.ListBackupsRequest{})
	s.Must(err)
	return a.Backups
}

func (s *testCluster) verifyBackup(name string) {
	s.T.Helper()
	for q := (kctlmsg.VerifyBackupRequest{Backup: name, Deep: true}); ; {
		a, err := callController(s, kctlmsg.VerifyBackup, q)
		s.Must(err)
		if len(a.Problems) > 0 {
			s.T.Fatalf("backup %s: %v", name, a.Problems)
		}
		if q.Next = a.Next; q.Next == "" {
			return
		}
	}
}

// keepRunning repeats work until the returned function is called, or the test ends.
func (s *testCluster) keepRunning(work ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, w := range work {
		running.Go(func() {
			for ctx.Err() == nil {
				w(ctx)
			}
		})
	}
	stop = func() {
		cancel()
		running.Wait()
	}
	s.T.Cleanup(stop)
	return stop
}

// Record n sets one of 20 keys to n, or deletes it. Every third key is written only in the first
// rounds, and half of those are then deleted, so that only old data objects ever contained them.
func compactedRecord(n int64) *kgo.Record {
	key := n % 20
	if n >= 60 && key%3 == 0 {
		key++
	}
	r := &kgo.Record{Topic: "table", Key: fmt.Append(nil, key), Value: []byte(valueAt(n))}
	if n%7 == 0 || n >= 40 && key%6 == 0 {
		r.Value = nil
	}
	return r
}

func (b backup) checkTable() (records int, end int64) {
	b.T.Helper()
	all, end := b.committed("table", 0)
	got, want := map[string]string{}, map[string]string{}
	for _, r := range all {
		got[string(r.key)] = string(r.value)
	}
	for n := range end {
		r := compactedRecord(n)
		want[string(r.Key)] = string(r.Value)
	}
	for _, table := range []map[string]string{got, want} {
		maps.DeleteFunc(table, func(_, value string) bool { return value == "" })
	}
	if !maps.Equal(got, want) {
		b.T.Fatalf("at offset %d the backup has the keys %v, want %v with the last values",
			end, slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want)))
	}
	return len(all), end
}

// In every backup of a compacted topic, deleted keys stay deleted and live keys exist.
//
// Garbage collection runs throughout, and in the end the store must contain only the last backup.
func TestBackupsOfACompactedTopicAreConsistentAndGCLeavesNoGarbage(t *testing.T) {
	testkit.SlowParallel(t)
	s := startCluster(t, 1, testcluster.WithSettings("karst.store.sweep.interval.ms=200"),
		testcluster.WithSettings("log.cleaner.backoff.ms=10"))
	s.CreateTopic("table", 1, "cleanup.policy=compact", "segment.ms=10", "min.cleanable.dirty.ratio=0",
		"delete.retention.ms=0", "karst.backup=true")
	s.CreateTopic("dropped", 1, "karst.backup=true")
	s.fill("dropped", 0, 0, 50)
	var n int64
	var names []string
	s.Eventually(func() error {
		// Each backup is taken while writes are in progress.
		for ctx, end := s.Ctx(), n+30; n < end; n++ {
			s.Client.Produce(ctx, compactedRecord(n), nil)
		}
		names = append(names, s.createCompleteBackup().Name)
		s.Must(s.Client.Flush(s.Ctx()))
		if records, end := s.openBackup(names[len(names)-1]).checkTable(); len(names) < 6 || int64(records) > end/2 {
			return fmt.Errorf("the backup has %d of %d records: its compacted log was not uploaded", records, end)
		}
		return nil
	})
	_, err := s.Admin.DeleteTopic(s.Ctx(), "dropped")
	s.Must(err)
	last := s.createCompleteBackup().Name
	for _, name := range names { // each deletion advances the horizon
		s.verifyBackup(name)
		s.openBackup(name).checkTable()
		_, err := callController(s, kctlmsg.DeleteBackup, kctlmsg.DeleteBackupRequest{Backup: name})
		s.Must(err)
	}
	s.Eventually(func() error {
		last = s.createCompleteBackup().Name
		for _, p := range s.listBackups() {
			if p.Name != last { // GC may delete an interim backup first
				_, _ = callController(s, kctlmsg.DeleteBackup, kctlmsg.DeleteBackupRequest{Backup: p.Name})
			}
		}
		if got, want := s.list(archive.TopicsPrefix), s.openBackup(last).objects(); !slices.Equal(got, want) {
			return fmt.Errorf("the store has %v, want %v", got, want)
		}
		return nil
	})
	s.verifyBackup(last)
	s.openBackup(last).checkTable()
}

// objects returns the sorted keys that the backup lists.
func (b backup) objects() (keys []string) {
	for id, p := range b.ArchivePointers() {
		c, err := storereader.PartitionReader{Store: b.store, ID: id}.ReadCatalog(b.Ctx(), p.Catalog)
		b.Must(err)
		keys = append(keys, archive.CatalogKey(id, p.Catalog))
		for _, dataObject := range c.DataObjects {
			keys = append(keys, archive.DataObjectKey(id, dataObject.Name))
		}
	}
	slices.Sort(keys)
	return keys
}

func TestSecondClusterOnAPrefixNeitherWritesNorDeletes(t *testing.T) {
	t.Parallel()
	backedUp := testcluster.WithSettings("karst.backup=true")
	first := startCluster(t, 1, backedUp)
	first.CreateTopic("t", 1)
	first.fill("t", 0, 0, 30)
	savedBackup, objects := first.createCompleteBackup().Name, first.list("")

	second := startClusterOn(t, first.where, 1, backedUp, testcluster.WithSettings("karst.store.sweep.interval.ms=10"))
	second.CreateTopic("t", 1)
	second.fill("t", 0, 0, 30)
	_, create := callController(second, kctlmsg.CreateBackup, kctlmsg.CreateBackupRequest{Ticket: "a"})
	_, claim := callController(second, kctlmsg.ClaimStore, kctlmsg.ClaimStoreRequest{})
	_, remove := callController(second, kctlmsg.DeleteBackup, kctlmsg.DeleteBackupRequest{Backup: savedBackup})
	for _, err := range []error{create, claim, remove} {
		if !strings.Contains(fmt.Sprint(err), "belongs to cluster") {
			t.Errorf("the second cluster said %v", err)
		}
	}
	second.Eventually(func() error {
		if status := second.describe("")[0].Backups; !strings.Contains(fmt.Sprint(status), "belongs to cluster") {
			return fmt.Errorf("its status is %+v", status)
		}
		return nil
	})
	if now := first.list(""); !slices.Equal(now, objects) {
		t.Errorf("the store has %v, and had %v", now, objects)
	}
}

// The recovered metadata is older than the archive, and the disk has only the newest records.
func TestRecoveredClusterRegainsTieredRecordsByClaimingTheStore(t *testing.T) {
	testkit.SlowParallel(t)
	dir, old := t.TempDir(), filepath.Join(t.TempDir(), "raft")
	s := startCluster(t, 1, testcluster.OnDisk(dir), testcluster.WithSettings("karst.store.sweep.interval.ms=100"))
	s.CreateTopic("t", 1, tiered, keepsNone)
	s.fill("t", 0, 0, 40)
	s.awaitTiered("t", 0, 40)
	s.Brokers[0].Stop()
	s.Must(os.CopyFS(old, os.DirFS(filepath.Join(dir, "raft"))))
	s.Brokers[0].Restart()
	s.fill("t", 0, 40, 100)
	s.awaitTiered("t", 0, 100)
	s.Brokers[0].Stop()
	s.Must(os.RemoveAll(filepath.Join(dir, "raft")))
	s.Must(os.Rename(old, filepath.Join(dir, "raft")))
	if r, err := node.RecoverQuorum(dir, false); err != nil || !r.ReleasesStore {
		t.Fatalf("recover: %+v, %v", r, err)
	}
	s.Brokers[0].Restart()
	s.Eventually(func() error {
		if halted := s.describe("")[0].HaltReason; !strings.Contains(halted, "claim") {
			return fmt.Errorf("the recovered broker says %q", halted)
		}
		return nil
	})
	if a, err := callController(s, kctlmsg.ClaimStore, kctlmsg.ClaimStoreRequest{}); err != nil || a.Partitions != 1 {
		t.Fatalf("claim: %+v, %v", a, err)
	}
	s.awaitOwner()
	s.fill("t", 0, 100, 120)
	s.awaitTiered("t", 0, 120)
	s.Eventually(func() error {
		if list := s.listBackups(); len(list) == 0 || list[len(list)-1].Generation != 2 {
			return fmt.Errorf("no sweep has run since the claim: %+v", list)
		}
		return nil
	})
	s.checkFilled("t", 0, 0, 120)
}
