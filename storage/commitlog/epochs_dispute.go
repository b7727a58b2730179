package commitlog

import (
	"errors"
	"path/filepath"

	"github.com/karstlog/karst/storage/files"
)

// disputedFile is an empty file in a partition's directory. It says that the leader epoch of the log's last batch was
// higher than any that the cluster had assigned. Loading the log removes it.
const disputedFile = "karst.disputed-epoch"

// DisputeEpoch reports the last batch as damaged because its leader epoch lies above newest, the
// partition's current epoch. No checksum covers that field, so only the caller can notice.
// DisputeEpoch creates disputedFile, so that the offline verification and repair see the damage
// too. It returns a *CorruptError with file and position, or the error that kept it from reading
// the log.
func (l *Log) DisputeEpoch(newest int32) error {
	if err := l.Load(); err != nil {
		return err
	}
	segs, offset := l.segments.all(), l.End()-1
	last, _, err := findAt(segs, offset)
	if err != nil {
		return err
	}
	// If the previous batch's epoch is too high as well, then the metadata is older than the log,
	// and a repair would not help.
	if last.epoch > newest && (last.base <= l.LocalStart() || l.epochs.Load().at(last.base-1) <= newest) {
		err = files.WriteUnsynced(l.fs(), filepath.Join(l.path(), disputedFile), nil)
	}
	return errors.Join(err, &files.CorruptError{
		Path: segs[segmentOf(segs, offset)].path, Pos: last.pos,
		Reason: "leader epoch is newer than the partition's", Want: int64(newest), Got: int64(l.LastEpoch()),
	})
}
