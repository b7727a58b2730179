package archive

import "slices"

// MergeCount is how many small pieces become one. Frequent backups of a slow partition would
// otherwise fill its catalog with tiny pieces, and a reader would need a request for each.
const MergeCount = 16

// Mergeable returns the number of the first of MergeCount pieces that are to be uploaded again as
// one. They follow each other in one of the segments, which must be local and uncompacted. Each is
// under a MergeCount'th of pieceBytes. They were merged equally often, so a record is uploaded only
// a logarithmic number of times.
func (c *Catalog) Mergeable(segments []Span, pieceBytes int64) (first int, ok bool) {
	for _, s := range segments {
		first = c.Find(s.Start)
		for i := first; i < len(c.Pieces) && c.Pieces[i].End <= s.End; i++ {
			switch p := c.Pieces[i]; {
			case p.Start < s.Start || p.Bytes >= pieceBytes/MergeCount:
				first = i + 1
			case p.Merges != c.Pieces[first].Merges:
				first = i
			case i+1-first == MergeCount:
				return first, true
			}
		}
	}
	return 0, false
}

// Merge replaces the pieces that Mergeable has found. It changes nothing and returns false unless
// merged has exactly their offsets and bytes.
func (c *Catalog) Merge(first int, merged Piece) bool {
	parts := c.Pieces[first : first+MergeCount]
	bytes, last := int64(0), parts[MergeCount-1]
	for _, p := range parts {
		bytes += p.Bytes
	}
	if merged.Start != parts[0].Start || merged.End != last.End || merged.Bytes != bytes {
		return false
	}
	merged.Merges, merged.UploadedMillis = last.Merges+1, last.UploadedMillis
	c.Pieces = slices.Replace(c.Pieces, first, first+MergeCount, merged)
	return true
}
