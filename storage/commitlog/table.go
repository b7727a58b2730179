package commitlog

import (
	"context"
	"errors"
	"io"

	"github.com/karstlog/karst/internal/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// Table is a compacted log seen as a key-value table: the last value of each key, as a consumer at
// read_committed would get it. It serves to compare replicas. They compact at different times, so
// their bytes differ and a Sum of their batches cannot be compared, but their tables must be equal.
//
// A Table is a snapshot of one moment. It holds its segments' files open, so compaction and
// retention go on while it is read. Its checksum does not depend on the order of the keys. If the
// keys do not fit into memory, the caller divides them by their hash (TablePart) and sums one
// part.
type Table struct {
	Progress
	Start int64
	// Compacted is the lowest offset at which a range to be summed may end. Compaction may have
	// dropped a record in favour of any later record below that offset.
	Compacted int64

	segs    []*segment
	held    []vfs.File // the open files of the first segments of segs
	aborted []files.TxnEntry
}

// Progress is how far a log's records are committed and decided. The fields are read in this order:
// Stable, HighWatermark, Undecided.
type Progress struct {
	Stable, HighWatermark int64
	Undecided             int64 // the first offset of the oldest undecided transaction; -1 for none
}

// ProgressOf returns a log's current progress.
func ProgressOf(l *Log) Progress {
	stable := l.StableOffset()
	hw := l.HighWatermark()
	return Progress{Stable: stable, HighWatermark: hw, Undecided: l.txns.Load().FirstUndecided()}
}

// maxTableFiles limits the files that a Table holds open. Sum fails if a segment beyond those is
// replaced meanwhile.
const maxTableFiles = 256

// OpenTable takes a snapshot of a log as a Table. The caller closes it.
//
// Errors: ErrReplaced if a segment was replaced at that moment, and those of Read.
func OpenTable(l *Log) (*Table, error) {
	if err := l.Load(); err != nil {
		return nil, err
	}
	t := &Table{Progress: ProgressOf(l)}
	t.segs = l.segments.all()
	t.Start, t.Compacted = l.LocalStart(), l.removals.Compacted()
	var err error
	if t.aborted, err = l.reader.abortedAmong(t.segs, t.Stable); err != nil {
		return nil, err
	}
	for _, s := range t.segs[:min(len(t.segs), maxTableFiles)] {
		if s.file.cache.nearLimit() {
			break
		}
		f, err := s.file.acquire()
		if err != nil {
			t.Close()
			return nil, asErrReplaced(err)
		}
		t.held = append(t.held, f)
	}
	return t, nil
}

// Close releases the files.
func (t *Table) Close() {
	for i := range t.held {
		t.segs[i].file.release()
	}
	t.held = nil
}

// TablePart selects the records with offsets in [From, To) whose key's hash, modulo Parts, equals
// Part.
type TablePart struct {
	From, To    int64
	Part, Parts uint32
}

// Parts reads the log once, and returns into how many parts its keys must be divided for each to
// fit into maxBytes with room to spare. It takes every record for a key. Errors are as in Sum.
func (t *Table) Parts(maxBytes int64, throttle func(bytes int64) error) (uint32, error) {
	var records int64
	for i := segmentOf(t.segs, t.Start); i < len(t.segs); i++ {
		err := t.batches(i, t.Stable, func(b batch.Batch) error {
			records += int64(b.RecordCount())
			return throttle(int64(len(b)))
		})
		if err != nil {
			return 0, err
		}
	}
	return uint32(1 + records/max(1, maxBytes/keySlotBytes*3/4)), nil
}

// TableSum is a checksum of a table's keys, and of each key's last offset and value. It leaves out
// keys whose last record is a tombstone.
type TableSum struct {
	Hash uint64
	Keys int64
	// TooLarge says that the part's keys do not fit into the memory that was given. Nothing else is set.
	TooLarge bool
}

// Sum reads the log once and returns the checksum of part p, using at most maxBytes of memory for
// keys. p must lie between Start and Stable, and must not end below Compacted. throttle is called
// with the size of each batch.
//
// Errors: ErrReplaced, *files.CorruptError, I/O errors and those of ctx and throttle.
func (t *Table) Sum(ctx context.Context, p TablePart, maxBytes int64, throttle func(bytes int64) error,
) (TableSum, error) {
	const minRecordBytes = 7
	// A part may have more than its share of the keys, so the map is sized as for all of them.
	keys := newKeyMap(min(p.To-p.From, totalSize(t.segs)/minRecordBytes), maxBytes, 0)
	txns := newTxnTracker(t.aborted)
	for i := segmentOf(t.segs, p.From); i < len(t.segs) && t.segs[i].base < p.To; i++ {
		err := t.batches(i, p.To, func(b batch.Batch) error {
			if err := errors.Join(ctx.Err(), throttle(int64(len(b)))); err != nil {
				return err
			}
			if aborted, _, _ := txns.read(b); aborted || b.Control() {
				return nil
			}
			return addToTable(keys, b, p)
		})
		if errors.Is(err, errMapFull) {
			return TableSum{TooLarge: true}, nil
		}
		if err != nil {
			return TableSum{}, err
		}
	}
	var sum TableSum
	for _, s := range keys.slots {
		if value := s.next - 1; value > deletedKey {
			sum.Hash += (s.hash[0] | 1) * uint64(value)
			sum.Keys++
		}
	}
	return sum, nil
}

// batches visits the verified batches of segment i that begin below end.
func (t *Table) batches(i int, end int64, visit func(batch.Batch) error) (err error) {
	s := t.segs[i]
	var f vfs.File
	if i < len(t.held) {
		f = t.held[i]
	} else {
		if f, err = s.file.acquire(); err != nil {
			return asErrReplaced(err)
		}
		defer s.file.release()
	}
	sc := newScan(s.dir.queue.Upkeep(f), s.path, 0, s.size.Load(), s.base, recoverChunk)
	defer sc.close()
	for {
		b, err := sc.verifiedBatch()
		if err == io.EOF || err == nil && b.BaseOffset() >= end {
			return nil
		}
		if err == nil {
			err = visit(b)
		}
		if err != nil {
			return err
		}
		sc.skip(b)
	}
}

// deletedKey is the value of a tombstone in a Table's key map. For any other record, the map has a
// positive checksum of the record's offset and value.
const deletedKey = 0

func addToTable(keys *keyMap, b batch.Batch, p TablePart) error {
	r := batch.NewReader(maxUnpacked)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return err
	}
	for r.NextWithin(batch.WholeRecordBytes) {
		rec := r.Record()
		if rec.Key == nil || rec.Offset < p.From || rec.Offset >= p.To {
			continue
		}
		h := hashKey(rec.Key)
		if h[1]%uint64(p.Parts) != uint64(p.Part) {
			continue
		}
		value := int64(deletedKey)
		if rec.Value != nil {
			value = 1 + (rec.Offset^int64(r.ValueSum())<<29)&(1<<61-1)
		}
		if !keys.putHash(h, value) {
			return errMapFull
		}
	}
	return r.Err()
}
