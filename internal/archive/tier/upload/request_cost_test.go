package upload

import (
	"testing"
	"time"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/internal/archive/objstore"
	"github.com/karstlog/karst/protocol/batch"
)

func TestSmallUploadsRespectMinInterval(t *testing.T) {
	const pause, rounds = time.Minute, 5
	for name, c := range map[string]struct {
		settings []string
		trims    bool
	}{
		"records that local retention asks for": {settings: []string{tiered, keepsNone}},
		"a segment for each record":             {settings: []string{tiered, "segment.ms=1"}},
		"a compacted log that rolls":            {settings: append(eager(), backedUp)},
		"records that expire at once":           {settings: []string{tiered, "retention.ms=1"}},
		"a start that keeps rising":             {settings: []string{backedUp}, trims: true},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, r *fixture) {
				r.restart(func() { r.minInterval = pause })
				r.create(1, c.settings...)
				p := r.part(0)
				for range rounds * pause / (2 * time.Second) {
					offset := p.append(batch.BuilderOptions{}, "k", []byte("v"))
					if c.trims {
						_, err := p.DeleteRecords(offset)
						r.must(err)
					}
					time.Sleep(2 * time.Second)
				}
				// An upload has at most four small data objects and a catalog.
				if puts := r.store.RequestCount(objstore.OpPut); puts > (rounds+1)*5 {
					t.Errorf("%d PUTs in %d pauses", puts, rounds)
				}
				pass(3 * pause)
				if s := p.state(); s.LagBytes != 0 || s.Error != "" {
					t.Errorf("the uploads have not caught up: %+v", s)
				}
			})
		})
	}
}

func TestFullDataObjectsUploadImmediatelyAndSpanSmallSegments(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.restart(func() { r.minInterval = time.Minute })
		r.create(1, tiered, "segment.ms=1")
		p := r.part(0)
		for round := range 2 {
			for range 64 {
				p.write(1)
				time.Sleep(2 * time.Millisecond)
			}
			pass(0)
			if c := p.catalog(); c.End < int64(64*round+63) || len(c.DataObjects) > 5*(round+1) {
				t.Fatalf("round %d has left %d pieces up to offset %d", round, len(c.DataObjects), c.End)
			}
		}
		pass(2 * time.Minute)
		p.checkArchived()
	})
}

func TestBackupUploadFinishesWhileLogStartKeepsRising(t *testing.T) {
	withFixture(t, func(t *testing.T, r *fixture) {
		r.create(1, backedUp)
		defer r.PauseBackupUploads()()
		p := r.part(0)
		p.write(10)
		r.intercept(func(propose func() error) error {
			_, err := p.DeleteRecords(min(10, p.log().Start()+1))
			r.must(err)
			return propose()
		})
		r.must(r.UploadToOffsets(t.Context(), []archive.UploadTarget{{PartitionID: p.id, Epoch: p.epoch(), End: 10}})[0])
		if puts := r.store.RequestCount(objstore.OpPut); puts != 2 {
			t.Errorf("the cut took %d PUTs", puts)
		}
	})
}
