package inspect

import (
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/protocol/batch"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/producer"
)

// ListBaseOffsets lists the offsets in the names of a partition's files with one suffix, ascending.
func ListBaseOffsets(fsys vfs.FS, dir, suffix string) (bases []int64, err error) {
	entries, err := fsys.ReadDir(dir)
	for _, e := range entries { // sorted by name, and the names have leading zeros
		if base, s, ok := files.ParseSegmentName(e.Name()); ok && s == suffix {
			bases = append(bases, base)
		}
	}
	return bases, err
}

// ReadProducers returns the producer state of a log, and changes nothing. end is the log end
// offset, or -1 if it is unknown. It skips corrupt batches, which recovery reports.
func ReadProducers(fsys vfs.FS, dir string, end int64) ([]producer.Info, error) {
	state, from, err := newestSnapshot(fsys, dir)
	if err != nil {
		return nil, err
	}
	bases, err := ListBaseOffsets(fsys, dir, files.SuffixLog)
	for i, base := range bases {
		if from == end || i+1 < len(bases) && bases[i+1] <= from {
			continue
		}
		path := files.SegmentPath(dir, base, files.SuffixLog)
		err = errors.Join(err, commitlog.WalkSegmentFile(fsys, path, base, func(_ int64, b batch.Batch, bad error) error {
			if bad == nil && b.BaseOffset() >= from {
				state.Replay(b, 0)
			}
			return nil
		}))
	}
	return state.DescribeProducers(), err
}

func newestSnapshot(fsys vfs.FS, dir string) (*producer.State, int64, error) {
	offsets, err := ListBaseOffsets(fsys, dir, files.SuffixSnapshot)
	for _, at := range slices.Backward(offsets) {
		p, err := files.ReadIfExists(fsys, files.SegmentPath(dir, at, files.SuffixSnapshot))
		if err != nil {
			return nil, 0, err
		}
		if state, _, ok := producer.DecodeSnapshot(p, math.MaxInt); ok {
			return state, at, nil
		}
	}
	return producer.NewState(math.MaxInt), 0, err
}

// RestoreLeaderEpochOrder makes a log's leader epochs ascend again after the log was rolled back
// from Karst to Kafka. Kafka continues with its own epochs, which can be below those that Karst
// wrote in between, and drops the higher ones from its epoch file. Recovery and followers treat a
// decreasing epoch as corruption, so the batches with the higher epochs get the epoch that the file
// assigns to their offsets. No checksum covers the field. The function can be repeated after a
// crash.
func RestoreLeaderEpochOrder(fsys vfs.FS, dir string) error {
	epochs, err := files.ReadEpochFile(fsys, filepath.Join(dir, files.EpochFile))
	if len(epochs) == 0 && (err == nil || errors.Is(err, fs.ErrNotExist) || files.IsCorrupt(err)) {
		return nil
	}
	if err != nil {
		return err
	}
	bases, err := ListBaseOffsets(fsys, dir, files.SuffixLog)
	for _, base := range bases {
		err = errors.Join(err, lowerEpochs(fsys, files.SegmentPath(dir, base, files.SuffixLog), base, epochs))
	}
	return err
}

func lowerEpochs(fsys vfs.FS, path string, base int64, epochs []files.EpochStart) error {
	const epochEnd = 16 // base offset, length, leader epoch
	f, err := fsys.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	err = commitlog.WalkSegmentFile(fsys, path, base, func(pos int64, b batch.Batch, bad error) error {
		if bad != nil {
			return nil
		}
		want := max(epochs[0].Epoch, files.EpochAt(epochs, b.BaseOffset()))
		if b.LeaderEpoch() <= want {
			return nil
		}
		b.SetLeaderEpoch(want)
		_, err := f.WriteAt(b[:epochEnd], pos)
		return err
	})
	return errors.Join(err, f.Sync(), f.Close())
}
