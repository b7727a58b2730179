package storereader

import (
	"context"
	"math"
	"slices"

	"github.com/karstlog/karst/internal/archive"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// rebuildState computes the leader epochs and the producer state of c. It starts from an earlier
// catalog that the data objects continue, if there is one, and replays the batches after that. A
// data object that turns out to be corrupt is treated as missing.
func (s *rebuilder) rebuildState(ctx context.Context, c *archive.Catalog, dataObjects []archive.DataObject) error {
	all := &archive.Catalog{DataObjects: dataObjects}
	r := replay{producers: producer.NewState(math.MaxInt), end: c.Start}
	for _, base := range s.bases {
		if ps, _, ok := producer.DecodeSnapshot(base.Producers, math.MaxInt); ok && s.isPrefix(base, all) {
			ps.BackfillLeaderEpoch(func() int32 { return files.EpochAt(base.Epochs, base.End-1) })
			r = replay{producers: ps, epochs: base.Epochs, end: base.End}
			break
		}
	}
	s.undecided = map[int64]int64{r.end: r.firstUndecided()}
	for _, p := range dataObjects[all.FindByOffset(r.end):] {
		if !s.exists(p) {
			continue
		}
		if err := s.at.OpenDataObject(p, r.end).Each(ctx, p.End, r.apply); IsMissingOrCorrupt(err) {
			delete(s.sizes, p.Name)
		} else if err != nil {
			return err
		}
		s.undecided[p.End] = r.firstUndecided()
	}
	last := int32(s.Pointer.LastEpoch)
	r.epochs = slices.DeleteFunc(r.epochs, func(e files.EpochStart) bool { return e.Epoch > last })
	r.noteEpoch(last, min(r.end, c.End-1))
	c.Epochs = r.epochs
	c.SetProducerState(r.producers)
	return nil
}

// isPrefix reports whether c continues base: it has the first data object of base, and the last one
// either unchanged or as part of a merged object.
func (s *rebuilder) isPrefix(base, c *archive.Catalog) bool {
	own := base.DataObjects[base.FindByOffset(s.Pointer.Start):]
	if len(own) == 0 || base.End > s.Pointer.End || !lists(c.DataObjects, own[0]) {
		return false
	}
	last := own[len(own)-1]
	i := c.FindByOffset(last.Start)
	return lists(c.DataObjects, last) || i < len(c.DataObjects) && c.DataObjects[i].Start < last.Start
}

// replay is the state of a log after the batches below end.
type replay struct {
	producers *producer.State
	epochs    []files.EpochStart
	end       int64
}

func (r *replay) apply(b batch.Batch) error {
	r.noteEpoch(b.LeaderEpoch(), b.BaseOffset())
	r.producers.Replay(b, 0)
	r.end = b.NextOffset()
	return nil
}

func (r *replay) firstUndecided() int64 {
	r.producers.Txns.AdvanceHighWatermark(r.end)
	return r.producers.Txns.FirstUnstableOffset()
}

func (r *replay) noteEpoch(epoch int32, start int64) {
	if n := len(r.epochs); epoch >= 0 && (n == 0 || epoch > r.epochs[n-1].Epoch) {
		r.epochs = append(r.epochs, files.EpochStart{Epoch: epoch, Start: start})
	}
}
