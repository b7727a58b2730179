package upload

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/karstlog/karst/archive"
	"github.com/karstlog/karst/archive/objects"
	"github.com/karstlog/karst/cluster/metadata"
	"github.com/karstlog/karst/protocol/batch"
)

// lose deletes pieces, and returns the request to mend them.
func (p *part) lose(pieces ...archive.Piece) archive.Mending {
	m := archive.Mending{Catalog: archive.Key{Kind: archive.KindCatalog, Partition: p.id, Name: p.pointer().Catalog}}
	for _, piece := range pieces {
		p.store.SetRaw(archive.PieceKey(p.id, piece.Name), nil)
		m.Pieces = append(m.Pieces, piece.Name)
	}
	return m
}

func (p *part) mend(m archive.Mending, replace bool) []metadata.ObjectName {
	p.t.Helper()
	m.Replace = replace
	mended, err := p.Mend(p.t.Context(), m)
	p.must(err)
	return mended
}

func TestLostPieceIsStoredAgainByteForByte(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.create(1, backedUp, "segment.ms=1")
		p := r.part(0)
		for range 40 {
			p.write(1)
			time.Sleep(2 * time.Millisecond)
		}
		pass(2 * time.Minute)
		pieces, before := p.catalog().Pieces, p.pointer()
		key := archive.PieceKey(p.id, pieces[1].Name)
		object, m := r.store.Raw(key), p.lose(pieces...)
		if mended := p.mend(m, false); !slices.Equal(mended, m.Pieces) || !bytes.Equal(r.store.Raw(key), object) {
			t.Errorf("mended %v of %v, or with other bytes", mended, m.Pieces)
		}
		p.checkArchived()
		if p.pointer() != before {
			t.Errorf("the pointer has become %+v", p.pointer())
		}
	})
}

func TestOtherRecordsAtTheSameOffsetsMendNothing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.create(1, backedUp)
		defer r.Pause()()
		p := r.part(0)
		p.write(2)
		r.must(p.cut(2))
		m := p.lose(p.catalog().Pieces...)
		r.alter("karst.backup=false")
		r.elect()
		r.must(p.log().TruncateTo(int32(p.epoch()), 0))
		p.write(2)
		if mended := p.mend(m, false); len(mended) > 0 {
			t.Errorf("records of another leader epoch were stored as %v", mended)
		}
	})
}

func TestCompactedLogReplacesALostPieceAsAWhole(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := newTable(r)
		p.erase("SECRET")
		p.append(batch.BuilderOptions{}, "0", []byte("new"))
		pass(2 * time.Minute)
		m := p.lose(p.catalog().Pieces[0])
		if mended := p.mend(m, false); len(mended) > 0 {
			t.Errorf("a compacted log gave the pieces %v", mended)
		}
		p.mend(m, true)
		if table := p.table(); len(table) != 30 || table["0"] != "new" || p.stores("SECRET") {
			t.Errorf("the archive has %d keys, or old values", len(table))
		}
	})
}

func TestStandInIsReplacedAsFarAsTheDiskReaches(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.create(1, tiered, keepsNone)
		p := r.part(0)
		p.write(4)
		pass(time.Minute)
		r.alter("local.retention.ms=-2")
		p.written = nil
		p.write(4)
		pass(2 * time.Minute)
		c, name := p.catalog(), p.pointer().Catalog
		standIn := archive.StandIn(metadata.ObjectName{Random: 1}, archive.Range{End: 8}, c.Pieces[1].MaxMillis, -1)
		c.Pieces = []archive.Piece{standIn}
		object, _, err := c.Encode(p.id, name)
		r.must(err)
		r.store.SetRaw(archive.CatalogKey(p.id, name), object)
		p.mend(p.lose(c.Pieces...), true)
		c = p.catalog()
		if len(c.Pieces) != 2 || !c.Pieces[0].StandsIn() || c.Pieces[0].End != 4 {
			t.Fatalf("the pieces are %+v", c.Pieces)
		}
		got, err := p.stored().Whole(t.Context(), c.Pieces[1])
		puts := r.store.Requests(objects.Put)
		p.mend(p.lose(c.Pieces[0]), true)
		if err != nil || !bytes.Equal(got, p.written) || r.store.Requests(objects.Put) != puts {
			t.Errorf("the new piece has other records, or a hopeless mending cost PUTs: %v", err)
		}
	})
}
