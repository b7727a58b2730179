package archive

import (
	"slices"

	"github.com/karstlog/karst/storage/files"
)

// Next returns the catalog that replaces c after an upload. c is the zero Catalog if the
// partition's archive starts over. The result covers the offsets [start, end): it has the pieces of
// c and the uploaded ones, without those below start. epochs is the log's leader epoch history.
// Producers and StableOffset are copied from c, so the caller must replace them if the end has moved.
func (c *Catalog) Next(start, end int64, uploaded []DataObject, epochs []files.EpochStart) *Catalog {
	next := &Catalog{Start: start, End: end, Producers: c.Producers, StableOffset: c.StableOffset}
	next.DataObjects = slices.Concat(c.DataObjects, uploaded)
	next.DataObjects = next.DataObjects[next.Find(start):]

	// The older leader epochs are taken from the previous catalog, because a log that has lost its
	// epoch file knows only the epochs of its local batches.
	all := slices.Clone(c.Epochs)
	for _, e := range epochs {
		if n := len(all); e.Start < end && (n == 0 || e.Epoch > all[n-1].Epoch) {
			if n > 0 {
				e.Start = max(e.Start, c.End)
			}
			all = append(all, e)
		}
	}
	for len(all) > 1 && all[1].Start <= min(start, end-1) {
		all = all[1:]
	}
	next.Epochs = all
	return next
}
