package commitlog

import (
	"context"
	"errors"
	"io"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/files"
)

// KeyValueView presents a compacted log as a key-value table: the last value of each key, as a
// read_committed consumer would see it. It is used to compare replicas. They compact at different
// times, so their bytes differ and a RangeChecksum of their batches cannot be compared, but their
// views must be equal.
//
// A view is a point-in-time snapshot. It holds its segments' files open, so compaction and
// retention continue while it is read. Its checksum does not depend on the order of the keys. If
// the keys do not fit into memory, the caller divides them by hash (KeyValuePart) and computes the
// checksum of one part.
type KeyValueView struct {
	CommitState
	Start int64
	// CompactedBelow is the lowest offset at which a checksummed range may end. Compaction may have
	// dropped a record because any later record below that offset superseded it.
	CompactedBelow int64

	segs    []*segment
	held    []vfs.File // the open files of the first segments of segs
	aborted []files.TxnIndexEntry
}

// CommitState describes how far a log's records are committed and their transactions decided. The
// fields are read in this order: Stable, HighWatermark, FirstUnstable.
type CommitState struct {
	Stable, HighWatermark int64
	FirstUnstable         int64 // the first offset of the oldest undecided transaction; -1 for none
}

// CurrentCommitState returns the log's CommitState.
func (l *Log) CurrentCommitState() CommitState {
	stable := l.StableOffset()
	hw := l.HighWatermark()
	return CommitState{Stable: stable, HighWatermark: hw, FirstUnstable: l.txns.Load().FirstUnstableOffset()}
}

// maxViewFiles limits the files that a KeyValueView holds open. Checksum fails if a segment beyond
// those is replaced meanwhile.
const maxViewFiles = 256

// OpenKeyValueView takes a snapshot of a log as a KeyValueView. The caller closes it.
//
// Errors: ErrSegmentReplaced if a segment was replaced at that moment, and those of Read.
func (l *Log) OpenKeyValueView() (*KeyValueView, error) {
	if err := l.Load(); err != nil {
		return nil, err
	}
	t := &KeyValueView{CommitState: l.CurrentCommitState()}
	t.segs = l.segments.all()
	t.Start, t.CompactedBelow = l.LocalStart(), l.removals.CompactedBelow()
	var err error
	if t.aborted, err = l.reader.abortedAmong(t.segs, t.Stable); err != nil {
		return nil, err
	}
	for _, s := range t.segs[:min(len(t.segs), maxViewFiles)] {
		if s.file.cache.nearLimit() {
			break
		}
		f, err := s.file.acquire()
		if err != nil {
			t.Close()
			return nil, asErrSegmentReplaced(err)
		}
		t.held = append(t.held, f)
	}
	return t, nil
}

// Close releases the files.
func (t *KeyValueView) Close() {
	for i := range t.held {
		t.segs[i].file.release()
	}
	t.held = nil
}

// KeyValuePart selects the records with offsets in [From, To) whose key's hash, modulo Parts, equals
// Part.
type KeyValuePart struct {
	From, To    int64
	Part, Parts uint32
}

// CountParts reads the log once, and returns into how many parts its keys must be divided for each
// to fit comfortably into maxBytes. It assumes that every record has a distinct key. Errors are as
// in Checksum.
func (t *KeyValueView) CountParts(maxBytes int64, throttle func(bytes int64) error) (uint32, error) {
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

// KeyValueChecksum is a checksum of a view's keys, and of each key's last offset and value. It
// leaves out keys whose last record is a tombstone.
type KeyValueChecksum struct {
	Hash uint64
	Keys int64
	// TooLarge indicates that the part's keys do not fit into the given memory. No other field is
	// then set.
	TooLarge bool
}

// Checksum reads the log once and returns the checksum of part p, using at most maxBytes of memory
// for keys. p must lie between Start and Stable, and must not end below CompactedBelow. throttle is
// called with the size of each batch.
//
// Errors: ErrSegmentReplaced, *files.CorruptError, I/O errors and those of ctx and throttle.
func (t *KeyValueView) Checksum(ctx context.Context, p KeyValuePart, maxBytes int64, throttle func(bytes int64) error,
) (KeyValueChecksum, error) {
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
			return addToView(keys, b, p)
		})
		if errors.Is(err, errMapFull) {
			return KeyValueChecksum{TooLarge: true}, nil
		}
		if err != nil {
			return KeyValueChecksum{}, err
		}
	}
	var sum KeyValueChecksum
	for _, s := range keys.slots {
		if value := s.next - 1; value > deletedKey {
			sum.Hash += (s.hash[0] | 1) * uint64(value)
			sum.Keys++
		}
	}
	return sum, nil
}

// batches visits the verified batches of segment i that begin below end.
func (t *KeyValueView) batches(i int, end int64, visit func(batch.Batch) error) (err error) {
	s := t.segs[i]
	var f vfs.File
	if i < len(t.held) {
		f = t.held[i]
	} else {
		if f, err = s.file.acquire(); err != nil {
			return asErrSegmentReplaced(err)
		}
		defer s.file.release()
	}
	sc := newScan(s.dir.queue.BackgroundFile(f), s.path, 0, s.size.Load(), s.base, recoverChunk)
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

// deletedKey is the value of a tombstone in the key map of a KeyValueView. For any other record,
// the map has a positive checksum of the record's offset and value.
const deletedKey = 0

func addToView(keys *keyMap, b batch.Batch, p KeyValuePart) error {
	r := batch.NewReader(maxDecompressedBytes)
	defer r.Close()
	if err := r.Reset(b); err != nil {
		return err
	}
	for r.NextWithSizeLimit(batch.MaxUnchunkedRecordBytes) {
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
			value = 1 + (rec.Offset^int64(r.ValueCRC())<<29)&(1<<61-1)
		}
		if !keys.putHash(h, value) {
			return errMapFull
		}
	}
	return r.Err()
}
