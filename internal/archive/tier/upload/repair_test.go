package upload

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/batch"
)

// lose deletes data objects, and returns the request to repair them.
func (p *part) lose(dataObjects ...archive.DataObject) archive.RepairRequest {
	m := archive.RepairRequest{Catalog: archive.ObjectKey{Kind: archive.KindCatalog, Partition: p.id, Name: p.pointer().Catalog}}
	for _, obj := range dataObjects {
		p.store.SetRawObject(archive.DataObjectKey(p.id, obj.Name), nil)
		m.DataObjects = append(m.DataObjects, obj.Name)
	}
	return m
}

func (p *part) repair(m archive.RepairRequest, replace bool) []metadata.ObjectName {
	p.t.Helper()
	m.Replace = replace
	repaired, err := p.ReuploadLostObjects(p.t.Context(), m)
	p.must(err)
	return repaired
}

func TestLostDataObjectIsReuploadedByteForByte(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp, "segment.ms=1")
		p := r.part(0)
		for range 40 {
			p.write(1)
			time.Sleep(2 * time.Millisecond)
		}
		pass(2 * time.Minute)
		dataObjects, before := p.catalog().DataObjects, p.pointer()
		key := archive.DataObjectKey(p.id, dataObjects[1].Name)
		object, m := r.store.RawObject(key), p.lose(dataObjects...)
		if repaired := p.repair(m, false); !slices.Equal(repaired, m.DataObjects) || !bytes.Equal(r.store.RawObject(key), object) {
			t.Errorf("mended %v of %v, or with other bytes", repaired, m.DataObjects)
		}
		p.checkArchived()
		if p.pointer() != before {
			t.Errorf("the pointer has become %+v", p.pointer())
		}
	})
}

func TestDifferentRecordsAtSameOffsetsAreNotUsedForRepair(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp)
		defer r.PauseBackupUploads()()
		p := r.part(0)
		p.write(2)
		r.must(p.uploadForBackup(2))
		m := p.lose(p.catalog().DataObjects...)
		r.alter("karst.backup=false")
		r.elect()
		r.must(p.log().TruncateTo(int32(p.epoch()), 0))
		p.write(2)
		if repaired := p.repair(m, false); len(repaired) > 0 {
			t.Errorf("records of another leader epoch were stored as %v", repaired)
		}
	})
}

func TestCompactedLogIsReuploadedInFullToReplaceLostObject(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		p := newTable(r)
		p.erase("SECRET")
		p.append(batch.BuilderOptions{}, "0", []byte("new"))
		pass(2 * time.Minute)
		m := p.lose(p.catalog().DataObjects[0])
		if repaired := p.repair(m, false); len(repaired) > 0 {
			t.Errorf("a compacted log gave the pieces %v", repaired)
		}
		p.repair(m, true)
		if table := p.table(); len(table) != 30 || table["0"] != "new" || p.stores("SECRET") {
			t.Errorf("the archive has %d keys, or old values", len(table))
		}
	})
}

func TestPlaceholderIsReplacedWhereLocalLogHasRecords(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, tiered, keepsNone)
		p := r.part(0)
		p.write(4)
		pass(time.Minute)
		r.alter("local.retention.ms=-2")
		p.written = nil
		p.write(4)
		pass(2 * time.Minute)
		c, name := p.catalog(), p.pointer().Catalog
		placeholder := archive.LostDataPlaceholder(metadata.ObjectName{Random: 1}, archive.OffsetRange{End: 8}, c.DataObjects[1].MaxMillis, -1)
		c.DataObjects = []archive.DataObject{placeholder}
		object, _, err := c.Encode(p.id, name)
		r.must(err)
		r.store.SetRawObject(archive.CatalogKey(p.id, name), object)
		p.repair(p.lose(c.DataObjects...), true)
		c = p.catalog()
		if len(c.DataObjects) != 2 || !c.DataObjects[0].IsPlaceholder() || c.DataObjects[0].End != 4 {
			t.Fatalf("the pieces are %+v", c.DataObjects)
		}
		got, err := p.stored().ReadDataObject(t.Context(), c.DataObjects[1])
		puts := r.store.RequestCount(objstore.OpPut)
		p.repair(p.lose(c.DataObjects[0]), true)
		if err != nil || !bytes.Equal(got, p.written) || r.store.RequestCount(objstore.OpPut) != puts {
			t.Errorf("the new piece has other records, or a hopeless mending cost PUTs: %v", err)
		}
	})
}
