package storage

import (
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"

	"github.com/karstlog/karst/internal/vfs"
)

// The offsets that checkpoints keep of a log; indexes into checkpointed.
const (
	recoveryPoint = iota
	highWatermark
	logStart
	cleanerPoint
	checkpointKinds
)

// checkpointed is what the checkpoint files of a directory say about one log, -1 where they do not mention it.
type checkpointed [checkpointKinds]int64

func absentOffsets() checkpointed { return checkpointed{-1, -1, -1, -1} }

func checkpointFile(kind int) string {
	return [checkpointKinds]string{recoveryPointFile, highWatermarkFile, logStartFile, cleanerPointFile}[kind]
}

// readCheckpoints reads the checkpoints of a directory. A damaged one is as good as missing: what it saved is found out
// again from the logs.
func readCheckpoints(fsys vfs.FS, dir string, logger *slog.Logger) (map[TopicPartition]checkpointed, error) {
	all := map[TopicPartition]checkpointed{}
	for kind := range checkpointKinds {
		m, err := ReadCheckpoint(fsys, filepath.Join(dir, checkpointFile(kind)))
		var damaged *CorruptError
		switch {
		case errors.As(err, &damaged):
			logger.Warn("damaged checkpoint counts as missing", "dir", dir, "err", err)
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return nil, err
		}
		for tp, offset := range m {
			c, ok := all[tp]
			if !ok {
				c = absentOffsets()
			}
			c[kind] = offset
			all[tp] = c
		}
	}
	return all, nil
}
