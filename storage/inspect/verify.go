package inspect

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// VerifyOptions configures Verify.
type VerifyOptions struct {
	Deep bool // also decompress every batch and parse its records
	// State is what the log directory's files record about the partition. If it is nil, Verify reads
	// those files. A caller with many partitions should read them once and set State.
	State *dirstate.State
}

// VerifyProblem is something that Verify found.
type VerifyProblem struct {
	File   string // name within the directory; empty for the directory itself
	Pos    int64  // byte position, -1 for the whole file
	Reason string
	// Rebuildable indicates that the file can be rebuilt from the log: an index, a snapshot or the
	// epoch file. Other problems are corruption of the log itself.
	Rebuildable bool
}

// VerifyReport is what Verify found in one partition's directory.
type VerifyReport struct {
	Start, End    int64 // offsets of the first batch and after the last one
	Segments      int
	Batches       int64
	Records       int64 // the number of records according to the batch headers
	Bytes         int64
	Transactional bool            // a batch belongs to a transaction
	Problems      []VerifyProblem // corruption first, then rebuildable files; each ordered by file name
}

// Corrupt reports whether there is a problem in the log itself.
func (r *VerifyReport) Corrupt() bool {
	return slices.ContainsFunc(r.Problems, func(p VerifyProblem) bool { return !p.Rebuildable })
}

// Verify reads a partition's directory and changes nothing. It checks batches, indexes, epochs and
// snapshots, and that no records are missing. Problems are returned in the VerifyReport; the error
// is for failed reads. The log should not be in use, because a write in progress looks torn.
func Verify(fsys vfs.FS, dir string, o VerifyOptions) (VerifyReport, error) {
	if o.State == nil {
		var err error
		if o.State, err = dirstate.Read(fsys, filepath.Join(dir, "..")); err != nil {
			return VerifyReport{}, err
		}
	}
	s, err := commitlog.NewCorruptionScan(o.State.LogOptions(fsys, dir))
	if err != nil {
		return VerifyReport{}, err
	}
	v := &verifier{fs: fsys, dir: dir, o: o, open: map[int64]int64{}}
	s.Visit = v.checkBatch
	for _, e := range s.Entries {
		_, suffix, ok := files.ParseSegmentName(e.Name())
		switch {
		case ok && suffix == files.SuffixLog:
			err = v.checkSegment(s, e)
		case ok && suffix == files.SuffixSnapshot:
			err = v.checkSnapshot(e.Name())
		}
		if err != nil {
			return v.r, err
		}
	}
	s.CheckLogEnd()
	var corruption []VerifyProblem
	for _, f := range s.Found {
		corruption = append(corruption, VerifyProblem{File: f.File, Pos: f.Pos, Reason: f.Reason})
	}
	v.r.Bytes, v.r.Problems = s.Size, append(corruption, v.r.Problems...)
	err = v.checkEpochFile()
	return v.r, err
}

type verifier struct {
	fs     vfs.FS
	dir    string
	o      VerifyOptions
	r      VerifyReport
	epochs []files.EpochStart // the leader epochs found in the batches
	open   map[int64]int64    // first offset of open transactions by producer id

	// These fields describe the current segment. Index entries are removed as batches confirm them.
	name    string
	offsets []files.OffsetIndexEntry
	times   []files.TimeIndexEntry
	aborted []files.TxnIndexEntry
	maxTime int64
}

func (v *verifier) addProblem(file string, pos int64, rebuildable bool, format string, args ...any) {
	v.r.Problems = append(v.r.Problems, VerifyProblem{file, pos, fmt.Sprintf(format, args...), rebuildable})
}

func (v *verifier) checkSegment(s *commitlog.CorruptionScan, file fs.DirEntry) error {
	info, err := file.Info()
	if err != nil {
		return err
	}
	base := s.Bases[v.r.Segments]
	v.name, v.maxTime, v.r.Start, v.r.End = files.SegmentName(base), -1, s.Bases[0], base
	if err := v.readIndexes(info.Size()); err != nil {
		return err
	}
	if err := s.ScanSegment(v.r.Segments); err != nil {
		return err
	}
	v.r.Segments++
	for _, e := range v.offsets {
		v.addProblem(v.name+files.SuffixIndex, -1, true,
			"invalid index entry: no batch with last offset %d starts at byte %d of the segment",
			base+int64(e.Rel), e.Pos)
	}
	for _, e := range v.times {
		v.addProblem(v.name+files.SuffixTimeIndex, -1, true,
			"invalid index entry: %d is not the largest timestamp up to offset %d", e.Timestamp, base+int64(e.Rel))
	}
	for _, e := range v.aborted {
		v.addProblem(v.name+files.SuffixTxnIndex, -1, true,
			"invalid index entry: producer %d has no aborted transaction from offset %d to %d",
			e.ProducerID, e.First, e.Last)
	}
	return nil
}

func (v *verifier) readIndexes(size int64) error {
	stem := filepath.Join(v.dir, v.name)
	p, err := files.ReadIfExists(v.fs, stem+files.SuffixIndex)
	if err != nil {
		return err
	}
	var whole bool
	if v.offsets, whole = files.DecodeOffsetIndex(p, size); !whole {
		v.addProblem(v.name+files.SuffixIndex, int64(len(v.offsets)*files.OffsetIndexEntrySize), true,
			"entries are out of order or outside the log")
	}
	if p, err = files.ReadIfExists(v.fs, stem+files.SuffixTimeIndex); err != nil {
		return err
	}
	if v.times, whole = files.DecodeTimeIndex(p, files.MaxRelOffset); !whole {
		v.addProblem(v.name+files.SuffixTimeIndex, int64(len(v.times)*files.TimeIndexEntrySize), true, "entries are out of order")
	}
	if p, err = files.ReadIfExists(v.fs, stem+files.SuffixTxnIndex); err != nil {
		return err
	}
	if v.aborted, whole = files.DecodeTxnIndex(p); !whole {
		v.addProblem(v.name+files.SuffixTxnIndex, int64(len(v.aborted)*files.TxnIndexEntrySize), true, "corrupt entry")
	}
	return nil
}

func (v *verifier) checkBatch(b batch.Batch, base, pos int64) {
	v.r.End = b.NextOffset()
	v.r.Batches++
	v.r.Records += int64(b.RecordCount())
	v.maxTime = max(v.maxTime, b.MaxTimestamp())
	if b.LeaderEpoch() > files.EpochAt(v.epochs, math.MaxInt64) {
		v.epochs = append(v.epochs, files.EpochStart{Epoch: b.LeaderEpoch(), Start: b.BaseOffset()})
	}
	if len(v.offsets) > 0 && int64(v.offsets[0].Pos) == pos && base+int64(v.offsets[0].Rel) == b.LastOffset() {
		v.offsets = v.offsets[1:]
	}
	if len(v.times) > 0 && base+int64(v.times[0].Rel) <= b.LastOffset() && v.times[0].Timestamp == b.MaxTimestamp() {
		v.times = v.times[1:]
	}
	v.r.Transactional = v.r.Transactional || b.Transactional()
	v.checkTransaction(b)
	if !v.o.Deep {
		return
	}
	r := batch.NewReader(0) // 0 sets no limit on the decompressed size
	defer r.Close()
	err := r.Reset(b)
	for err == nil && r.Next() {
	}
	if err = errors.Join(err, r.Err()); err != nil {
		v.addProblem(v.name+files.SuffixLog, pos, false, "records cannot be read: %v", err)
	}
}

// checkTransaction tracks open transactions and verifies the transaction index against them.
func (v *verifier) checkTransaction(b batch.Batch) {
	id := b.ProducerID()
	first, open := v.open[id]
	kind, _, _ := batch.ParseControl(b) // a corrupt marker ends no transaction
	switch {
	case !b.Transactional():
	case !b.Control() && !open:
		v.open[id] = b.BaseOffset()
	case kind.EndsTxn():
		if len(v.aborted) > 0 && v.aborted[0].Last == b.BaseOffset() && v.aborted[0].ProducerID == id &&
			(!open || v.aborted[0].First <= first) { // compaction may have removed the first batches
			v.aborted = v.aborted[1:]
		}
		delete(v.open, id)
	}
}

func (v *verifier) checkSnapshot(name string) error {
	p, err := files.ReadIfExists(v.fs, filepath.Join(v.dir, name))
	if err != nil {
		return err
	}
	if _, _, ok := producer.DecodeSnapshot(p, math.MaxInt); !ok {
		v.addProblem(name, -1, true, "corrupt snapshot")
	}
	return nil
}

func (v *verifier) checkEpochFile() error {
	es, err := files.ReadEpochFile(v.fs, filepath.Join(v.dir, files.EpochFile))
	if errors.Is(err, fs.ErrNotExist) {
		if len(v.epochs) > 0 {
			v.addProblem(files.EpochFile, -1, true, "missing")
		}
		return nil
	}
	if files.IsCorrupt(err) {
		v.addProblem(files.EpochFile, -1, true, "%v", err)
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range v.epochs {
		if got := files.EpochAt(es, e.Start); got != e.Epoch && len(es) > 0 && e.Start >= es[0].Start {
			v.addProblem(files.EpochFile, -1, true, "offset %d has epoch %d in the log, but epoch %d in this file",
				e.Start, e.Epoch, got)
		}
	}
	return nil
}
