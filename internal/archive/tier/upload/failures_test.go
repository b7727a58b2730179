package upload

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/internal/archive/objstore/objstoretest"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/inspect"
)

func TestLogThatIsEmptiedDuringAnUpload(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp)
		p := r.part(0)
		p.write(40) // one data object is due, and more may follow if they are full
		r.store.SetFault(objstoretest.Fault{Delay: 3 * interval}, objstore.OpPut)
		pass(0)
		_, err := p.DeleteRecords(-1)
		r.must(err)
		pass(time.Minute)
		p.written = nil
		p.write(16)
		pass(time.Minute)
		p.checkArchived()
	})
}

// A broker with a wrong encryption key must not upload: its objects would be unreadable once the
// key is corrected.
//
// A broker that cannot decrypt the newest catalog neither uploads nor deletes.
func TestBrokerWithAnotherKeyIsHalted(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		withKeys := func(digits ...string) *objstore.Client {
			var keys objstore.EncryptionKeys
			for _, digit := range digits {
				key, err := objstore.ParseEncryptionKeys(strings.Repeat(digit, 64))
				r.must(err)
				keys = append(keys, key...)
			}
			return objstore.New(r.store.Backend(), objstore.Options{Keys: keys})
		}
		r.create(1, tiered)
		p := r.part(0)
		p.write(16)
		pass(0)
		key := archive.CatalogKey(p.id, p.pointer().Catalog)
		catalog := r.store.RawObject(key)
		r.store.SetRawObject(key, nil)
		r.must(withKeys("1").Put(t.Context(), key, objstore.BytesBody(catalog)))
		for store, want := range map[*objstore.Client]error{
			withKeys("2"): objstore.ErrWrongEncryptionKey, withKeys(): objstore.ErrNoEncryptionKey, withKeys("2", "1"): nil,
		} {
			owner := &StoreOwnerChecker{Store: store, Image: r.image, Logger: r.o.Logger}
			if err := owner.await(t.Context()); !errors.Is(err, want) || !errors.Is(owner.HaltReason(), want) {
				t.Errorf("%v, want %v", err, want)
			}
		}
	})
}

// The first local segments are lost. They held the archive's end offset, and the start of the
// archive's last leader epoch.
func TestArchiveContinuesAfterRecordsLostInRepair(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, keepsNone, rolling)
		p := r.part(0)
		p.write(16)
		pass(interval)
		r.alter("local.retention.ms=-2")
		r.elect()
		p.write(16)
		pass(interval)
		r.alter("remote.log.copy.disable=true")
		kept := len(p.written)
		p.write(2)
		lost := len(p.written)
		pass(interval)
		r.elect()
		p.write(3)
		written, dir := append(p.written[:kept:kept], p.written[lost:]...), p.log().Dir()
		r.restart(func() {
			r.must(r.disk.Remove(files.SegmentPath(dir, 16, files.SuffixLog)))
			r.must(r.disk.Remove(files.SegmentPath(dir, 32, files.SuffixLog)))
			_, err := inspect.Repair(r.disk, dir, false)
			r.must(err)
		})
		p = r.part(0)
		p.written = written
		pass(interval)
		if p.pointer().End != 34 || p.log().Start() != 0 {
			t.Errorf("readers cannot get from the archive to the log: %+v", p.state())
		}
		r.alter("remote.log.copy.disable=false", keepsNone)
		pass(2 * interval)
		p.checkArchived()
		if p.log().LocalStart() != 37 {
			t.Errorf("local retention does not go on: %+v", p.state())
		}
	})
}

func TestBackupOfACompactedLogKeepsLostRecordsUntilTheLossIsDismissed(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, "karst.backup=true", "cleanup.policy=compact", rolling)
		p := r.part(0)
		for _, key := range "abcdef" {
			p.append(batch.BuilderOptions{}, string(key), make([]byte, 960))
		}
		pass(2 * interval)
		p.write(1)
		pass(2 * interval)
		whole, dir := p.pointer().Bytes, p.log().Dir()
		r.restart(func() {
			r.must(r.disk.Remove(files.SegmentPath(dir, 0, files.SuffixLog)))
			_, err := inspect.Repair(r.disk, dir, false)
			r.must(err)
		})
		p = r.part(0)
		pass(2 * interval)
		if got := p.pointer(); got.Start != 0 || got.Bytes != whole {
			t.Fatalf("the archive had %d bytes, and is %+v", whole, got)
		}
		r.must(r.dirs.DismissLosses([]string{r.dirs.LossReports()[0].ID}))
		pass(2 * interval)
		if got := p.pointer(); got.Bytes >= whole {
			t.Errorf("the archive is never replaced: %+v", p.state())
		}
	})
}
