package archive

import "slices"

// DataObjectsPerMerge is how many small data objects are merged into one. Without merging, frequent
// backups of a low-traffic partition would fill its catalog with tiny objects, and a reader would
// need a request for each.
const DataObjectsPerMerge = 16

// FindMergeableObjects finds DataObjectsPerMerge consecutive small data objects that should be
// uploaded again as one, and returns the index of the first.
//
// The merged object is read from the disk and not from the store, so the objects must lie within
// one of the given segments, which must be local and uncompacted. An object is small if it has less
// than dataObjectBytes/DataObjectsPerMerge. All the objects must have been merged equally often.
// Otherwise one growing object would be uploaded again with every few new ones; this way a record
// is uploaded only a logarithmic number of times.
func (c *Catalog) FindMergeableObjects(segments []SegmentSpan, dataObjectBytes int64) (first int, ok bool) {
	for _, s := range segments {
		first = c.FindByOffset(s.Start)
		for i := first; i < len(c.DataObjects) && c.DataObjects[i].End <= s.End; i++ {
			switch p := c.DataObjects[i]; {
			case p.Start < s.Start || p.Bytes >= dataObjectBytes/DataObjectsPerMerge:
				first = i + 1
			case p.Merges != c.DataObjects[first].Merges:
				first = i
			case i+1-first == DataObjectsPerMerge:
				return first, true
			}
		}
	}
	return 0, false
}

// ReplaceWithMerged replaces DataObjectsPerMerge data objects, starting at index first, with
// merged. It changes nothing and returns false unless merged has exactly their offsets and their
// total size, and its aborted transactions reach back as far as theirs; see
// DataObjectBuilder.ApplyToProducerState.
func (c *Catalog) ReplaceWithMerged(first int, merged DataObject) bool {
	parts := c.DataObjects[first : first+DataObjectsPerMerge]
	bytes, last := int64(0), parts[DataObjectsPerMerge-1]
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
	c.DataObjects = slices.Replace(c.DataObjects, first, first+DataObjectsPerMerge, merged)
	return true
}
