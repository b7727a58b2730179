package dirstate

import (
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/vfs"
	"github.com/karstlog/karst/storage/files"
)

// The kinds of checkpoints, as indexes into CheckpointOffsets.
const (
	CheckpointRecoveryPoint = iota
	CheckpointHighWatermark
	CheckpointLogStart
	CheckpointCleanerOffset
	NumCheckpointKinds
)

// CheckpointOffsets holds the offsets of one log in a directory's checkpoint files, with -1 for
// each file that does not list the log.
type CheckpointOffsets [NumCheckpointKinds]int64

// NoCheckpointOffsets returns the offsets of a log that no checkpoint lists.
func NoCheckpointOffsets() CheckpointOffsets { return CheckpointOffsets{-1, -1, -1, -1} }

// CheckpointFile returns the file name of a kind of checkpoint.
func CheckpointFile(kind int) string {
	return [NumCheckpointKinds]string{files.RecoveryPointFile, files.HighWatermarkFile, files.LogStartFile, files.CleanerOffsetFile}[kind]
}

// readCheckpoints reads the checkpoints of a directory. It treats a corrupt checkpoint as missing.
func readCheckpoints(fsys vfs.FS, dir string, logger *slog.Logger) (map[files.TopicPartition]CheckpointOffsets, error) {
	all := map[files.TopicPartition]CheckpointOffsets{}
	for kind := range NumCheckpointKinds {
		m, err := files.ReadCheckpoint(fsys, filepath.Join(dir, CheckpointFile(kind)))
		var corrupt *files.CorruptError
		switch {
		case errors.As(err, &corrupt):
			logger.Warn("ignoring a corrupt checkpoint file", "dir", dir, "err", err)
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
		for tp, offset := range m {
			c, ok := all[tp]
			if !ok {
				c = NoCheckpointOffsets()
			}
			c[kind] = offset
			all[tp] = c
		}
	}
	return all, nil
}
