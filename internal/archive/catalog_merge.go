package archive

import "slices"

// MergeCount is how many small data objects are merged into one. Without merging, frequent backups
// of a low-traffic partition would fill its catalog with tiny objects, and a reader would need a
// request for each.
const MergeCount = 16

// FindMergeable finds MergeCount consecutive small data objects that should be uploaded again as
// one, and returns the index of the first.
//
// The merged object is read from the disk and not from the store, so the objects must lie within
// one of the given segments, which must be local and uncompacted. An object is small if it has less
// than dataObjectBytes/MergeCount. All the objects must have been merged equally often. Otherwise
// one growing object would be uploaded again with every few new ones; this way a record is uploaded
// only a logarithmic number of times.
func (c *Catalog) FindMergeable(segments []SegmentSpan, dataObjectBytes int64) (first int, ok bool) {
	for _, s := range segments {
		first = c.Find(s.Start)
		for i := first; i < len(c.DataObjects) && c.DataObjects[i].End <= s.End; i++ {
			switch p := c.DataObjects[i]; {
			case p.Start < s.Start || p.Bytes >= dataObjectBytes/MergeCount:
				first = i + 1
			case p.Merges != c.DataObjects[first].Merges:
				first = i
			case i+1-first == MergeCount:
				return first, true
			}
		}
	}
	return 0, false
}

// Merge replaces MergeCount data objects, starting at index first, with merged. It changes nothing
// and returns false unless merged has exactly their offsets and their total size, and its aborted
// transactions reach back as far as theirs; see DataObjectBuilder.Replay.
func (c *Catalog) Merge(first int, merged DataObject) bool {
	parts := c.DataObjects[first : first+MergeCount]
	bytes, last := int64(0), parts[MergeCount-1]
	for _, p := range parts {
		bytes += p.Bytes
		if p.AbortedFrom >= 0 && (merged.AbortedFrom < 0 || merged.AbortedFrom > p.AbortedFrom) {
			return false
		}
	}
	if merged.Start != parts[0].Start || merged.End != last.End || merged.Bytes != bytes {
		return false
	}
	merged.Merges, merged.UploadedMillis = last.Merges+1, last.UploadedMillis
	c.DataObjects = slices.Replace(c.DataObjects, first, first+MergeCount, merged)
	return true
}
