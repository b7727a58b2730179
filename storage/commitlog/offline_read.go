package commitlog

import (
	"io"
	"os"
	"slices"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// ReadEndOffsetOffline returns the end offset of a log that is not open, and the leader epoch of
// its last batch. The result is {-1, 0} for a log without records. It changes nothing, so a torn
// tail is an error: only recovery can distinguish that from corruption that hides later records.
func ReadEndOffsetOffline(fsys vfs.FS, dir string) (EpochEnd, error) {
	last := EpochEnd{Epoch: -1}
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return last, err
	}
	y, err := parseDirListing(entries)
	for _, base := range slices.Backward(y.Bases) {
		if err != nil || last.End > 0 {
			break
		}
		last, err = lastBatchIn(fsys, files.SegmentPath(dir, base, files.SuffixLog), base)
	}
	return last, err
}

// ReadAgreedStartOffline is LogStartState.AgreedStart for a log that is not open.
func ReadAgreedStartOffline(fsys vfs.FS, dir string) (int64, error) {
	entries, err := fsys.ReadDir(dir)
	agreed := &newGapMarks().agreed
	agreed.read(entries)
	return agreed.get(), err
}

func lastBatchIn(fsys vfs.FS, path string, base int64) (EpochEnd, error) {
	last := EpochEnd{Epoch: -1}
	f, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return last, err
	}
	defer func() { _ = f.Close() }()
	size, err := f.Size()
	if err != nil {
		return last, err
	}
	sc := newScan(f, path, 0, size, base, recoverChunk)
	defer sc.close()
	sc.sparse = true
	for {
		h, err := sc.header()
		if err == io.EOF {
			return last, nil
		}
		if err != nil {
			if padding, _ := zeroFrom(f, sc.pos, size); padding { // a read error counts as "the rest is not zero padding"
				return last, nil
			}
			return last, err
		}
		last = EpochEnd{Epoch: h.LeaderEpoch(), End: h.NextOffset()}
		sc.skip(h)
	}
}
