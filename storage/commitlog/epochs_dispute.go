package commitlog

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/karstlog/karst/storage/files"
)

// suspectEpochFile is an empty file in a partition's directory. It says that the leader epoch of the log's last batch was
// higher than any that the cluster had assigned. Loading the log removes it.
const suspectEpochFile = "karst.disputed-epoch"

// EpochAheadError says that a log has a leader epoch which the metadata has never given out.
type EpochAheadError struct {
	Last, Newest int32 // the epochs of the last batch and of the partition
	// Corruption is a *CorruptError if only the last batch has such an epoch. No checksum covers that
	// field, so it may have rotted. Otherwise Corruption is nil, and a repair would not help.
	Corruption error
}

func (e *EpochAheadError) Error() string {
	if e.Corruption != nil {
		return e.Corruption.Error()
	}
	return fmt.Sprintf("the metadata is older than the log: the log has leader epoch %d, but the metadata has %d; "+
		"to fix this, run kctl cluster recover", e.Last, e.Newest)
}

// Unwrap returns Corruption.
func (e *EpochAheadError) Unwrap() error { return e.Corruption }

// ReportEpochAhead returns an *EpochAheadError for a log whose last leader epoch lies above newest, the
// partition's current epoch, or the error that kept it from reading the log. If that may be damage,
// it creates suspectEpochFile, so that the offline verification and repair see it too.
func (l *Log) ReportEpochAhead(newest int32) error {
	if err := l.Load(); err != nil {
		return err
	}
	segs, offset := l.segments.all(), l.End()-1
	last, _, err := findAt(segs, offset)
	if err != nil {
		return err
	}
	ahead := &EpochAheadError{Last: l.LastEpoch(), Newest: newest}
	if last.epoch > newest {
		if last.base > l.LocalStart() && l.epochs.Load().at(last.base-1) > newest {
			return ahead
		}
		err = files.WriteUnsynced(l.fs(), filepath.Join(l.path(), suspectEpochFile), nil)
	}
	ahead.Corruption = &files.CorruptError{
		Path: segs[segmentOf(segs, offset)].path, Pos: last.pos,
		Reason: "leader epoch is newer than the partition's", Want: int64(newest), Got: int64(l.LastEpoch()),
	}
	return errors.Join(err, ahead)
}
