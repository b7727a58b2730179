package upload

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/protocol/batch"
)

func (p *part) uploadForBackup(end int64) error {
	return p.UploadToOffsets(p.t.Context(), []archive.UploadTarget{{PartitionID: p.id, Epoch: p.epoch(), End: end}})[0]
}

func TestNoUploadPassesBackupEndOffset(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(2, backedUp)
		r.store.SetFault(objstoretest.Fault{Delay: time.Second}, objstore.OpPut)
		p := r.part(0)
		p.write(16*maxDataObjects*2 + 7)
		pass(0) // an upload is under way
		resume := r.PauseBackupUploads()
		backupEnd, bytesAtBackupEnd := p.log().End(), len(p.written)
		p.write(40)
		pass(2 * time.Minute)
		if total, largest := r.BacklogBytes(); total != largest || total != int64(len(p.written))-p.pointer().Bytes {
			t.Errorf("the backlog is %d and %d, and the pointer %+v", total, largest, p.pointer())
		}
		r.must(p.uploadForBackup(backupEnd))
		r.must(r.part(1).uploadForBackup(0))
		all := p.written
		p.written = all[:bytesAtBackupEnd]
		p.checkArchived()
		if err := p.uploadForBackup(backupEnd - 1); err == nil {
			t.Error("a cut below the archive's end is reported as reached")
		}
		stale := archive.UploadTarget{PartitionID: p.id, Epoch: p.epoch(), End: backupEnd}
		r.elect()
		if r.UploadToOffsets(t.Context(), []archive.UploadTarget{stale})[0] == nil {
			t.Error("a cut of an earlier leader is reported as reached")
		}
		r.store.SetFault(objstoretest.Fault{Err: objstore.ErrDenied}, objstore.OpPut)
		if err := p.uploadForBackup(backupEnd + 1); err == nil {
			t.Error("a cut is reported as reached although nothing can be written")
		}
		r.store.SetFaultFunc(nil)
		resume()
		pass(2 * time.Minute)
		p.written = all
		p.checkArchived()
	})
}

// table returns the keys and values that a restore of the archive would hold.
func (p *part) table() map[string]string {
	table, reader := map[string]string{}, batch.NewReader(1<<20)
	defer reader.Close()
	for b, rest, err := batch.SplitFirst(p.archived()); err == nil; b, rest, err = batch.SplitFirst(rest) {
		for p.must(reader.Reset(b)); reader.Next(); {
			r := reader.Record()
			table[string(r.Key)] = string(r.Value)
			if r.Value == nil {
				delete(table, string(r.Key))
			}
		}
	}
	return table
}

// update sets or deletes n of 30 keys.
func (p *part) update(table map[string]string, random *rand.Rand, n int) {
	for range n {
		key, value := fmt.Sprint(random.IntN(30)), fmt.Appendf(nil, "%0900d", p.log().End())
		table[key] = string(value)
		if random.IntN(3) == 0 {
			value = nil
			delete(table, key)
		}
		p.append(batch.BuilderOptions{}, key, value)
	}
}

// eager makes compaction remove what it can, as soon as it can.
func eager() []string {
	return []string{compacted, rolling, "delete.retention.ms=0", "min.cleanable.dirty.ratio=0", "flush.ms=1000"}
}

func TestEveryBackupOfCompactedLogHasLatestValues(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, eager()...)
		p, table, random := r.part(0), map[string]string{}, rand.New(rand.NewPCG(1, 2))
		for range 5 {
			p.update(table, random, 30)
			pass(15 * time.Second)
		}
		r.alter(backedUp)
		r.store.SetFault(objstoretest.Fault{Delay: 10 * time.Second}, objstore.OpPut) // compaction has time to interfere
		shrunk := false
		for round := range 12 {
			before := p.pointer().Bytes
			for range 4 {
				p.update(table, random, 10)
				pass(5 * time.Second)
			}
			resume := r.PauseBackupUploads()
			backupEnd, want := p.log().End(), maps.Clone(table)
			p.update(table, random, 10)
			r.must(p.uploadForBackup(backupEnd))
			resume()
			if !maps.Equal(p.table(), want) {
				t.Fatalf("cut %d has %d keys or other values, want %d", round, len(p.table()), len(want))
			}
			shrunk = shrunk || p.pointer().Bytes < before
		}
		if !shrunk {
			t.Errorf("the archive has only grown, to %d bytes for a log of %d", p.pointer().Bytes, p.log().Size())
		}
	})
}

func TestCompactionWaitsForFullLogUpload(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, append(eager(), backedUp)...)
		r.store.SetFault(objstoretest.Fault{Delay: 15 * time.Second}, objstore.OpPut)
		p := r.part(0)
		for i := range 16 * 6 {
			p.append(batch.BuilderOptions{}, fmt.Sprint(i), make([]byte, 960))
		}
		time.Sleep(2 * time.Second)
		p.append(batch.BuilderOptions{}, "0", nil) // a tombstone for a key in an uploaded data object
		time.Sleep(2 * time.Second)
		p.write(1)
		for !p.pointer().Exists() {
			p.write(1) // each segment gives compaction another pass
			pass(0)
		}
		if _, alive := p.table()["0"]; alive || p.pointer().End < 98 {
			t.Errorf("the deleted key is in the archive, or that is not whole: %+v", p.pointer())
		}
	})
}

func TestFailedFullLogUploadCommitsAndLeaksNothing(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, compacted, backedUp)
		r.store.SetFaultFunc(func(q objstoretest.Request) (f objstoretest.Fault) {
			if q.Op == objstore.OpPut && r.store.RequestCount(objstore.OpPut) == 2 {
				f.Err = objstoretest.ErrUnavailable
			}
			return f
		})
		p := r.part(0)
		p.write(40)
		pass(0)
		if p.pointer().Exists() || len(r.store.ObjectNames()) != 2 || len(p.uncollectable()) > 0 {
			t.Errorf("the pointer is %+v, and the store has %v", p.pointer(), r.store.ObjectNames())
		}
		pass(interval)
		p.checkArchived()
	})
}

func TestBackupUploadFailsIfCompactionPassedItsEnd(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, append(eager(), backedUp)...)
		defer r.PauseBackupUploads()()
		p := r.part(0)
		for range 3 {
			p.write(2)
			pass(15 * time.Second)
		}
		if err := p.uploadForBackup(2); err == nil || !strings.Contains(err.Error(), "already compacted") {
			t.Errorf("the cut lacks a live key, and its error is %v", err)
		}
	})
}

func TestFullDiskUnblocksCompactionDespiteFailingBackup(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, append(eager(), backedUp)...)
		p, table, random := r.part(0), map[string]string{}, rand.New(rand.NewPCG(3, 4))
		p.update(table, random, 30)
		pass(0)
		r.store.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable})
		for range 10 {
			p.update(table, random, 100)
			pass(15 * time.Second)
		}
		size := p.log().Size()
		if !p.pointer().Exists() || size < 500_000 {
			t.Fatalf("compaction has left %d bytes, and the pointer is %+v", size, p.pointer())
		}
		r.fillDisk(size)
		pass(2 * time.Minute)
		if p.pointer().Exists() || p.log().Size() > size/3 {
			t.Fatalf("the full disk still has %d bytes, and the pointer is %+v", p.log().Size(), p.pointer())
		}
		r.store.SetFaultFunc(nil)
		pass(2 * time.Minute)
		if !maps.Equal(p.table(), table) {
			t.Error("the new archive has another table")
		}
	})
}

func TestFormerlyCompactedLogIsTieredWithItsGaps(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, eager()...)
		p, table, random := r.part(0), map[string]string{}, rand.New(rand.NewPCG(5, 6))
		for range 5 {
			p.update(table, random, 40)
			pass(30 * time.Second)
		}
		size := p.log().Size()
		r.alter("cleanup.policy=delete", tiered, keepsNone)
		pass(2 * interval)
		if s := p.state(); !maps.Equal(p.table(), table) || s.LocalStart != 200 || s.ArchivedBytes != size || size > 70_000 {
			t.Errorf("the log had %d bytes, and the status is %+v", size, s)
		}
	})
}

func TestFullDiskIsFreedByUploads(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, keepsNone, "file.delete.delay.ms=0")
		r.store.SetFault(objstoretest.Fault{Err: objstoretest.ErrUnavailable})
		p := r.part(0)
		p.write(500)
		r.fillDisk(p.log().Size())
		pass(time.Minute)
		if p.log().CheckWritable() == nil || p.log().LocalStart() != 0 {
			t.Fatalf("the disk is not full: %+v", p.state())
		}
		r.store.SetFaultFunc(nil)
		pass(2 * time.Minute)
		p.checkArchived()
		p.write(1)
	})
}
