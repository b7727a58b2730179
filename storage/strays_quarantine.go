package storage

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/karstlog/karst/internal/util/humanize"
	"github.com/karstlog/karst/internal/util/uuid"
	"github.com/karstlog/karst/storage/commitlog"
	"github.com/karstlog/karst/storage/dirstate"
	"github.com/karstlog/karst/storage/files"
	"github.com/karstlog/karst/storage/incomplete"
)

// QuarantineTail durably copies a log's records from the given offset to the end into a stray log,
// and returns the stray log's path. The stray log expires unless the caller then calls
// ProtectStrayLogs. The log must not change during the call.
//
// The copy is written under the name of an unfinished move, so that the next startup deletes it if
// it is incomplete.
func (d *Dirs) QuarantineTail(ctx context.Context, l *commitlog.Log, from int64) (string, error) {
	s := d.table.slotOf(l)
	if s == nil {
		return "", commitlog.ErrSegmentReplaced
	}
	if stall := s.stall(); stall != nil {
		return "", stall
	}
	dir, id := s.dir, s.stableID(l, incomplete.Range{From: from})
	path := filepath.Join(dir.path, files.SuffixedDirName(s.tp, id, files.DirSuffixStray))
	if _, err := dir.fs.Stat(path); err == nil {
		return path, dir.fs.SyncDir(dir.path)
	}
	unique, err := uuid.New(d.o.Rand)
	if err != nil {
		return "", err
	}
	tmp := filepath.Join(dir.path, files.SuffixedDirName(s.tp, unique, files.DirSuffixFuture))
	if err = s.writeTail(ctx, l, from, tmp); err == nil {
		err = dir.fs.Rename(tmp, path)
	}
	if err != nil {
		return "", errors.Join(err, dir.fs.RemoveAll(tmp))
	}
	dir.addStray(path, nil)
	return path, dir.fs.SyncDir(dir.path)
}

func (s *slot) writeTail(ctx context.Context, l *commitlog.Log, from int64, to string) error {
	x, err := l.TailFrom(from)
	if err != nil {
		return err
	}
	if room := s.dir.watch.space.BytesLeftForProducers(); room < x.Bytes {
		return &files.FullError{Dir: s.dir.path, Err: fmt.Errorf(
			"%s of disk space must be freed to copy the records", humanize.Size(x.Bytes-room))}
	}
	if err := s.dir.fs.MkdirAll(to, 0o755); err != nil {
		return err
	}
	if err := files.WritePartitionMetadata(s.dir.fs, to, files.PartitionMetadata{TopicID: s.id}); err != nil {
		return err
	}
	return x.WriteToDir(ctx, s.dir.fs, to)
}

// ProtectStrayLogs keeps all stray logs of a partition until an operator deletes them. Once the
// partition has lost records, any of its stray logs may be the last copy.
func (d *Dirs) ProtectStrayLogs(topic uuid.UUID, partition int32) (err error) {
	for _, dir := range d.dirs {
		for _, s := range dir.strays.of(topic, partition) {
			if _, gone := dir.fs.Stat(s.Path); gone == nil {
				err = errors.Join(err, files.WriteUnsynced(dir.fs, filepath.Join(s.Path, dirstate.KeepStrayLogFile), nil),
					dir.fs.SyncDir(s.Path))
			}
		}
	}
	return err
}
