package inspect

import (
	"fmt"
	"math"
	"path/filepath"
	"strings"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// DumpEntry is one item of a file. Only the field for its kind is set.
type DumpEntry struct {
	Pos int64 // byte position of batches and index entries

	Batch      batch.Batch // valid until visit returns
	Err        error       // if Batch is set, its checksum is wrong; otherwise the rest of the file is unreadable
	Offset     *IndexEntry
	Time       *TimeIndexEntry
	Aborted    *files.AbortedTxn
	Producer   *producer.Info
	Epoch      *files.EpochStart
	TopicID    *files.PartitionMetadata
	Checkpoint map[files.TopicPartition]int64 // all offsets of a checkpoint file
}

// IndexEntry is an entry of an offset index.
type IndexEntry struct{ Offset, Position int64 }

// TimeIndexEntry is an entry of a time index.
type TimeIndexEntry struct{ Timestamp, Offset int64 }

// Dump passes the items of one file to visit, in order, until visit returns an error. The file name determines the format;
// an unknown name is an error.
func Dump(fsys vfs.FS, path string, visit func(DumpEntry) error) error {
	name := filepath.Base(path)
	switch {
	case name == files.EpochFile:
		return dumpEpochs(fsys, path, visit)
	case name == files.PartitionMetadataFile:
		m, err := files.ReadPartitionMetadata(fsys, filepath.Dir(path))
		if err != nil {
			return err
		}
		return visit(DumpEntry{TopicID: &m})
	case strings.HasSuffix(name, "-checkpoint"):
		m, err := files.ReadCheckpoint(fsys, path)
		if err != nil {
			return err
		}
		return visit(DumpEntry{Checkpoint: m})
	}
	base, suffix, ok := files.ParseSegmentName(name)
	if !ok {
		return fmt.Errorf("%s is not a known log file", name)
	}
	suffix, _, _ = strings.Cut(suffix[1:], ".") // ignore a second suffix such as .deleted or .swap
	switch "." + suffix {
	case files.SuffixLog:
		return commitlog.WalkSegmentFile(fsys, path, base, func(pos int64, b batch.Batch, bad error) error {
			return visit(DumpEntry{Pos: pos, Batch: b, Err: bad})
		})
	case files.SuffixIndex, files.SuffixTimeIndex, files.SuffixTxnIndex, files.SuffixSnapshot:
		p, err := files.ReadIfExists(fsys, path)
		if err == nil && p == nil {
			_, err = fsys.Stat(path)
		}
		if err != nil {
			return err
		}
		return dumpIndex("."+suffix, p, base, path, visit)
	}
	return fmt.Errorf("%s is not a known log file", name)
}

func dumpEpochs(fsys vfs.FS, path string, visit func(DumpEntry) error) error {
	es, err := files.ReadEpochFile(fsys, path)
	if err != nil {
		return err
	}
	for _, e := range es {
		if err := visit(DumpEntry{Epoch: &e}); err != nil {
			return err
		}
	}
	return nil
}

func dumpIndex(suffix string, p []byte, base int64, path string, visit func(DumpEntry) error) error {
	var all []DumpEntry
	whole := true
	switch suffix {
	case files.SuffixIndex:
		var es []files.OffsetIndexEntry
		es, whole = files.DecodeOffsetIndex(p, files.MaxSegmentBytes)
		for i, e := range es {
			all = append(all, DumpEntry{Pos: int64(i * files.OffsetIndexEntrySize), Offset: &IndexEntry{base + int64(e.Rel), int64(e.Pos)}})
		}
	case files.SuffixTimeIndex:
		var es []files.TimeIndexEntry
		es, whole = files.DecodeTimeIndex(p, files.MaxRelOffset)
		for i, e := range es {
			all = append(all, DumpEntry{Pos: int64(i * files.TimeIndexEntrySize), Time: &TimeIndexEntry{e.Timestamp, base + int64(e.Rel)}})
		}
	case files.SuffixTxnIndex:
		var es []files.TxnIndexEntry
		es, whole = files.DecodeTxnIndex(p)
		for i, e := range es {
			all = append(all, DumpEntry{
				Pos:     int64(i * files.TxnIndexEntrySize),
				Aborted: &files.AbortedTxn{ProducerID: e.ProducerID, First: e.First, Last: e.Last},
			})
		}
	case files.SuffixSnapshot:
		var ps *producer.State
		if ps, _, whole = producer.DecodeSnapshot(p, math.MaxInt); whole {
			for _, i := range ps.DescribeProducers() {
				all = append(all, DumpEntry{Producer: &i})
			}
		}
	}
	if !whole {
		all = append(all, DumpEntry{Pos: -1, Err: &files.CorruptError{Path: path, Pos: -1, Reason: "the rest of the file is invalid"}})
	}
	for _, e := range all {
		if err := visit(e); err != nil {
			return err
		}
	}
	return nil
}
