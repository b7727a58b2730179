package commitlog

import (
	"bytes"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// A segment's transaction index lists the transactions whose abort marker it holds, so that a fetch
// at read_committed can name them without reading the log. Unlike the other indexes it decides what
// consumers see: a missing entry would make aborted records look committed. So an entry is written
// before its marker, and the file is synced together with the log.
//
// Kafka's format has no checksum. Recovery therefore rebuilds the entries above the recovery point.
// An older file is verified against the batches when it is first read, and rebuilt from them if it
// disagrees.

// abortedIn returns the entries of a segment's transaction index.
func (r *reader) abortedIn(segs []*segment, i int) ([]files.TxnIndexEntry, error) {
	s := segs[i]
	if c := s.swapAborted.Load(); c != nil {
		return *c, nil
	}
	if x := s.mem.Load(); x != nil && i == len(segs)-1 {
		return x.aborted.view(), nil
	}
	entries, whole, err := s.readAborted()
	if whole && err == nil && !s.abortedVerified.Load() {
		// Transaction index entries that this process wrote itself need no slow check against the log.
		if txnIndexChecksum(0, entries...) != s.abortedSum.Load() {
			whole, err = txnIndexMatchesLog(entries, segs[:i+1])
		}
		s.abortedVerified.Store(whole)
	}
	if s.file.retired() { // the file may belong to the segment's replacement
		return nil, errRetired
	}
	if err != nil || whole {
		return entries, err
	}
	r.o.Logger.Warn("rebuilding a corrupt transaction index", "file", s.stem+files.SuffixTxnIndex)
	return r.rebuildTxnIndex(segs, i)
}

// txnIndexChecksum extends the checksum of a transaction index by entries.
func txnIndexChecksum(sum uint32, entries ...files.TxnIndexEntry) uint32 {
	return crc32.Update(sum, castagnoli, files.EncodeTxnIndex(nil, entries))
}

// readAborted reads the transaction index of a closed segment that has one.
func (s *segment) readAborted() (entries []files.TxnIndexEntry, whole bool, err error) {
	p, err := files.ReadIfExists(s.dir.fs, s.stem+files.SuffixTxnIndex)
	if err != nil {
		return nil, false, err
	}
	entries, whole = files.DecodeTxnIndex(p)
	return entries, whole && len(entries) > 0, nil
}

// txnIndexMatchesLog verifies the entries of a transaction index against the log, because the file
// has no checksum. It skips batches that retention or compaction has removed. A marker that
// compaction has emptied must have no entry: for readers, that transaction would never end.
func txnIndexMatchesLog(entries []files.TxnIndexEntry, segs []*segment) (bool, error) {
	for _, e := range entries {
		b, ok, err := findAt(segs, e.Last)
		if err != nil {
			return false, err
		}
		if !ok || b.base <= e.Last && (b.base != e.Last || b.producerID != e.ProducerID || !b.control || b.emptied) {
			return false, nil
		}
		if e.First < segs[0].base {
			continue
		}
		if b, ok, err = findAt(segs, e.First); err != nil {
			return false, err
		}
		if !ok || b.base <= e.First && (b.base != e.First || b.producerID != e.ProducerID || b.control) {
			return false, nil
		}
	}
	return true, nil
}

// rebuildTxnIndex rebuilds the transaction index of a closed segment from the log.
func (r *reader) rebuildTxnIndex(segs []*segment, i int) ([]files.TxnIndexEntry, error) {
	s := segs[i]
	names, err := r.dir().names()
	if err != nil {
		return nil, err
	}
	var entries []files.TxnIndexEntry
	snapshots := snapshotsIn(names)
	_, _, err = r.dir().replayProducers(segs[:i+1], snapshots, s.base, noLimit, laterState{}, func(at int, e files.TxnIndexEntry) {
		if at == i {
			entries = append(entries, e)
		}
	})
	if err != nil {
		return nil, err
	}
	return entries, s.storeTxnIndex(entries)
}

// storeTxnIndex makes the transaction index hold exactly these entries. An unchanged file is marked
// for the next sync, because its writer may not have synced it.
func (s *segment) storeTxnIndex(entries []files.TxnIndexEntry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file.retired() { // the file may belong to the segment's replacement
		return errRetired
	}
	p := files.EncodeTxnIndex(nil, entries)
	old, err := files.ReadIfExists(s.dir.fs, s.stem+files.SuffixTxnIndex)
	switch {
	case err != nil || old == nil && len(p) == 0:
	case len(p) == 0:
		err = errors.Join(s.dir.fs.Remove(s.stem+files.SuffixTxnIndex), s.dir.fs.SyncDir(s.dir.path))
	case bytes.Equal(old, p):
		s.abortedDirty.Store(true)
	default:
		err = vfs.WriteAtomic(s.dir.fs, s.stem+files.SuffixTxnIndex, p)
	}
	s.hasAborted.Store(len(entries) > 0)
	return err
}

// txnRebuildStart returns the offset from which the transaction indexes are rebuilt: where recovery
// started to scan, or the base offset of that segment if its index is corrupt.
func (r *recovery) txnRebuildStart() (int64, error) {
	from := min(r.scannedFrom, r.tail.next)
	for i := segmentOf(r.segs, from); i < len(r.segs); i++ {
		s := r.segs[i]
		if !s.hasAborted.Load() {
			continue
		}
		entries, whole, err := s.readAborted()
		// The abort marker of the last index entry was never written, or the entry is wrong.
		if n := len(entries); n > 0 && entries[n-1].Last >= r.tail.next {
			whole = false
		}
		if n := slices.IndexFunc(entries, func(e files.TxnIndexEntry) bool { return e.Last >= from }); n >= 0 {
			entries = entries[:n]
		}
		if err == nil && whole {
			whole, err = txnIndexMatchesLog(entries, r.segs)
		}
		if err != nil {
			return 0, err
		}
		if !whole {
			from = min(from, s.base)
		}
	}
	return from, nil
}

// rebuildTxnIndexes replaces the entries of the transaction indexes at or above offset from.
// derived has the new entries, which were derived from the log, by the index of their segment.
func (r *recovery) rebuildTxnIndexes(from int64, derived map[int][]files.TxnIndexEntry) error {
	for i := segmentOf(r.segs, from); i < len(r.segs); i++ {
		s := r.segs[i]
		var entries []files.TxnIndexEntry
		if s.hasAborted.Load() {
			stored, _, err := s.readAborted()
			if err != nil {
				return err
			}
			entries = slices.DeleteFunc(stored, func(e files.TxnIndexEntry) bool { return e.Last >= from || e.Last < s.base })
		}
		entries = append(entries, derived[i]...)
		if s.hasAborted.Load() || len(entries) > 0 {
			if err := s.storeTxnIndex(entries); err != nil {
				return err
			}
		}
		if x := s.mem.Load(); x != nil {
			x.aborted.set(entries)
		}
	}
	return nil
}
