package storage

// SliceEnd returns an offset that no record in s reaches, for a slice that was read from offset from and below before. It
// is as exact as the sparse offset index, and never above before.
func (l *Log) SliceEnd(s Slice, from, before int64) int64 {
	segs := *l.segments.Load()
	for i := segmentOf(segs, from); i < len(segs); i++ {
		if segs[i].file != s.file {
			continue
		}
		if i+1 < len(segs) {
			before = min(before, segs[i+1].base)
		}
		return segs[i].offsetBehind(s.pos+int64(s.n), from, before)
	}
	return before
}

// offsetBehind returns an offset in [from, before] that no batch in front of pos reaches.
func (s *segment) offsetBehind(pos, from, before int64) int64 {
	size := s.size.Load()
	if pos >= size {
		return before
	}
	end := before
	for from < end {
		mid := from + (end-from)/2
		e, indexed, err := s.lookup(mid - s.base)
		switch {
		case err != nil:
			return before
		case indexed && int64(e.pos) >= pos:
			end = mid
		default:
			from = mid + 1
		}
	}
	if end == before {
		return before
	}
	// The index has no checksum, and an end that is too low would show aborted records: the log has the last word.
	if b, ok, err := s.find(end, size); err == nil && ok && b.pos >= pos {
		return min(b.base, before)
	}
	return before
}
